//! One of three peers. It pushes a job for each image on its stdin, and serves the jobs and their
//! results over HTTP, to `worker.py` and `index.html`.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

use std::{net::Ipv4Addr, num::NonZeroU32};

use anyhow::bail;
use quorate::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Image {
    name: String,
    size: Size,
}

#[derive(Clone, Serialize, Deserialize)]
struct Size {
    width: NonZeroU32,
    height: NonZeroU32,
}

const JOBS: Named<Queue<Image>> = Named::new("jobs");
const THUMBNAILS: Named<Map<String, Size>> = Named::new("thumbnails");
const DONE: Named<Counter> = Named::new("done");

/// The names of all images that were ever pushed. This set is not exposed.
const PUSHED: Named<Set<String>> = Named::new("pushed");

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let [_, directory, port, origin] = &std::env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: example-thumbnails DATA_DIR HTTP_PORT PAGE_ORIGIN");
    };
    let http = quorate_http::Server::builder()
        .listen((Ipv4Addr::LOCALHOST, port.parse()?).into())
        .expose(JOBS)
        .expose(THUMBNAILS)
        .expose(DONE)
        .allow_origin(origin);
    let http = http.bind().await?;
    let net = http.announce(Network::builder("thumbnails"), "images");
    let net = net.data_dir(directory).build().await?;
    let group = net.group(GroupKey::named("images"));
    let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
    let server = http.serve(&net, &group);

    println!("serving {}, waiting for the other peers", server.url());
    group.when().caught_up().await?;
    println!("ready: type NAME WIDTH HEIGHT");
    for line in std::io::stdin().lines() {
        match parse(&line?) {
            Some(image) if push(&group, &image).await? => println!("pushed {:?}", image.name),
            Some(image) => println!("{:?} was already pushed", image.name),
            None => println!("expected a name and two positive numbers: cat.jpg 4000 3000"),
        }
    }

    server.shutdown().await;
    net.close().await;
    Ok(())
}

/// Pushes a job, unless the image has had one. The name and the job are stored in one transaction,
/// so a retry or a restart with the same input repeats no job.
async fn push(group: &Group, image: &Image) -> anyhow::Result<bool> {
    use WriteError::{Superseded, Unavailable, Unknown};

    let (pushed, jobs) = (group.collection(PUSHED), group.collection(JOBS));
    loop {
        let once = group.transaction().when(!pushed.has_key(&image.name));
        let once = once.then((pushed.insert(image.name.clone()), jobs.push(image.clone())));
        match once.commit().await {
            Ok(done) => return Ok(done.outcome.succeeded()),
            Err(error @ (Superseded { .. } | Unavailable { .. } | Unknown)) => {
                println!("retrying: {error}");
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn parse(line: &str) -> Option<Image> {
    let [name, width, height] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let (width, height) = (width.parse().ok()?, height.parse().ok()?);
    Some(Image {
        name: name.to_owned(),
        size: Size { width, height },
    })
}
