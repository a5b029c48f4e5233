//! Exit codes and hints for the errors of `quorate recover` and `quorate step-aside`.

use quorate::{
    data_dir::{DataDirError, HistoryError, ReplayError},
    with_causes,
};

use crate::base::{
    data_dir::{as_owner, failure_of_named},
    outcome::{Code, Failure},
};

pub(super) fn of(error: HistoryError) -> Failure {
    let (code, hint) = match &error {
        HistoryError::DataDir(DataDirError::Locked { .. }) => (
            Code::Locked,
            "stop the peer with Ctrl-C or SIGTERM, not with `quorate leave`, and try again",
        ),
        HistoryError::DataDir(DataDirError::Damaged { .. })
        | HistoryError::Replay {
            source: ReplayError::NoState { .. },
            ..
        } => (
            Code::Damaged,
            "use another survivor's directory or a backup; `quorate log verify DIR` and `quorate \
             checkpoint verify DIR` show the damage",
        ),
        HistoryError::DataDir(error) => return failure_of_named(error),
        HistoryError::NoHistory { .. } => (
            Code::NotFound,
            "this peer has not joined a group or has stepped aside: start it to join one, or pass \
             another member's directory",
        ),
        HistoryError::SeveralGroups { .. } => (Code::Usage, "pass one of them with --group-id ID"),
        HistoryError::NeededElsewhere { .. } => (
            Code::NoQuorum,
            "this peer would rejoin that group as a new member, so add voters to that group first",
        ),
        HistoryError::OtherMachine { .. } => (
            Code::Damaged,
            "run `PROGRAM recover` with the application that wrote the directory; one that is not \
             built on quorate_server::App needs `quorate::data_dir::Recovery::machine`",
        ),
        HistoryError::Replay { .. } => (
            Code::Damaged,
            "use the version of quorate that wrote the directory, or a newer one",
        ),
        HistoryError::OtherOwner { path, .. } => {
            return Failure::new(Code::Failed, with_causes(&error), as_owner(path));
        }
        HistoryError::NoSpace { .. } => (
            Code::Failed,
            "no data was lost; free enough space for a copy of the log and of the state, and try \
             again",
        ),
        _ => (
            Code::Failed,
            "no data was lost; run `quorate checkpoint verify DIR`, check the disk and try again",
        ),
    };
    Failure::new(code, with_causes(&error), hint)
}
