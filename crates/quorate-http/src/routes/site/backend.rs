//! Lets `ServeDir` read a site's files from memory.

use std::{
    future::{Ready, ready},
    io::{self, Cursor, SeekFrom},
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tower_http::services::fs::{Backend, File, Metadata};

use super::files::{Content, Files};

#[derive(Clone)]
pub(super) struct InMemory(pub(super) Arc<Files>);

pub(super) struct OpenFile {
    content: Content,
    reader: Cursor<Bytes>,
}

impl InMemory {
    fn find(&self, path: PathBuf) -> io::Result<Content> {
        // `ServeDir` starts each path with its own directory.
        let path = path.strip_prefix(".").unwrap_or(&path);
        let segments = Vec::from_iter(path.iter().map(|segment| segment.to_string_lossy()));
        let content = self.0.with_compressed(&segments.join("/"));
        content.cloned().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Backend for InMemory {
    type File = OpenFile;
    type Metadata = Content;
    type OpenFuture = Ready<io::Result<OpenFile>>;
    type MetadataFuture = Ready<io::Result<Content>>;

    fn open(&self, path: PathBuf) -> Self::OpenFuture {
        ready(self.find(path).map(|content| OpenFile {
            reader: Cursor::new(content.bytes.clone()),
            content,
        }))
    }

    fn metadata(&self, path: PathBuf) -> Self::MetadataFuture {
        ready(self.find(path))
    }
}

impl Metadata for Content {
    fn is_dir(&self) -> bool {
        false
    }

    /// `ServeDir` derives the ETag from this time. A time that follows from the content gives all
    /// peers one ETag, and tells apart two builds whose files have fixed times and equal sizes.
    fn modified(&self) -> io::Result<SystemTime> {
        Ok(SystemTime::UNIX_EPOCH + Duration::from_nanos(self.hash))
    }

    fn len(&self) -> u64 {
        self.bytes.len() as u64
    }
}

impl File for OpenFile {
    type Metadata = Content;
    type MetadataFuture<'a> = Ready<io::Result<Content>>;

    fn metadata(&self) -> Self::MetadataFuture<'_> {
        ready(Ok(self.content.clone()))
    }
}

impl AsyncRead for OpenFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buffer)
    }
}

impl AsyncSeek for OpenFile {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.reader).start_seek(position)
    }

    fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.reader).poll_complete(cx)
    }
}
