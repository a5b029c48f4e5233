//! The discovery of `quorate up`: remembered options, tickets, and the choice between joining and
//! bootstrapping.

mod join_policy;
mod monitor;

use quorate::{NetworkBuilder, with_causes};

use super::UpArgs;

pub(super) use join_policy::JoinPolicy;
pub(super) use monitor::monitor;

/// Applies --listen and the discovery options.
pub(super) fn apply(args: &UpArgs, mut builder: NetworkBuilder) -> NetworkBuilder {
    if !args.reset_discovery {
        builder = builder.restore_options();
    }
    for ticket in &args.peer {
        builder = join_policy::note(builder.ticket(ticket), ticket, &args.group);
    }
    if let Some(address) = args.listen {
        builder = builder.listen(address);
    }
    args.discovery.apply(builder)
}

/// Describes a failure to bind the endpoint.
pub(super) fn cannot_listen(args: &UpArgs, error: &(dyn std::error::Error + 'static)) -> String {
    let cause = with_causes(error);
    match args.listen {
        Some(address) => format!("cannot listen for peers on {address}: {cause}"),
        None if args.memory => format!("cannot listen for peers: {cause}"),
        None => format!(
            "cannot listen for peers: {cause} (the data directory remembers the last --listen)"
        ),
    }
}
