//! The `quorate` command.
//!
//! Data goes to stdout, and everything else to stderr. Every error gives a next step. The exit code
//! is 0 for success, 1 for a general failure, 2 for a usage error, 3 for not found, 4 for no
//! quorum, 5 for a timeout, 6 for damaged or mismatching data, and 7 for a resource that is locked.
//! `demo` and `simulate` use only 0, 1 and 2.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The only crate that prints; to stderr with `output::say`.

mod base;
mod commands;
mod platform;

use std::{env, process::ExitCode, time::Instant};

use clap::{CommandFactory as _, Parser, Subcommand};
use quorate_server::unstable::{Replayer, UpArgs, peer, quorate_up, recover, restore};

use base::{outcome, output, process};
use commands::{backup, checkpoint, client, completions, demo, history, log, mesh, ticket};

/// Run and use a replicated key-value store: Raft groups of peers, connected over QUIC.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, arg_required_else_help = true, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Start a group of three by running this in three terminals:
  quorate up
Then, in a fourth terminal:
  quorate put hello world
  quorate get hello
  quorate status
";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a peer of a key-value group.
    Up(Box<UpArgs>),
    /// Write a value.
    Put(client::PutArgs),
    /// Read a value.
    Get(client::GetArgs),
    /// Delete a key, or all keys with a prefix.
    Delete(client::DeleteArgs),
    /// Compare and swap: write a value only if the key has the expected value.
    Cas(client::CasArgs),
    /// Run a transaction: compare, then write several keys atomically.
    Txn(client::TxnArgs),
    /// List keys in order.
    List(client::ListArgs),
    /// Print keys and values, or all collections, as JSON lines from one cursor.
    Export(client::ExportArgs),
    /// Import keys and values, or all collections, from JSON lines.
    Import(client::ImportArgs),
    /// Stream changes as they are applied.
    Watch(client::WatchArgs),
    /// List the group's collections, with their kinds and sizes.
    Collections(client::CollectionsArgs),
    /// Add to a counter, or read it.
    Counter(client::CounterArgs),
    /// Push jobs to a work queue, or run them.
    Queue(client::QueueArgs),
    /// Call a procedure that the group's program offers, and print its result.
    Procedure(client::ProcedureArgs),
    /// List, retry or discard the failed jobs of the group's program.
    Job(client::JobArgs),
    /// List or retire the devices that write through an outbox.
    Device(client::DeviceArgs),
    /// Grant, renew, revoke and list leases.
    Lease(client::LeaseArgs),
    /// Run a command while holding a lock.
    Lock(client::LockArgs),
    /// Campaign in a leader election, or observe its leader.
    Elect(client::ElectArgs),
    /// Show a peer's status and, if its group is unavailable, the cause.
    Status(client::StatusArgs),
    /// Print or open the address of a peer's dashboard.
    Ui(client::UiArgs),
    /// Serve a remote group's HTTP API and dashboard on this machine.
    Proxy(client::ProxyArgs),
    /// Measure the throughput and latency of a running group.
    Bench(client::BenchArgs),
    /// List the group's voters and learners.
    Members(client::MembersArgs),
    /// Manage the group's members.
    Member(client::MemberArgs),
    /// Remove a peer from its group and stop the peer.
    Leave(client::LeaveArgs),
    /// Create, list and revoke the tokens of clients.
    Token(client::TokenArgs),
    /// Close admission, or show which peers are admitted.
    Access(client::AccessArgs),
    /// Print an invitation for a new member, or withdraw one.
    Invite(client::InviteArgs),
    /// Rotate the members' secret.
    Secret(client::SecretArgs),
    /// List the network's peers, with their tags, groups, streams and functions.
    Peers(mesh::peers::PeersArgs),
    /// Publish a message, or the lines of stdin, to a stream.
    Pub(mesh::publish::PubArgs),
    /// Print the messages of a stream.
    Sub(mesh::subscribe::SubArgs),
    /// Offer a command as a function: the request is its stdin, and its stdout is the reply.
    Serve(mesh::serve::ServeArgs),
    /// Call a function and print its reply.
    Call(mesh::call::CallArgs),
    /// Print the ticket of a peer on this machine.
    Ticket(ticket::TicketArgs),
    /// Inspect or verify the write-ahead log in a data directory.
    Log(log::LogArgs),
    /// Create, list, verify and manage checkpoints.
    Checkpoint(checkpoint::CheckpointArgs),
    /// Continue a group from one stopped survivor, after a majority of voters was lost.
    Recover(recover::RecoverArgs),
    /// Make a stopped peer give up its history, so that it joins the group's other one.
    StepAside(recover::StepAsideArgs),
    /// Inspect, verify and prune a backup.
    Backup(backup::BackupArgs),
    /// Print the changes in a backup as JSON lines.
    History(history::HistoryArgs),
    /// Create a data directory from a backup, at its latest state or an earlier one.
    Restore(restore::RestoreArgs),
    /// Run a local demo: five peers replicate, and a sixth catches up from all of them.
    Demo(demo::DemoArgs),
    /// Run clusters in a deterministic simulator that injects faults and checks invariants.
    #[cfg(feature = "simulate")]
    Simulate(commands::simulate::SimulateArgs),
    /// Print a shell completion script.
    Completions(completions::CompletionsArgs),
}

fn main() -> ExitCode {
    platform::resources::with_large_stack(run)
}

fn up() -> ExitCode {
    quorate_up(platform::process::reap_orphans).run()
}

fn run() -> ExitCode {
    let started = Instant::now();
    output::log::use_stderr();
    if let Some(outcome) = process::supervisor::run_if_internal() {
        return outcome.report();
    }
    // The server parses its own options, which may also come from variables and a file.
    if env::args_os().nth(1).is_some_and(|verb| verb == "up") {
        return up();
    }
    process::init::start(platform::process::reap_orphans);
    if platform::HAS_WARNINGS {
        output::log::subscribe();
    }
    let command = match outcome::parse_arguments::<Cli>() {
        Ok(cli) => cli.command,
        Err(failure) => return outcome::Outcome::from(failure).report(),
    };
    let outcome = match command {
        Command::Up(_) => return up(),
        Command::Put(args) => client::put(args),
        Command::Get(args) => client::get(args),
        Command::Delete(args) => client::delete(args),
        Command::Cas(args) => client::cas(args),
        Command::Txn(args) => client::txn(args),
        Command::List(args) => client::list(args),
        Command::Export(args) => client::export(args),
        Command::Import(args) => client::import(args),
        Command::Watch(args) => client::watch(args),
        Command::Collections(args) => client::collections(args),
        Command::Procedure(args) => client::procedure(args),
        Command::Job(args) => client::job(args),
        Command::Counter(args) => client::counter(args),
        Command::Queue(args) => client::queue(args),
        Command::Device(args) => client::device(args),
        Command::Lease(args) => client::lease(args),
        Command::Lock(args) => client::lock(args),
        Command::Elect(args) => client::elect(args),
        Command::Status(args) => client::status(args),
        Command::Ui(args) => client::ui(args),
        Command::Proxy(args) => client::proxy(args),
        Command::Bench(args) => client::bench(args),
        Command::Members(args) => client::members(args),
        Command::Member(args) => client::member(args),
        Command::Leave(args) => client::leave(args),
        Command::Token(args) => client::token(args),
        Command::Access(args) => client::access(args),
        Command::Invite(args) => client::invite(args),
        Command::Secret(args) => client::secret(args),
        Command::Peers(args) => mesh::peers::run(args),
        Command::Pub(args) => mesh::publish::run(args),
        Command::Sub(args) => mesh::subscribe::run(args),
        Command::Serve(args) => mesh::serve::run(args),
        Command::Call(args) => mesh::call::run(args),
        Command::Ticket(args) => ticket::run(&args),
        Command::Log(args) => log::run(&args),
        Command::Checkpoint(args) => checkpoint::run(args),
        Command::Recover(args) => recover::recover(&args, Replayer::default()),
        Command::StepAside(args) => recover::step_aside(&args),
        Command::Backup(args) => backup::run(args),
        Command::History(args) => history::run(args),
        Command::Restore(args) => restore::run(&args, Replayer::default()),
        Command::Demo(args) => demo::run(args, started),
        #[cfg(feature = "simulate")]
        Command::Simulate(args) => commands::simulate::run(&args),
        Command::Completions(args) => completions::run(&args, Cli::command()),
    };
    outcome.report()
}
