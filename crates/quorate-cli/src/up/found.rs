//! What a peer found in its data directory, in words.

use quorate::RecoveryReport;

use crate::{log::told, words};

use super::story::Story;

/// How many damaged places are named.
const PLACES: usize = 8;

/// Tells what a peer found in its data directory; nothing if that was new.
pub(super) fn tell(found: &RecoveryReport, story: &Story) {
    let path = found.path.display();
    if found.ended && found.bad_copies == 2 {
        story.tell(format!(
            "ALARM: both copies of the superblock in {path} were bad, so this peer joins as a new \
             member and gets the state from the others; what is left of the log is set aside \
             there as lost-*. If there are no others, move {path} away to begin anew"
        ));
    } else if found.ended {
        story.tell(format!(
            "ALARM: the earlier life of {path} is over, for it was copied or brought back; this \
             peer joins as a new member and gets the state from the others"
        ));
    } else if !found.fresh {
        let entries = words::count(found.entries, "entry");
        let bytes = words::count(found.read, "byte");
        let seconds = found.took.as_secs_f64();
        story.tell(format!(
            "{entries} of the log read in {seconds:.2} s, {bytes}"
        ));
    }
    if let Some(torn) = found.torn {
        let bytes = torn.bytes;
        story.tell(format!(
            "a torn tail of {bytes} bytes was cut: what was being written when the peer ended"
        ));
    }
    if found.foreign > 0 {
        let files = words::count(found.foreign as u64, "file");
        story.tell(format!(
            "{files} in {path} with the name of a segment and no log set aside there as lost-*"
        ));
    }
    // Recovery mends the log: after this nobody can look it up.
    if !found.damage.is_empty() {
        let mut places: Vec<String> = found.damage.iter().map(told).collect();
        if places.len() > PLACES {
            places.truncate(PLACES);
            places.push("and more".to_owned());
        }
        let places = places.join("; ");
        let remedy = match found.repaired.as_slice() {
            [] => "this peer gets what is missing from the others".to_owned(),
            [(_, cursor), ..] => format!(
                "the checkpoint at {cursor} covers the damage before it, and this peer continues \
                 with the intact entries after it"
            ),
        };
        story.tell(format!(
            "ALARM: the log in {path} was damaged, {places}; {remedy}. If it votes alone, the log \
             as it was is set aside there as lost-*"
        ));
    }
    if found.bad_copies == 1 && !found.ended {
        story.tell("one copy of the superblock was bad and is written anew");
    }
}
