//! A parser for server-sent events.

use quorate_api::failure::{Code, Failure};

use crate::limits::EVENT;

/// One event. A block that has only an id becomes an event with an empty kind and empty data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Event {
    /// The `id` field: the cursor from which to resume after this event.
    pub id: Option<String>,
    /// The `event` field, such as `put`.
    pub kind: String,
    /// The `data` lines, joined by newlines.
    pub data: String,
}

/// An incremental parser that splits a stream of bytes into events.
#[derive(Debug, Default)]
pub(super) struct Events {
    bytes: Vec<u8>,
    /// The length of the prefix of `bytes` that has been parsed.
    taken: usize,
    /// The offset in `bytes` at which the search for the next line end continues.
    searched: usize,
    event: Event,
}

impl Events {
    /// Appends received bytes.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.taken);
        self.searched -= self.taken;
        self.taken = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next complete event, if one has arrived.
    ///
    /// # Errors
    /// The event exceeds the size limit, which no event from a peer does.
    pub(super) fn next(&mut self) -> Result<Option<Event>, Failure> {
        while let Some(end) = self.bytes[self.searched..]
            .iter()
            .position(|byte| *byte == b'\n')
        {
            let line = &self.bytes[self.taken..self.searched + end];
            let line = String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line));
            self.searched += end + 1;
            self.taken = self.searched;
            if line.is_empty() {
                let event = std::mem::take(&mut self.event);
                if event != Event::default() {
                    return Ok(Some(event));
                }
                continue;
            }
            let (name, value) = line.split_once(':').unwrap_or((&line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match name {
                "id" => self.event.id = Some(value.to_owned()),
                "event" => self.event.kind = value.to_owned(),
                "data" => {
                    if !self.event.data.is_empty() {
                        self.event.data.push('\n');
                    }
                    self.event.data.push_str(value);
                }
                // Comments and unknown fields are ignored.
                _ => {}
            }
        }
        self.searched = self.bytes.len();
        if self.bytes.len() - self.taken + self.event.data.len() > EVENT {
            return Err(Failure::new(
                Code::Failed,
                format!("a watch event exceeds the limit of {EVENT} bytes"),
                "check that the address belongs to a quorate peer",
            ));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_out_however_the_bytes_are_cut() {
        let text = b": hello\n\nid: 7\n\nid: 8\nevent: put\ndata: {\"a\":1}\n\n\
                     data: x\r\ndata: y\r\n\r\nid";
        let event = |id: Option<&str>, kind: &str, data: &str| Event {
            id: id.map(str::to_owned),
            kind: kind.to_owned(),
            data: data.to_owned(),
        };
        let wanted = [
            event(Some("7"), "", ""),
            event(Some("8"), "put", "{\"a\":1}"),
            event(None, "", "x\ny"),
        ];
        for size in 1..text.len() {
            let mut events = Events::default();
            let mut found = Vec::new();
            for part in text.chunks(size) {
                events.feed(part);
                while let Some(event) = events.next().unwrap() {
                    found.push(event);
                }
            }
            assert_eq!(found, wanted, "in pieces of {size}");
        }
    }

    #[test]
    fn an_event_without_end_is_not_gathered_for_ever() {
        let mut events = Events::default();
        events.feed(&vec![b'x'; EVENT + 1]);
        assert!(events.next().is_err());
    }
}
