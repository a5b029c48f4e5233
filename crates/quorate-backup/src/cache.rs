//! The local cache of a backup's metadata: the catalog, pages and manifests.
//!
//! Cached files have the backup's own envelope, so they are as confidential as the backup, and a
//! damaged file is ignored. A failure to write the cache never fails an operation. Root gives
//! what it creates to the owner of the directory above, because `sudo` may keep a user's `HOME`.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Arc};

use bytes::Bytes;

use crate::{
    catalog::Catalog,
    codec::Codec,
    config::StoreConfig,
    directory,
    hash::Hash,
    journal::View,
    limits,
    name::{Kind, Name},
    objects::json,
    task::blocking,
};

const VIEW: &str = "catalog";
/// The number of the newest cached journal record. It is readable when the store's header is gone.
const HEAD: &str = "head";

/// Returns the cache directory of one location.
pub(crate) fn directory(config: &StoreConfig) -> Option<PathBuf> {
    let name = Hash::of(config.absolute_location().as_bytes()).to_string();
    Some(config.cache_dir.as_ref()?.join(&name[..16]))
}

/// Returns the newest journal record that was seen at this location.
pub(crate) async fn seen(config: &StoreConfig) -> Option<u64> {
    let path = directory(config)?.join(HEAD);
    let text = blocking(move || fs::read_to_string(path)).await.ok()?;
    text.parse().ok().filter(|head| *head > 0)
}

#[derive(Clone, Debug)]
pub(crate) struct Cache {
    pub(crate) directory: PathBuf,
    pub(crate) codec: Arc<Codec>,
}

impl Cache {
    pub(crate) async fn view(&self) -> Option<View> {
        serde_json::from_slice(&self.read(VIEW.to_owned()).await?).ok()
    }

    /// Stores the view, and removes the objects that its catalog no longer lists.
    pub(crate) async fn save_view(&self, view: View) {
        let cache = self.clone();
        let saved = blocking(move || {
            cache.store(VIEW, &json(&view).map_err(io::Error::other)?)?;
            cache.replace(HEAD, view.catalog.head.to_string().as_bytes())?;
            cache.evict(&view.catalog)
        });
        self.report(saved.await);
    }

    pub(crate) async fn object(&self, name: &Name) -> Option<Bytes> {
        self.read(file_name(name)).await
    }

    pub(crate) async fn save_object(&self, name: &Name, content: Bytes) {
        let (cache, file) = (self.clone(), file_name(name));
        self.report(blocking(move || cache.store(&file, &content)).await);
    }

    async fn read(&self, file: String) -> Option<Bytes> {
        let (path, codec) = (self.directory.join(&file), self.codec.clone());
        let read = move || {
            codec
                .open(&file, &fs::read(path).ok()?, limits::METADATA_BYTES)
                .ok()
        };
        blocking(read).await
    }

    fn store(&self, file: &str, content: &[u8]) -> io::Result<()> {
        let sealed = self.codec.seal(file, content, limits::METADATA_BYTES);
        self.replace(file, &sealed.map_err(io::Error::other)?)
    }

    fn replace(&self, file: &str, bytes: &[u8]) -> io::Result<()> {
        directory::make_inherited(&self.directory)?;
        let unique = Hash::random().map_err(io::Error::other)?;
        let temporary = self.directory.join(format!("new-{unique}"));
        directory::write_inherited(&temporary, bytes)?;
        fs::rename(temporary, self.directory.join(file))
    }

    fn evict(&self, catalog: &Catalog) -> io::Result<()> {
        let mut live = BTreeSet::from([VIEW.to_owned(), HEAD.to_owned()]);
        for history in &catalog.histories {
            live.extend(history.log.iter().map(|span| file_name(&span.name())));
            let manifests = history.snapshots.iter().map(|it| it.manifest);
            live.extend(manifests.map(|it| file_name(&it.name(Kind::Manifest))));
        }
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if !live.contains(entry.file_name().to_string_lossy().as_ref()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn report(&self, result: io::Result<()>) {
        if let Err(error) = result {
            let directory = self.directory.display();
            tracing::debug!(target: "quorate::backup", %directory, %error, "cache not written");
        }
    }
}

fn file_name(name: &Name) -> String {
    name.to_string().replace('/', "-")
}
