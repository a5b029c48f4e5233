//! The application of this peer and of the other members, and the order of their versions.

pub(crate) mod fields;
pub(crate) mod typed_values;

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_core::{
    GroupView, PeerId,
    unstable::{Program, Runs, VERSION_BYTES, member_programs, own_profile, program_of},
};
use tokio::time::Instant;

use super::{
    problem::{Problem, kind::ProblemKind, problem},
    status::GroupStatus,
};
use crate::limits::{DROPPED_FIELD_TIME, DROPPED_FIELDS, MIXED_VERSIONS_TIME};

/// What this peer's program has declared about itself, and the fields that it has dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Application {
    /// Whether the program has a version or a closure. Only such a program is announced.
    pub(crate) is_running: bool,
    pub(crate) version: String,
    /// The names of the migrations, in their order.
    pub(crate) migrations: Vec<&'static str>,
    pub(crate) accepts_unknown_migrations: bool,
    /// The fields that the program drops on purpose.
    pub(crate) removed: BTreeSet<Field>,
    /// The other fields that it has dropped, each with the last time.
    dropped: BTreeMap<Field, Instant>,
    /// The dropped fields that the state has records of, which include those of earlier starts.
    pub(crate) recorded: BTreeSet<Field>,
}

/// A field of the values in a collection.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Field {
    pub(crate) collection: String,
    /// The names from the value to the field, with dots between them.
    pub(crate) path: String,
}

/// The applications that the members have announced.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Programs(Arc<Announced>);

#[derive(PartialEq, Eq, Debug, Default)]
struct Announced {
    own: Option<Program>,
    others: Vec<MemberProgram>,
    /// Since when this peer has seen more than one version.
    mixed_since: Option<Instant>,
}

/// Another member's application.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MemberProgram {
    pub(crate) peer: PeerId,
    pub(crate) runs: Runs,
    /// Since when this peer has had no link to the member.
    pub(crate) absent_since: Option<Instant>,
}

impl Application {
    /// Sets the version. Text that a terminal or an announcement cannot carry is left out.
    pub(crate) fn set_version(&mut self, version: &str) {
        let first_line = version.trim().lines().next().unwrap_or_default();
        self.version = first_line.replace(char::is_control, " ");
        self.version
            .truncate(self.version.floor_char_boundary(VERSION_BYTES));
        self.is_running = true;
    }

    /// Returns the announcement.
    pub(crate) fn program(&self) -> Option<Program> {
        self.is_running.then(|| {
            let hash = blake3::hash(self.migrations.join("/").as_bytes());
            Program {
                version: self.version.clone(),
                migrations: u32::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])),
            }
        })
    }

    pub(crate) fn note_dropped(&mut self, field: Field) {
        self.dropped
            .retain(|_, at| at.elapsed() < DROPPED_FIELD_TIME);
        if self.dropped.len() < DROPPED_FIELDS || self.dropped.contains_key(&field) {
            self.dropped.insert(field, Instant::now());
        }
    }

    /// Returns the fields that this process has dropped, each with the time that is left to report
    /// it.
    pub(crate) fn dropped(&self) -> impl Iterator<Item = (&Field, Duration)> {
        let dropped = self.dropped.iter();
        dropped
            .filter_map(|(field, at)| Some((field, DROPPED_FIELD_TIME.checked_sub(at.elapsed())?)))
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let mut fields = BTreeSet::from_iter(self.recorded.difference(&self.removed));
        fields.extend(self.dropped().map(|(field, _)| field));
        fields
            .into_iter()
            .map(|Field { collection, path }| Problem {
                cause: format!("{collection} {path}"),
                ..problem(
                    ProblemKind::DroppedField,
                    format!(
                        "this peer has replaced values in {collection:?} without their field \
                     {path:?}, which its program does not know"
                    ),
                    "deploy a version that has the field, or declare it with `removed_field`",
                )
            })
    }
}

impl Programs {
    /// Returns the announcements in `view`. Allocates only if they have changed.
    pub(crate) fn updated(&self, view: &GroupView<'_>) -> Self {
        let own = program_of(own_profile(view));
        let known = self.0.others.iter().map(|member| {
            let runs = match &member.runs {
                Runs::Unknown => Runs::Unknown,
                Runs::EarlierRelease => Runs::EarlierRelease,
                Runs::Nothing => Runs::Nothing,
                Runs::Program(program) => Runs::Program(program),
            };
            (member.peer, runs, member.absent_since.is_none())
        });
        if own == self.0.own.as_ref() && member_programs(view).eq(known) {
            return self.clone();
        }
        let others = member_programs(view).map(|(peer, runs, is_linked)| {
            let before = self.0.others.iter().find(|member| member.peer == peer);
            let absent_since = before.and_then(|member| member.absent_since);
            MemberProgram {
                peer,
                runs: match runs {
                    Runs::Unknown => Runs::Unknown,
                    Runs::EarlierRelease => Runs::EarlierRelease,
                    Runs::Nothing => Runs::Nothing,
                    Runs::Program(program) => Runs::Program(program.clone()),
                },
                absent_since: (!is_linked).then(|| absent_since.unwrap_or_else(Instant::now)),
            }
        });
        let mut announced = Announced {
            own: own.cloned(),
            others: others.collect(),
            mixed_since: None,
        };
        if announced.versions().len() > 1 {
            announced.mixed_since = Some(self.0.mixed_since.unwrap_or_else(Instant::now));
        }
        Self(Arc::new(announced))
    }

    pub(crate) fn others(&self) -> &[MemberProgram] {
        &self.0.others
    }

    /// Returns the members that have declared a version, with `me` for this peer.
    pub(crate) fn declared(&self, me: PeerId) -> impl Iterator<Item = (PeerId, &str)> {
        let own = self.0.own.iter().map(move |own| (me, &*own.version));
        let others = self.0.others.iter();
        let others = others.filter_map(|member| Some((member.peer, member.version()?)));
        own.chain(others).filter(|(_, version)| !version.is_empty())
    }
}

impl Announced {
    fn versions(&self) -> BTreeSet<&str> {
        let own = self.own.iter().map(|own| &*own.version);
        own.chain(self.others.iter().filter_map(MemberProgram::version))
            .collect()
    }
}

impl MemberProgram {
    pub(crate) fn version(&self) -> Option<&str> {
        match &self.runs {
            Runs::Program(program) => Some(&program.version),
            _ => None,
        }
    }
}

/// Returns the problem of a deployment that has stayed unfinished.
pub(crate) fn mixed_versions(status: &GroupStatus) -> Option<Problem> {
    let announced = &status.programs.0;
    (announced.mixed_since).filter(|since| since.elapsed() >= MIXED_VERSIONS_TIME)?;
    let versions = Vec::from_iter(announced.versions().into_iter().map(describe));
    Some(problem(
        ProblemKind::MixedVersions,
        format!(
            "the members have run different versions of the application for over an hour: {}",
            versions.join(", ")
        ),
        "finish the deployment or roll it back; `quorate members` shows each member's version",
    ))
}

/// Returns a version for a message.
pub(crate) fn describe(version: &str) -> String {
    match version {
        "" => "no version".to_owned(),
        version => format!("version {version:?}"),
    }
}

/// A run of digits or of letters in a version, or the end of the version.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Piece<'a> {
    /// Letters mark a pre-release, so `2.0-rc1` comes before `2.0`.
    Word(&'a str),
    End,
    /// The digits without leading zeros, after their number.
    Number(usize, &'a str),
}

/// Orders two versions by their numbers. No version is the oldest.
///
/// The crate `semver` refuses `2`, `v1.4` and dates, which released programs may have declared.
pub(crate) fn compare(one: &str, other: &str) -> Ordering {
    let by_presence = other.is_empty().cmp(&one.is_empty());
    by_presence.then_with(|| pieces(one).cmp(pieces(other)))
}

fn pieces(version: &str) -> impl Iterator<Item = Piece<'_>> {
    let is_digit = |character: char| character.is_ascii_digit();
    // A prefix such as `v` and the metadata of a build say nothing about the order.
    let start = version.find(is_digit).unwrap_or(0);
    let mut rest = version[start..]
        .split(['+', ' '])
        .next()
        .unwrap_or_default();
    let runs = std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|character: char| !character.is_alphanumeric());
        let is_number = is_digit(rest.chars().next()?);
        let end = rest.find(|next: char| !next.is_alphanumeric() || is_digit(next) != is_number);
        let (run, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after;
        let digits = run.trim_start_matches('0');
        Some(if is_number {
            Piece::Number(digits.len(), digits)
        } else {
            Piece::Word(run)
        })
    });
    runs.chain([Piece::End])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_as_people_write_them() {
        let ascending = [
            "",
            "0.9",
            "v1",
            "1.2.0-alpha",
            "1.2.0-rc2",
            "1.2.0-rc10",
            "1.2.0",
            "V1.10",
            "release-2",
            "2027-01-05",
            "2027-01-12",
        ];
        for (at, older) in ascending.iter().enumerate() {
            for newer in &ascending[at + 1..] {
                assert_eq!(compare(older, newer), Ordering::Less, "{older} {newer}");
                assert_eq!(compare(newer, older), Ordering::Greater, "{older} {newer}");
            }
        }
        for same in ["v1.02", "1.2+f00", "1.2 (f00)"] {
            assert_eq!(compare("1.2", same), Ordering::Equal, "{same}");
        }
    }

    #[test]
    fn a_long_version_is_cut_between_characters() {
        let mut application = Application::default();
        application.set_version(&format!(" 1{}\nbuilt today", "\u{e9}".repeat(40)));
        assert_eq!(application.version.len(), VERSION_BYTES - 1);
    }
}
