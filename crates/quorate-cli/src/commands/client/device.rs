//! `device`: lists and retires the devices whose outboxes the group remembers.

use clap::{Args, Subcommand};
use hyper::Method;
use quorate_api::{
    text::size,
    wire::{DevicesBody, RetiredBody},
};
use quorate_client::unstable::call::{ApiRequest, parameter};

use super::{Consistency, Target};
use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

/// Options of `quorate device`.
#[derive(Debug, Args)]
#[command(after_help = "\
The group keeps a record of each device that has written through an outbox. Retiring a device frees
most of that space. Its writes are then refused for ever, and its outbox stops until the application
restarts it as a new device.

Examples:
  quorate device list
  quorate device retire --before 120000
")]
pub(crate) struct DeviceArgs {
    #[command(subcommand)]
    command: DeviceCommand,
}

#[derive(Debug, Subcommand)]
enum DeviceCommand {
    /// List the devices, with the log index of each one's last write.
    List {
        #[command(flatten)]
        consistency: Consistency,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Retire one device, or all that have been idle since a position in the log.
    Retire {
        /// The device's id, from `quorate device list`.
        #[arg(required_unless_present = "before", conflicts_with = "before")]
        device: Option<String>,
        /// Retire the devices whose last write is before this cursor or log index, or is unknown.
        #[arg(long, value_name = "CURSOR")]
        before: Option<String>,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
}

/// Runs a subcommand of `device`.
pub(crate) fn device(args: DeviceArgs) -> Outcome {
    run(async {
        let text = match args.command {
            DeviceCommand::List {
                consistency,
                target,
                output,
            } => describe(&list(&consistency, &target).await?, output.format()),
            DeviceCommand::Retire {
                device,
                before,
                target,
                output,
            } => {
                let name = device.as_ref().map_or("before", |_| "device");
                let selection = parameter(name, device.or(before).unwrap_or_default().trim());
                let done = retire(&selection, &target).await?;
                match output.format() {
                    Format::Table => format!("devices retired: {}\n", done.retired),
                    Format::Json | Format::Jsonl => output::line(&done),
                }
            }
        };
        print(&text).map(drop)
    })
}

async fn list(consistency: &Consistency, target: &Target) -> Result<DevicesBody, Failure> {
    let peer = target.peer().await?;
    let (mut devices, mut start) = (Vec::new(), String::new());
    loop {
        let (consistency, first) = (consistency.parameter(), parameter("start", &start));
        let path = format!("/v1/devices?{consistency}{first}");
        let call = ApiRequest::new(Method::GET, &path, target.timeout_ms);
        let mut page: DevicesBody = peer.ask(call).await?.json()?;
        devices.append(&mut page.devices);
        match page.next.take() {
            Some(next) => start = next,
            None => return Ok(DevicesBody { devices, ..page }),
        }
    }
}

async fn retire(selection: &str, target: &Target) -> Result<RetiredBody, Failure> {
    let peer = target.peer().await?;
    let (mut retired, mut start) = (0, String::new());
    loop {
        let path = format!("/v1/devices?{selection}{}", parameter("start", &start));
        let call = ApiRequest::new(Method::DELETE, &path, target.timeout_ms);
        let mut page: RetiredBody = peer.ask(call).await?.json()?;
        retired += page.retired;
        match page.next.take() {
            Some(next) => start = next,
            None => return Ok(RetiredBody { retired, ..page }),
        }
    }
}

fn describe(all: &DevicesBody, format: Format) -> String {
    match format {
        Format::Json => output::line(all),
        Format::Jsonl => all.devices.iter().map(output::line).collect(),
        Format::Table => {
            let header = ["DEVICE", "WRITES", "RECEIPTS", "LAST WRITE"];
            let mut rows = vec![header.map(str::to_owned).to_vec()];
            rows.extend(all.devices.iter().map(|it| {
                let last = it
                    .last_write
                    .map_or("unknown".to_owned(), |it| it.to_string());
                let (writes, receipts) = (it.writes.to_string(), it.receipts.to_string());
                vec![it.device.clone(), writes, receipts, last]
            }));
            let (active, retired, bytes) = (all.active, all.retired, size(all.bytes));
            let table = output::columns(&rows);
            format!("{table}{active} active and {retired} retired, {bytes} in all\n")
        }
    }
}
