//! The event diagram of a failure report: the last events of all peers, in order.
//!
//! Time runs downwards, each peer has a lane, and faults span all lanes. A row holds one event, so
//! its text may run over the lanes to its right. The last events of the failed peer follow without
//! truncation. Timer wake-ups are omitted and repetitions are folded, because twenty heartbeats
//! would hide the events that matter.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{Effect, Input, LinkId, PeerId, PeerInput};

use super::describe;
use crate::util::text::Text;

/// Bytes of one event's text that are kept.
const WIDTH: usize = 400;

/// Columns of the whole diagram.
const COLUMNS: usize = 120;

/// Columns of the timestamp, with the space after it.
const TIME: usize = 12;

/// Columns that remain for the events of the rightmost lane.
const LAST_LANE: usize = 44;

/// Columns between two lanes, at most.
const LANE_WIDTH: usize = 24;

/// Lanes of the diagram. In a larger cluster, the most recently active peers are shown.
const LANES: usize = 7;

/// Rows of the diagram: two or three screens.
const ROWS: usize = 80;

/// Faults that are kept.
const FAULTS: usize = 20;

/// Events of a peer that are searched for a repetition: two for each other peer.
const RECENT: usize = 2 * (LANES - 1);

/// Events of the failed peer that are listed without truncation.
const IN_FULL: usize = 12;

/// The last events of each peer, and the last faults.
#[derive(Debug)]
pub(crate) struct Narration {
    lanes: Vec<VecDeque<Row>>,
    faults: VecDeque<Row>,
    most: usize,
    order: u64,
    /// Each peer's short id, and the name that replaces it.
    names: Vec<(String, String)>,
    /// The peer at the other end of each link.
    links: BTreeMap<(usize, LinkId), PeerId>,
}

/// One event or fault.
#[derive(Clone, Debug)]
struct Row {
    at: u64,
    order: u64,
    text: String,
    repeats: u64,
}

impl Narration {
    /// Creates an empty narration that keeps the last `most` events of each peer.
    pub(crate) fn new(peers: usize, most: usize) -> Self {
        Self {
            lanes: vec![VecDeque::new(); peers],
            faults: VecDeque::new(),
            most,
            order: 0,
            names: Vec::new(),
            links: BTreeMap::new(),
        }
    }

    /// Sets the numbers that replace the peers' ids in the text.
    pub(crate) fn know(&mut self, numbers: &BTreeMap<PeerId, usize>) {
        let name = |(peer, number): (&PeerId, &usize)| (peer.text(), format!("p{number}"));
        self.names = numbers.iter().map(name).collect();
    }

    /// Returns the last faults, oldest first.
    pub(crate) fn faults(&self) -> Vec<String> {
        let line = |row: &Row| format!("{} {}", time(row.at), row.text);
        self.faults.iter().map(line).collect()
    }

    /// Returns the diagram, then the last events of `failed` without truncation.
    pub(crate) fn diagram(&self, failed: Option<usize>) -> Vec<String> {
        let shown = self.shown(failed);
        let gaps = shown.len().saturating_sub(1).max(1);
        let width = ((COLUMNS - TIME - LAST_LANE) / gaps).min(LANE_WIDTH);
        let mut lines = vec![header(&shown, width, failed)];
        lines.extend(self.rows(&shown, width));
        if let Some(peer) = failed
            && let Some(lane) = self.lanes.get(peer)
        {
            lines.push(format!("last events of peer {peer}, in full:"));
            for row in lane.iter().skip(lane.len().saturating_sub(IN_FULL)) {
                lines.push(format!("  {} {}", time(row.at), row.line()));
            }
        }
        lines
    }

    /// Returns the peers that get a lane, in order. A peer without events gets none.
    fn shown(&self, failed: Option<usize>) -> Vec<usize> {
        let is_active = |peer: &usize| !self.lanes[*peer].is_empty();
        let mut peers: Vec<usize> = (0..self.lanes.len()).filter(is_active).collect();
        let last = |peer: &usize| self.lanes[*peer].back().map_or(0, |row| row.order);
        peers.sort_by_key(|peer| (Some(*peer) != failed, u64::MAX - last(peer)));
        peers.truncate(LANES);
        peers.sort_unstable();
        peers
    }

    fn rows(&self, shown: &[usize], width: usize) -> Vec<String> {
        let in_lanes = shown.iter().enumerate().flat_map(|(column, peer)| {
            self.lanes[*peer].iter().map(move |row| (row, Some(column)))
        });
        let across = self.faults.iter().map(|row| (row, None));
        let mut all: Vec<(&Row, Option<usize>)> = in_lanes.chain(across).collect();
        all.sort_by_key(|(row, _)| row.order);
        let mut lines = Vec::new();
        let mut previous = String::new();
        for (row, column) in &all[all.len().saturating_sub(ROWS)..] {
            let stamp = time(row.at);
            let changed = if stamp == previous { "" } else { &stamp };
            let text = match column {
                Some(column) => format!("{:<width$}", "|").repeat(*column) + &row.line(),
                None => format!("---- {} ----", row.text),
            };
            lines.push(fit(&format!("{changed:<TIME$}{text}"), COLUMNS));
            previous = stamp;
        }
        lines
    }

    pub(crate) fn input(&mut self, at: u64, peer: usize, input: &PeerInput) {
        let PeerInput::Io(input) = input else {
            if let Some(text) = describe::request(input) {
                self.record(at, peer, &text);
            }
            return;
        };
        match input {
            Input::Wake => return,
            Input::LinkUp {
                link, peer: other, ..
            } => {
                self.links.insert((peer, *link), *other);
            }
            _ => {}
        }
        let text = describe::input(input, &|link| self.remote(peer, link));
        self.record(at, peer, &text);
    }

    pub(crate) fn effect(&mut self, at: u64, peer: usize, effect: &Effect) {
        let text = describe::effect(effect, &|link| self.remote(peer, link));
        self.record(at, peer, &text);
    }

    pub(crate) fn note(&mut self, at: u64, peer: usize, what: &str) {
        self.record(at, peer, &format!("== {what} =="));
    }

    /// Records the start or the end of a fault.
    pub(crate) fn fault(&mut self, at: u64, what: &str) {
        let row = self.row(at, what);
        if self.faults.len() >= FAULTS {
            self.faults.pop_front();
        }
        self.faults.push_back(row);
    }

    fn remote(&self, peer: usize, link: LinkId) -> String {
        let other = self.links.get(&(peer, link));
        other.map_or_else(|| link.text(), Text::text)
    }

    fn row(&mut self, at: u64, text: &str) -> Row {
        self.order += 1;
        let rename = |text: String, (id, name): &(String, String)| text.replace(id, name);
        let text = self.names.iter().fold(text.to_owned(), rename);
        Row {
            at,
            order: self.order,
            text: fit(&text, WIDTH),
            repeats: 0,
        }
    }

    fn record(&mut self, at: u64, peer: usize, text: &str) {
        let row = self.row(at, text);
        let Some(lane) = self.lanes.get_mut(peer) else {
            return;
        };
        // Heartbeats alternate with their acks, so the last event alone would never match.
        let recent = lane.len().saturating_sub(RECENT)..lane.len();
        let same = recent.rev().find(|place| lane[*place].text == row.text);
        if let Some(earlier) = same.and_then(|place| lane.remove(place)) {
            let repeats = earlier.repeats + 1;
            lane.push_back(Row { repeats, ..row });
            return;
        }
        if lane.len() >= self.most {
            lane.pop_front();
        }
        lane.push_back(row);
    }
}

impl Row {
    fn line(&self) -> String {
        match self.repeats {
            0 => self.text.clone(),
            repeats => format!("{}x {}", repeats + 1, self.text),
        }
    }
}

fn header(shown: &[usize], width: usize, failed: Option<usize>) -> String {
    let mut line = String::new();
    for (column, peer) in shown.iter().enumerate() {
        let start = TIME + column * width;
        let mark = if failed == Some(*peer) {
            " (failed)"
        } else {
            ""
        };
        line = format!("{line:<start$}peer {peer}{mark} ");
    }
    line.trim_end().to_owned()
}

fn time(at: u64) -> String {
    let (seconds, micros) = (at / 1_000_000_000, at % 1_000_000_000 / 1_000);
    format!("{seconds:>4}.{micros:06}")
}

/// Truncates a text to `width` bytes, and ends it with `~` if anything was cut.
fn fit(text: &str, width: usize) -> String {
    if text.len() <= width {
        return text.to_owned();
    }
    let end = (0..width).rev().find(|end| text.is_char_boundary(*end));
    format!("{}~", &text[..end.unwrap_or(0)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_diagram_fits_its_columns_and_keeps_the_order() {
        for peers in [1, 3, 5, 9] {
            let mut narration = Narration::new(peers, 40);
            for round in 0..30 {
                for peer in 0..peers {
                    let at = round * 1_000_000 + peer as u64;
                    narration.note(at, peer, &format!("round {round} is long. ").repeat(9));
                }
            }
            narration.fault(40_000_000, &"partition: p1, p2 ".repeat(9));
            narration.note(50_000_000, 0, "the end");
            let rows = narration.diagram(None);
            assert!(
                rows.iter().all(|row| row.len() <= COLUMNS),
                "{peers} peers: {rows:#?}"
            );
            assert!(rows.last().unwrap().contains("the end"));
            assert!(rows[rows.len() - 2].contains("partition: p1"), "{rows:#?}");
            assert_eq!(rows[0].matches("peer").count(), peers.min(LANES));
        }
    }

    #[test]
    fn an_event_starts_under_the_name_of_its_peer() {
        let mut narration = Narration::new(5, 40);
        (0..5).for_each(|peer| narration.note(0, peer, "starts"));
        let rows = narration.diagram(Some(1));
        for peer in 0..5 {
            let name = rows[0].find(&format!("peer {peer}"));
            assert_eq!(rows[peer + 1].find("=="), name, "{rows:#?}");
        }
    }

    #[test]
    fn repetitions_are_folded() {
        let mut narration = Narration::new(1, 40);
        for at in 0..20 {
            narration.note(at, 0, "beats");
        }
        let rows = narration.diagram(Some(0));
        assert!(rows[1].contains("20x == beats =="), "{rows:#?}");
    }
}
