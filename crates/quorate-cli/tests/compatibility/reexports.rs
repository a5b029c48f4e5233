//! The names that the released facade re-exports from other crates.
//!
//! cargo-semver-checks looks at one crate at a time, so it does not notice when such a re-export is
//! removed. This file then fails to compile.
#![allow(
    unused_imports,
    deprecated,
    reason = "importing the names is the check"
)]

mod root {
    use quorate::{
        ALPN, Address, ApplyContext, CheckpointPolicy, CloseCode, Collections, Configuration,
        Cursor, Digest, Doubt, Event, Form, GenesisId, GroupEvent, GroupId, GroupKey, GroupProfile,
        Incarnation, Index, ItemError, ItemId, Key, KeyReader, KeyWriter, Lookup, Member,
        NetworkId, OpaqueMachine, PeerId, Refusal, Role, Sequence, SequenceError, SessionId,
        SessionView, StateMachine, Switchboard, Table, Term, Transport, Tuning, Versions, View,
        WhyLearner, WriteRefusal, iroh, presets, with_causes,
    };
}

mod checkpoints {
    use quorate::checkpoints::{
        About, ChangeError, Checkpoint, CheckpointId, CheckpointPolicy, Checkpointer, Collected,
        CreateError, Depth, IdentifierError, Latest, LatestError, ListedCheckpoint, Listing,
        Opened, Problem, Rebuilt, RestoreError, Stateless, Unusable, Vault, VaultError, Wanted,
        check_identifier, is_denied, rebuild_catalog_local,
    };
}

mod data_dir {
    use quorate::data_dir::{
        Damage, GroupFound, LogInspection, LogPosition, RecoveryError, SegmentFound, Torn,
    };
}

mod limits {
    use quorate::limits::{COMMAND, FOUNDERS};
}

mod rendezvous {
    use quorate::rendezvous::{Card, Reminder, RendezvousError};
}

mod prelude {
    use quorate::prelude::{
        ApplyContext, Change, Changes, ChangesError, Client, ClientError, ClientId, Committed,
        Cursor, Event, Form, Group, GroupEvent, GroupKey, GroupProfile, ItemError, Key, LeaveError,
        Map, Network, PeerId, Read, ReadError, RequestName, Sequence, SequenceError, Since,
        StateMachine, Table, Ticket, TicketError, TransferError, View, WriteError,
    };
}

mod sim {
    use quorate_sim::Canary;
}
