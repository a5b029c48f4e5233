//! The options of `quorate up` for the memory, the quota, the upgrade hold and digests.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::Path,
    time::Duration,
};

use clap::{Args, ValueEnum};
use quorate::{
    GroupBuilder,
    platform::{sync_all, sync_directory},
};

use super::memory;
use crate::{
    base::{
        outcome::{Code, Failure},
        output::log::{Level, event},
        words::parse,
    },
    platform::memory::{address_space_warning, available},
};

/// The files in a data directory that name the held release. The first one that exists applies.
///
/// A release refuses a file that names a hold it does not know, and no release knows its own. So
/// each release from 0.1.2 on is held in a file of its own, which that release does not read.
const HOLD_FILES: [&str; 5] = [
    "upgrade-hold",
    "upgrade-hold-0.1.2",
    "upgrade-hold-0.1.3",
    "upgrade-hold-0.1.4",
    "upgrade-hold-0.1.5",
];

/// A smaller limit is most likely a number whose unit was left out.
const MIN_STATE_BYTES: u64 = 64 << 10;

/// The peer's safeguards.
#[derive(Debug, Args)]
#[command(next_help_heading = "Safeguards")]
pub(crate) struct SafeguardArgs {
    /// Size the default quota, the log and the buffers for this much memory, such as 512MiB.
    ///
    /// Set it for peers that share a machine. The operating system does not enforce it.
    ///
    /// [default: the memory of the container or the machine]
    #[arg(long, value_name = "SIZE", value_parser = memory_size)]
    max_memory: Option<u64>,
    /// Refuse writes that would grow the keys and values beyond this size, such as 2GiB, or `none`.
    ///
    /// The smallest limit of all voters applies. Reads and removals go on. In a group that release
    /// 0.1.1 or an earlier one has created, the default only warns.
    ///
    /// [default: a quarter of the memory that the process may use, after 200 MiB]
    #[arg(long, value_name = "SIZE", value_parser = state_limit)]
    max_state_bytes: Option<Optional<u64>>,
    /// Keep the group compatible with this release, so that its members can go back to it.
    ///
    /// Give the option at the first start after an upgrade. A data directory remembers it until a
    /// start with `none`. The group upgrades once no member has a hold.
    #[arg(long, value_name = "RELEASE", ignore_case = true)]
    hold_upgrade: Option<Hold>,
    /// How often the members compare their states while they change, such as 1h, or `never`.
    ///
    /// [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    compare_digests: Option<Optional<Duration>>,
}

/// A value that the user can turn off.
#[derive(Clone, Copy, Debug)]
struct Optional<T>(Option<T>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Hold {
    #[value(name = "0.1.0", alias = "v0.1.0")]
    Release010,
    #[value(name = "0.1.1", alias = "v0.1.1")]
    Release011,
    #[value(name = "0.1.2", alias = "v0.1.2")]
    Release012,
    #[value(name = "0.1.3", alias = "v0.1.3")]
    Release013,
    #[value(name = "0.1.4", alias = "v0.1.4")]
    Release014,
    #[value(name = "0.1.5", alias = "v0.1.5")]
    Release015,
    #[value(alias = "off")]
    None,
}

impl Hold {
    fn machine_version(self) -> Option<u32> {
        match self {
            Self::Release010 => Some(1),
            Self::Release011 => Some(2),
            Self::Release012 => Some(3),
            Self::Release013 => Some(4),
            Self::Release014 => Some(5),
            Self::Release015 => Some(6),
            Self::None => None,
        }
    }

    fn file(self) -> Option<&'static str> {
        match self {
            Self::Release010 | Self::Release011 => Some(HOLD_FILES[0]),
            Self::Release012 => Some(HOLD_FILES[1]),
            Self::Release013 => Some(HOLD_FILES[2]),
            Self::Release014 => Some(HOLD_FILES[3]),
            Self::Release015 => Some(HOLD_FILES[4]),
            Self::None => None,
        }
    }
}

impl SafeguardArgs {
    /// Returns the bytes of memory that the peer may use, if they are known.
    pub(crate) fn memory(&self) -> Option<u64> {
        self.max_memory.into_iter().chain(available()).min()
    }

    /// Applies the options, and stores or loads the hold in `data_dir`.
    pub(super) fn apply(
        &self,
        mut builder: GroupBuilder,
        data_dir: Option<&Path>,
    ) -> Result<GroupBuilder, Failure> {
        let memory = self.memory();
        if let Some(bytes) = memory.filter(|bytes| Some(*bytes) < self.max_memory) {
            let has = bytes >> 20;
            let text = format!("--max-memory has no effect: this process may use only {has} MiB");
            event(Level::Warn, &text);
        }
        if let Some(bytes) = memory.filter(|it| *it < memory::RESERVE) {
            let (has, needs) = (bytes >> 20, memory::RESERVE >> 20);
            let text = format!(
                "this process may use {has} MiB of memory, and can abort under load with less than \
                 {needs} MiB; raise its memory limit"
            );
            event(Level::Warn, &text);
        }
        if let Some(warning) = available().and_then(address_space_warning) {
            event(Level::Warn, &warning);
        }
        if let Some(memory) = memory {
            builder = builder.max_log_bytes(memory::log_limit(memory));
        }
        builder = match (self.max_state_bytes, memory.map(memory::state_limit)) {
            (Some(Optional(Some(bytes))), _) => builder.max_state_bytes(bytes),
            (None, Some(bytes)) => builder.default_max_state_bytes(bytes),
            _ => builder,
        };
        if let Some(Optional(interval)) = self.compare_digests {
            builder = builder.compare_digests(interval);
        }
        let hold = match data_dir {
            Some(dir) => remember(dir, self.hold_upgrade).map_err(|error| {
                Failure::new(
                    Code::Failed,
                    format!("cannot use the upgrade hold in {}: {error}", dir.display()),
                    "check the directory's permissions and free space; --hold-upgrade RELEASE \
                     replaces the stored hold",
                )
            })?,
            None => self.hold_upgrade,
        };
        Ok(match hold.and_then(Hold::machine_version) {
            Some(version) => builder.hold_upgrade(version),
            None => builder,
        })
    }
}

/// Stores the `given` hold in `dir`, or else returns the stored one.
fn remember(dir: &Path, given: Option<Hold>) -> io::Result<Option<Hold>> {
    let is_missing = |error: &io::Error| error.kind() == ErrorKind::NotFound;
    let mut reads = HOLD_FILES.iter().map(|file| fs::read(dir.join(file)));
    let stored = match reads.find(|it| !it.as_ref().is_err_and(is_missing)) {
        None => Ok(Hold::None),
        Some(read) => Hold::from_str(String::from_utf8_lossy(&read?).trim(), true),
    };
    let Some(hold) = given.filter(|it| stored != Ok(*it)) else {
        let unknown = |_| io::Error::other("it names no release that this program knows");
        return stored.map(Some).map_err(unknown);
    };
    if let Some((name, release)) = hold.file().zip(hold.to_possible_value()) {
        let temporary = dir.join("upgrade-hold.new");
        let mut file = File::create(&temporary)?;
        writeln!(file, "{}", release.get_name())?;
        sync_all(&file)?;
        fs::rename(temporary, dir.join(name))?;
        // A crash must leave the previous hold or the new one.
        sync_directory(dir)?;
    }
    for other in HOLD_FILES.into_iter().filter(|it| hold.file() != Some(it)) {
        match fs::remove_file(dir.join(other)) {
            Err(error) if is_missing(&error) => {}
            removed => removed?,
        }
    }
    sync_directory(dir)?;
    Ok(given)
}

pub(super) fn is_off(text: &str) -> bool {
    let words = ["none", "never", "off", "unlimited"];
    words.iter().any(|it| text.trim().eq_ignore_ascii_case(it))
}

fn memory_size(text: &str) -> Result<u64, String> {
    match parse::size(text)? {
        ..memory::RESERVE => Err(format!(
            "a peer needs at least {}MiB",
            memory::RESERVE >> 20
        )),
        bytes => Ok(bytes),
    }
}

fn state_limit(text: &str) -> Result<Optional<u64>, String> {
    match (!is_off(text)).then(|| parse::size(text)).transpose()? {
        Some(..MIN_STATE_BYTES) => {
            Err("the limit must be at least 64KiB; `none` means no limit".to_owned())
        }
        bytes => Ok(Optional(bytes)),
    }
}

fn interval(text: &str) -> Result<Optional<Duration>, String> {
    match (!is_off(text)).then(|| parse::duration(text)).transpose()? {
        Some(interval) if interval < Duration::from_millis(100) => {
            Err("the interval must be at least 100ms; `never` turns it off".to_owned())
        }
        interval => Ok(Optional(interval)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_stays_until_it_is_lifted() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, held) = (dir.path(), Some(Hold::Release011));
        assert_eq!(remember(dir, None).unwrap(), Some(Hold::None));
        assert_eq!(remember(dir, held).unwrap(), held);
        assert_eq!(fs::read(dir.join(HOLD_FILES[0])).unwrap(), b"0.1.1\n");
        assert_eq!(remember(dir, None).unwrap(), held);
        fs::write(dir.join(HOLD_FILES[0]), "9.9.9\n").unwrap();
        assert!(remember(dir, None).is_err());
        remember(dir, Some(Hold::None)).unwrap();
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
    }

    #[test]
    fn a_hold_leaves_no_file_that_its_release_would_refuse() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for hold in [
            Hold::Release012,
            Hold::Release013,
            Hold::Release011,
            Hold::Release012,
            Hold::Release015,
            Hold::Release014,
            Hold::Release013,
            Hold::None,
        ] {
            remember(dir, Some(hold)).unwrap();
            assert_eq!(remember(dir, None).unwrap(), Some(hold));
            assert_eq!(dir.join("upgrade-hold").exists(), hold == Hold::Release011);
            let holds_0_1_2 = dir.join("upgrade-hold-0.1.2").exists();
            assert_eq!(holds_0_1_2, hold == Hold::Release012);
        }
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
    }
}
