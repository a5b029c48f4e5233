//! Log lines about what recovery found in the data directory at startup.

use quorate::RecoveryReport;

use crate::base::words;

use super::event_log::EventLog;

/// The most damaged locations that the log line lists.
const PLACES: usize = 8;

/// Logs what recovery found in the data directory. Logs nothing for a new directory.
pub(super) fn report(found: &RecoveryReport, log: &EventLog) {
    let path = found.path.display();
    if found.ended && found.bad_copies == 2 {
        log.line(format!(
            "ALARM: both copies of the superblock in {path} were damaged, so this peer joins as a \
             new member and fetches the state from the others. The remaining log is kept there as \
             lost-*. If there are no other members, move {path} away to start an empty group"
        ));
    } else if found.ended {
        log.line(format!(
            "ALARM: {path} was copied or restored from a backup, so its incarnation has ended; \
             this peer joins as a new member and fetches the state from the others"
        ));
    } else if !found.fresh {
        let entries = words::count(found.entries, "entry");
        let bytes = words::count(found.read, "byte");
        let seconds = found.took.as_secs_f64();
        log.line(format!(
            "recovered the log: {entries}, {bytes} in {seconds:.2} s"
        ));
    }
    if let Some(torn) = found.torn {
        let bytes = torn.bytes;
        log.line(format!(
            "truncated a torn tail of {bytes} bytes, left by an interrupted write"
        ));
    }
    if found.foreign > 0 {
        let files = words::count(found.foreign as u64, "file");
        log.line(format!(
            "renamed {files} in {path} to lost-*: named like a segment, but without log data"
        ));
    }
    // Recovery repairs the log, so this line is the only record of where it was damaged.
    if !found.damage.is_empty() {
        let mut places: Vec<String> = found.damage.iter().map(words::damage).collect();
        if places.len() > PLACES {
            places.truncate(PLACES);
            places.push("and more".to_owned());
        }
        let places = places.join("; ");
        let remedy = match found.repaired.as_slice() {
            [] => "this peer fetches the missing data from the others".to_owned(),
            [(_, cursor), ..] => format!(
                "the checkpoint at {cursor} covers the damage before it, and this peer continues \
                 with the intact entries after it"
            ),
        };
        log.line(format!(
            "ALARM: the log in {path} was damaged: {places}; {remedy}. If this peer is the only \
             voter, the original log is kept there as lost-*"
        ));
    }
    if found.bad_copies == 1 && !found.ended {
        log.line("repaired a damaged copy of the superblock");
    }
}
