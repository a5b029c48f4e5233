//! The commands that talk to a running peer over HTTP.
//!
//! A command talks to a peer that `--http` or `--connect` names, or else to a peer that runs on
//! this machine. If there are several, `quorate-client` chooses one and fails over to the others.

mod access;
mod bench;
mod cas;
mod checkpoint;
mod collection;
mod collections;
mod connect;
mod counter;
mod device;
mod export;
mod failed_jobs;
pub(crate) mod find;
mod import;
mod input;
mod job;
mod json;
mod kv;
mod lease;
mod leave;
mod lines;
mod list;
mod lock;
mod map;
mod member;
mod member_list;
mod procedure;
mod proxy;
mod queue;
mod screen;
mod status;
mod tally;
mod target;
mod txn;
mod ui;
mod watch;

use std::time::Duration;

use clap::Args;
use quorate::Position;
use quorate_api::limits::{LONGEST_TIMEOUT, TIMEOUT};
use quorate_client::unstable::call;

use crate::base::words::parse;

pub(crate) use access::{
    AccessArgs, SecretArgs, access,
    invite::{InviteArgs, invite},
    secret,
    token::{TokenArgs, token},
};
pub(crate) use bench::{BenchArgs, bench};
pub(crate) use cas::{CasArgs, cas};
pub(crate) use checkpoint::{CreateCheckpointArgs, create_checkpoint};
pub(crate) use collections::{CollectionsArgs, collections};
pub(crate) use counter::{CounterArgs, counter};
pub(crate) use device::{DeviceArgs, device};
pub(crate) use export::{ExportArgs, export};
pub(crate) use failed_jobs::{JobArgs, job};
pub(crate) use import::{ImportArgs, import};
pub(crate) use kv::{DeleteArgs, GetArgs, PutArgs, delete, get, put};
pub(crate) use lease::{LeaseArgs, lease};
pub(crate) use leave::{LeaveArgs, leave};
pub(crate) use list::{ListArgs, list};
pub(crate) use lock::{ElectArgs, LockArgs, elect, lock};
pub(crate) use member::{MemberArgs, member};
pub(crate) use member_list::{MembersArgs, members};
pub(crate) use procedure::{ProcedureArgs, procedure};
pub(crate) use proxy::{ProxyArgs, proxy};
pub(crate) use queue::{QueueArgs, queue};
pub(crate) use status::{StatusArgs, status};
use target::Target;
pub(crate) use txn::{TxnArgs, txn};
pub(crate) use ui::{UiArgs, ui};
pub(crate) use watch::{WatchArgs, watch};

/// How fresh a read must be.
#[derive(Debug, Args)]
pub(crate) struct Consistency {
    /// The read consistency: linearizable, local, `last_known` or `at_least:CURSOR`.
    #[arg(long, value_name = "LEVEL", default_value = "linearizable")]
    consistency: String,
}

impl Consistency {
    /// Returns the query parameter, with its leading `&`.
    fn parameter(&self) -> String {
        let how = match self.consistency.trim().strip_prefix("at_least:") {
            Some(text) => format!("at_least:{}", cursor(text)),
            None => self.consistency.trim().to_owned(),
        };
        call::parameter("consistency", how)
    }
}

/// Rewrites a typed cursor in a form that a peer takes. The peer explains an invalid one.
fn cursor(text: &str) -> String {
    match parse::cursor(text) {
        Ok((Some(genesis), cursor)) => Position::new(genesis, cursor).to_string(),
        Ok((None, cursor)) => format!("({}, {})", cursor.term.0, cursor.index.0),
        Err(_) => text.to_owned(),
    }
}

fn milliseconds(text: &str) -> Result<Duration, String> {
    let most = LONGEST_TIMEOUT.as_millis();
    match parse::duration_in(text, "ms") {
        Ok(time) if (1..=most).contains(&time.as_millis()) => Ok(time),
        _ => Err(format!(
            "expected a number of milliseconds from 1 to {most}, such as {} or 5s",
            TIMEOUT.as_millis()
        )),
    }
}
