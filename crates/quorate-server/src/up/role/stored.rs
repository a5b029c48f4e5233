//! The file `DIR/role`, with the options of the last start that decide whether this peer votes.
//!
//! The file is one JSON object, and exists only while one of those options is set.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::Path,
};

use quorate::platform::{sync_all, sync_directory};
use serde::{Deserialize, Serialize};

use super::RoleArgs;
use crate::base::{
    outcome::{Code, Failure},
    output::log::{Level, event},
};

const NAME: &str = "role";
const VERSION: u32 = 1;

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct RoleFile {
    version: u32,
    #[serde(flatten)]
    role: StoredRole,
}

#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredRole {
    reader: bool,
    leave_on_stop: bool,
    zone: Option<String>,
    voter_priority: Option<u32>,
    leader_priority: Option<u32>,
}

impl RoleArgs {
    /// Takes each option that is not set from `dir`, and returns those as command-line flags.
    pub(crate) fn restore(&mut self, dir: &Path) -> Result<Vec<String>, Failure> {
        // A forgotten `--reader` would give this peer a vote.
        let stored = read(dir).map_err(|error| {
            Failure::new(
                Code::Failed,
                format!("cannot read {}: {error}", dir.join(NAME).display()),
                "delete that file, and give --reader, --zone and the priorities again",
            )
        })?;
        let zone = stored.zone.and_then(|zone| zone.parse().ok());
        let flags = [
            switch(&mut self.reader, stored.reader, "--reader"),
            switch(
                &mut self.leave_on_stop,
                stored.leave_on_stop,
                "--leave-on-stop",
            ),
            fill(&mut self.zone, zone, "--zone"),
            fill(
                &mut self.voter_priority,
                stored.voter_priority,
                "--voter-priority",
            ),
            fill(
                &mut self.leader_priority,
                stored.leader_priority,
                "--leader-priority",
            ),
        ];
        Ok(flags.into_iter().flatten().collect())
    }

    /// Stores the options if they have changed. A peer must start on a full disk too, so a failure
    /// is only logged.
    pub(crate) fn store(&self, dir: &Path) {
        let role = StoredRole {
            reader: self.reader,
            leave_on_stop: self.leave_on_stop,
            zone: self.zone.as_ref().map(ToString::to_string),
            voter_priority: self.voter_priority.filter(|priority| *priority > 0),
            leader_priority: self.leader_priority.filter(|priority| *priority > 0),
        };
        if read(dir).is_ok_and(|stored| stored == role) {
            return;
        }
        if let Err(error) = write(dir, role) {
            let cause = format!("cannot write {}: {error}", dir.join(NAME).display());
            event(
                Level::Warn,
                &format!("{cause}; give the same options at the next start"),
            );
        }
    }
}

fn switch(given: &mut bool, stored: bool, flag: &str) -> Option<String> {
    let is_restored = stored && !*given;
    *given |= stored;
    is_restored.then(|| flag.to_owned())
}

fn fill<T: ToString>(given: &mut Option<T>, stored: Option<T>, flag: &str) -> Option<String> {
    let value = stored.filter(|_| given.is_none())?;
    Some(format!("{flag} {}", given.insert(value).to_string()))
}

fn read(dir: &Path) -> io::Result<StoredRole> {
    let file: RoleFile = match fs::read(dir.join(NAME)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(StoredRole::default()),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    if file.version > VERSION {
        return Err(io::Error::other("a newer release has written it"));
    }
    Ok(file.role)
}

fn write(dir: &Path, role: StoredRole) -> io::Result<()> {
    if role == StoredRole::default() {
        fs::remove_file(dir.join(NAME))?;
    } else {
        let temporary = dir.join("role.new");
        let file = File::create(&temporary)?;
        let version = VERSION;
        serde_json::to_writer(&file, &RoleFile { version, role })?;
        sync_all(&file)?;
        fs::rename(temporary, dir.join(NAME))?;
    }
    sync_directory(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of version 1.
    const FIXTURE: &str = concat!(
        r#"{"version":1,"reader":true,"leave_on_stop":true,"zone":"a","#,
        r#""voter_priority":2,"leader_priority":3}"#,
    );

    #[test]
    fn a_stored_role_fills_the_options_that_are_not_given() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, file) = (dir.path(), dir.path().join(NAME));
        fs::write(&file, FIXTURE).unwrap();
        let mut args = RoleArgs {
            voter_priority: Some(7),
            ..RoleArgs::default()
        };
        let flags = args.restore(dir).unwrap().join(" ");
        assert_eq!(
            flags,
            "--reader --leave-on-stop --zone a --leader-priority 3"
        );
        args.store(dir);
        assert_eq!(
            fs::read_to_string(&file).unwrap(),
            FIXTURE.replace('2', "7")
        );

        for unusable in [&FIXTURE[..20], &FIXTURE.replace('1', "2")] {
            fs::write(&file, unusable).unwrap();
            assert!(RoleArgs::default().restore(dir).is_err());
        }
        RoleArgs::default().store(dir);
        assert!(!file.exists());
    }
}
