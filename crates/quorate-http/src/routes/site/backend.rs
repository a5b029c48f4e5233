//! Lets `ServeDir` read one file of a site from memory.

use std::{
    future::{Ready, ready},
    io::{self, Cursor, SeekFrom},
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tower_http::services::fs::{Backend, File, Metadata};

use super::files::{self, Content};

#[derive(Clone)]
pub(super) struct InMemory {
    file: files::File,
    /// The name to ask for, from which `ServeDir` derives the content type.
    pub(super) name: String,
}

pub(super) struct OpenFile {
    bytes: Weak<Bytes>,
    attributes: Attributes,
    position: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Attributes {
    length: u64,
    hash: u64,
}

impl Attributes {
    fn of(content: &Content) -> Self {
        Self {
            length: content.bytes.len() as u64,
            hash: content.hash,
        }
    }
}

impl OpenFile {
    /// Runs `operation` at the present position.
    fn with_cursor<T>(
        &mut self,
        operation: impl FnOnce(Pin<&mut Cursor<&[u8]>>) -> T,
    ) -> io::Result<T> {
        let bytes = self.bytes.upgrade();
        let bytes = bytes.ok_or_else(|| io::Error::other("a new build has replaced the file"))?;
        let mut cursor = Cursor::new(&bytes[..]);
        cursor.set_position(self.position);
        let result = operation(Pin::new(&mut cursor));
        self.position = cursor.position();
        Ok(result)
    }
}

impl InMemory {
    pub(super) fn new(file: files::File, extension: &str) -> Self {
        let extension = if extension.is_empty() {
            "bin"
        } else {
            extension
        };
        let name = format!("file.{extension}");
        Self { file, name }
    }

    fn find(&self, path: PathBuf) -> io::Result<Content> {
        let asked = path.file_name().and_then(|name| name.to_str());
        let content = match asked.and_then(|asked| asked.strip_prefix(&self.name)) {
            Some("") => Some(&self.file.plain),
            Some(".gz") => self.file.gzip.as_ref(),
            Some(".br") => self.file.brotli.as_ref(),
            _ => None,
        };
        content.cloned().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Backend for InMemory {
    type File = OpenFile;
    type Metadata = Attributes;
    type OpenFuture = Ready<io::Result<OpenFile>>;
    type MetadataFuture = Ready<io::Result<Attributes>>;

    fn open(&self, path: PathBuf) -> Self::OpenFuture {
        ready(self.find(path).map(|content| OpenFile {
            bytes: Arc::downgrade(&content.bytes),
            attributes: Attributes::of(&content),
            position: 0,
        }))
    }

    fn metadata(&self, path: PathBuf) -> Self::MetadataFuture {
        ready(self.find(path).map(|content| Attributes::of(&content)))
    }
}

impl Metadata for Attributes {
    fn is_dir(&self) -> bool {
        false
    }

    /// `ServeDir` derives the ETag from this time. A time that follows from the content gives all
    /// peers one ETag, and tells apart two builds whose files have fixed times and equal sizes.
    fn modified(&self) -> io::Result<SystemTime> {
        Ok(SystemTime::UNIX_EPOCH + Duration::from_nanos(self.hash))
    }

    fn len(&self) -> u64 {
        self.length
    }
}

impl File for OpenFile {
    type Metadata = Attributes;
    type MetadataFuture<'a> = Ready<io::Result<Attributes>>;

    fn metadata(&self) -> Self::MetadataFuture<'_> {
        ready(Ok(self.attributes))
    }
}

impl AsyncRead for OpenFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with_cursor(|cursor| cursor.poll_read(cx, buffer))?
    }
}

impl AsyncSeek for OpenFile {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        self.with_cursor(|cursor| cursor.start_seek(position))?
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}
