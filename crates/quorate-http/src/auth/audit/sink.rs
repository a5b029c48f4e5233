//! The destination of the audit log: a file, or a stream such as stdout or a FIFO.
//!
//! A file is opened by its name for each write. A rotation therefore needs no signal, whether it
//! renames the file or truncates it. A stream stays open, because closing it would end its reader.

use std::{
    fs::File,
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use crate::base::{
    limits::{AUDIT_PIPE_BYTES, CHUNK_BYTES},
    platform::{open_to_append, standard_stream, truncate, warn_if_shared},
};

pub(super) struct Sink {
    path: PathBuf,
    stream: Option<File>,
    /// Whether the stream has failed. It stays open until it is opened again, so that a FIFO keeps
    /// the unread lines for its next reader.
    is_broken: bool,
}

impl Sink {
    /// Checks that `path` can be written. A FIFO may get its reader later.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut sink = Self {
            path: path.to_owned(),
            stream: None,
            is_broken: false,
        };
        match sink.reopen() {
            Ok(Some(_)) => warn_if_shared(path.parent().unwrap_or(path)),
            Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error),
            _ => {}
        }
        Ok(sink)
    }

    /// Writes the start of `lines`, and returns its length.
    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if (self.stream.is_none() || self.is_broken)
            && let Some(mut file) = self.reopen()?
        {
            // A full disk must leave no partial line.
            let (length, lines) = (file.metadata()?.len(), first_lines(lines, CHUNK_BYTES));
            let written = file.write_all(lines).map(|()| lines.len());
            let undo = |_: &_| truncate(&file, &self.path, length).unwrap_or_default();
            return written.inspect_err(undo);
        }
        let stream = self.stream.as_mut().expect("it is no file");
        let written = stream.write(first_lines(lines, AUDIT_PIPE_BYTES));
        self.is_broken = (written.as_ref()).is_err_and(|it| it.kind() != ErrorKind::WouldBlock);
        written
    }

    /// Returns a regular file, or else keeps the stream.
    fn reopen(&mut self) -> io::Result<Option<File>> {
        let standard = standard_stream(&self.path);
        let is_standard = standard.is_some();
        let file = standard.map_or_else(|| open_to_append(&self.path), Ok)?;
        if !is_standard && file.metadata()?.is_file() {
            self.stream = None;
            return Ok(Some(file));
        }
        self.stream = Some(file);
        Ok(None)
    }
}

/// Returns the whole lines that fit into `most` bytes, and at least one.
fn first_lines(lines: &[u8], most: usize) -> &[u8] {
    let is_end = |byte: &u8| *byte == b'\n';
    let end = lines[..most.min(lines.len())].iter().rposition(is_end);
    let end = end.or_else(|| lines.iter().position(is_end));
    end.map_or(lines, |end| &lines[..=end])
}
