//! Reads the segments of the log, one after another.

use crate::{
    file::{FileDone, FileOp, FileRequest, FileResult},
    reading::Reading,
    segment,
};

use super::{Phase, Recovery, RecoveryError};

impl Recovery {
    /// Opens the next segment and begins to read it, if there is one left.
    pub(super) fn next_segment(&mut self, out: &mut Vec<FileRequest>) -> Result<(), RecoveryError> {
        let Some((number, length)) = self.unread.last().copied() else {
            self.phase = Phase::Read;
            return Ok(());
        };
        let (file, name) = (segment::file(number), segment::name(number));
        let open = FileOp::Open {
            file,
            name,
            create: false,
        };
        self.requests.push(out, open);
        self.reading = Reading::new(length);
        self.phase = Phase::Segment;
        self.read_on(number, out)
    }

    /// Handles the result of reading the segment or a part of it.
    pub(super) fn segment(
        &mut self,
        mut answers: Vec<FileResult>,
        out: &mut Vec<FileRequest>,
    ) -> Result<(), RecoveryError> {
        let (Some(read), Some((number, _))) = (answers.pop(), self.unread.last().copied()) else {
            return Err(RecoveryError::Driver);
        };
        for opened in answers {
            opened?;
        }
        self.reading.take(match read {
            Ok(FileDone::Read(bytes)) => Ok(bytes),
            Ok(_) => return Err(RecoveryError::Driver),
            Err(error) => Err(error),
        })?;
        self.read_on(number, out)
    }

    /// Requests the next part of the segment, or scans the segment once it is complete.
    fn read_on(&mut self, number: u64, out: &mut Vec<FileRequest>) -> Result<(), RecoveryError> {
        if let Some((offset, length)) = self.reading.wanted() {
            let file = segment::file(number);
            let read = FileOp::Read {
                file,
                offset,
                length,
            };
            self.requests.push(out, read);
            return Ok(());
        }
        self.unreadable |= self.reading.has_blots();
        let bytes = std::mem::replace(&mut self.reading, Reading::new(0)).finish();
        let Some(found) = self.found.as_mut() else {
            return Err(RecoveryError::Driver);
        };
        found.read(number, bytes);
        self.report.read += found.scan.length(number);
        self.report.foreign = found.foreign.len();
        self.unread.pop();
        self.next_segment(out)
    }
}
