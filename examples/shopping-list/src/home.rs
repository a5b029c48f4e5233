//! The home peer: a durable group of one member, which serves the devices by key.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use quorate::{access::Grant, discovery::Relay, prelude::*};
use quorate_http::Server;

use super::{LIST, device};

pub(crate) async fn run(directory: &Path, devices: &[PathBuf], relay: bool) -> anyhow::Result<()> {
    let net = Network::builder("shopping-list").without_rendezvous();
    let net = match relay {
        true => net.relay(Relay::Default),
        false => net,
    };
    // The devices have stored this peer's port, so a restart must use it again.
    let net = net.data_dir(directory).restore_options().build().await?;
    let group = net.group(GroupKey::named(LIST)).bootstrap(Bootstrap::Alone);
    let group = group.open().await?;
    group.when().caught_up().await?;
    let mut server = Server::builder().bind().await?.serve(&net, &group);
    server.serve_by_key()?;
    if relay {
        net.wait_for_relay().await;
    }
    for path in devices.iter().filter(|it| !device::is_paired(it)) {
        let name = path.file_name().and_then(|it| it.to_str());
        let name = name.context("a device's directory needs a name")?;
        let token = group.access().create_token(name, grants(), None).await?;
        let string = server.connection_string(&token.text).await;
        device::store_connection(path, &string.context("the peer has no address")?)?;
        println!("paired {name}");
    }
    println!("serving the list; stop with Ctrl-D");
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    server.shutdown().await;
    net.close().await;
    Ok(())
}

/// A device may read and write the list, and nothing else.
fn grants() -> Vec<Grant> {
    let read = Grant::Read {
        collection: LIST.to_owned(),
        prefix: Vec::new(),
    };
    let write = Grant::Write {
        collection: LIST.to_owned(),
        prefix: Vec::new(),
    };
    vec![read, write]
}
