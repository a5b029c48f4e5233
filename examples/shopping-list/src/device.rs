//! A device: a client with a mirror of the list and an outbox. It uses only `quorate-client`.

use std::{fs, io::Write as _, path::Path};

use anyhow::Context as _;
use quorate_client::{
    Client,
    offline::{Mirror, Offline, WriteState},
};

use super::LIST;

/// The file with the connection string, which holds the device's token.
const CONNECTION: &str = "connection";

pub(crate) async fn edit(
    client: &Client,
    directory: &Path,
    edits: &[(String, u32)],
) -> anyhow::Result<()> {
    let (offline, mirror) = open(client, directory).await?;
    let list = client.map::<u32>(LIST);
    for (item, amount) in edits {
        // The edit applies only if the item still has the amount that the user has seen.
        let unchanged = match mirror.view()?.get(item)? {
            Some(seen) => list.equals(item, &seen.value),
            None => !list.exists(item),
        };
        let edit = client.transaction().when(unchanged).then(match amount {
            0 => list.remove(item),
            _ => list.insert(item, amount),
        });
        let label = format!("{amount} {}", item.escape_debug());
        offline.outbox().push(&label, &edit).await?;
    }
    show(&mirror)?;
    offline.close().await;
    Ok(())
}

pub(crate) async fn sync(client: &Client, directory: &Path) -> anyhow::Result<()> {
    let (offline, mirror) = open(client, directory).await?;
    // Unlike the outbox's `wait`, this call fails if the home peer is unreachable.
    mirror.sync().await?;
    let (outbox, mut shown) = (offline.outbox(), Vec::new());
    for write in outbox.writes() {
        if let WriteState::Refused { reason, .. } = outbox.wait(write.id).await?.state {
            println!("your edit \"{}\" was refused: {reason}", write.label);
        }
        shown.push(write.id);
    }
    mirror.sync().await?;
    outbox.dismiss(shown).await?;
    show(&mirror)?;
    // The client may have learned of other members or addresses.
    if let Some(string) = client.connection_string() {
        store_connection(directory, &string)?;
    }
    offline.close().await;
    Ok(())
}

pub(crate) async fn restart(client: &Client, directory: &Path) -> anyhow::Result<()> {
    let (offline, _) = open(client, directory).await?;
    offline.outbox().restart(true).await?;
    offline.close().await;
    Ok(())
}

pub(crate) fn connect(directory: &Path) -> anyhow::Result<Client> {
    let string = fs::read_to_string(directory.join(CONNECTION));
    let string = string.context("cannot read the connection string; `home` pairs a new device")?;
    Ok(Client::builder().connection_string(&string).build()?)
}

async fn open(client: &Client, directory: &Path) -> anyhow::Result<(Offline, Mirror<u32>)> {
    let offline = Offline::open(client, directory).await?;
    let mirror = client.map::<u32>(LIST).mirror(&offline).await?;
    Ok((offline, mirror))
}

fn show(mirror: &Mirror<u32>) -> anyhow::Result<()> {
    let items = mirror.view()?.items()?;
    if items.is_empty() {
        println!("the list is empty");
    }
    for item in items {
        let mark = if item.pending { " (pending)" } else { "" };
        println!("{} {}{mark}", item.value, item.key.escape_debug());
    }
    Ok(())
}

pub(crate) fn is_paired(directory: &Path) -> bool {
    directory.join(CONNECTION).exists()
}

/// Replaces the file atomically. Only its owner can read a temporary file.
pub(crate) fn store_connection(directory: &Path, string: &str) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(string.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(directory.join(CONNECTION))?;
    Ok(())
}
