//! `txn`: runs a transaction that is given as JSON.
//!
//! The input is sent as it is, so the lines and columns in the peer's errors are the user's.

use std::{
    io::{IsTerminal as _, stdin},
    path::PathBuf,
};

use clap::Args;
use hyper::{
    Method,
    header::{CONTENT_TYPE, HeaderValue},
};
use quorate_api::{
    entry, escape,
    limits::TXN_BODY,
    wire::{ResultBody, TxnResultBody},
};
use quorate_client::unstable::{answer::foreign, call::ApiRequest};

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{Target, input, kv::short, map::OnlyKv, screen};

/// Options of `quorate txn`.
#[derive(Debug, Args)]
#[command(
    after_help = r#"If all conditions in "if" hold, the operations in "then" run.
Otherwise those in "else" run, and the exit code is 6.
Keys and values are text; use "key_base64" and "value_base64" for other bytes.

Conditions:                               Operations:
  {"key":K,"value":V}                       {"op":"put","key":K,"value":V}
  {"key":K,"exists":false}                  {"op":"put","key":K,"value":V,"ttl":"30s"}
  {"key":K,"modified":REVISION}             {"op":"put","key":K,"value":V,"lease":ID}
  {"lock":NAME,"token":TOKEN}               {"op":"get","key":K}
  {"election":NAME,"token":TOKEN}           {"op":"delete","key":K}
  "not":true negates a condition            {"op":"delete","prefix":P}

Examples:
  quorate txn order.json
  quorate txn <<'END'
  {"if":   [{"key":"stock","value":"3"}],
   "then": [{"op":"put","key":"stock","value":"2"}, {"op":"put","key":"orders/1","value":"ada"}],
   "else": [{"op":"get","key":"stock"}]}
  END
"#
)]
pub(crate) struct TxnArgs {
    /// A file with the transaction, or - for stdin.
    ///
    /// [default: stdin]
    path: Option<PathBuf>,
    /// The same as PATH.
    #[arg(long, value_name = "FILE", conflicts_with = "path")]
    file: Option<PathBuf>,
    #[command(flatten)]
    map: OnlyKv,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a transaction and prints its results.
pub(crate) fn txn(args: TxnArgs) -> Outcome {
    run(async {
        let hint = "use `quorate cas --map` for one key, or POST /v1/collections/transaction";
        args.map.check("txn", hint)?;
        let mut call = ApiRequest::new(Method::POST, "/v1/txn", args.target.timeout_ms);
        call.body = args.read()?.into();
        let json = HeaderValue::from_static("application/json");
        call.headers.insert(CONTENT_TYPE, json);
        let answer = args.target.write(call).await?;
        let done: TxnResultBody = answer.json()?;
        let text = match args.output.format() {
            Format::Json | Format::Jsonl => output::line(&done),
            Format::Table => {
                let lines = done.results.into_iter().map(describe);
                let lines: Result<String, String> = lines.collect();
                let branch = if done.succeeded { "then" } else { "else" };
                let cursor = short(done.cursor.as_deref(), args.output.full_ids);
                lines.map_err(|why| foreign(&why))?
                    + &format!("\"{branch}\" applied, at cursor {cursor}\n")
            }
        };
        print(&text)?;
        match done.succeeded {
            true => Ok(()),
            false => Err(Failure::new(
                Code::Damaged,
                "a condition does not hold, so \"else\" was applied in place of \"then\"",
                "read the current values, such as with a get in \"else\", and try again",
            )),
        }
    })
}

impl TxnArgs {
    fn read(&self) -> Result<Vec<u8>, Failure> {
        let path = self.path.as_ref().or(self.file.as_ref());
        let bytes = match path.filter(|path| path.as_os_str() != "-") {
            Some(path) => input::file(path, TXN_BODY)?,
            None => {
                if stdin().is_terminal() {
                    output::say("type the transaction as JSON, then press Ctrl-D");
                }
                input::read(stdin().lock(), "stdin", TXN_BODY)?
            }
        };
        if bytes.len() > TXN_BODY {
            return Err(Failure::new(
                Code::Failed,
                format!("the transaction is larger than the limit of {TXN_BODY} bytes of JSON"),
                "split it into several transactions",
            ));
        }
        Ok(quorate_api::encoding::without_bom(bytes))
    }
}

/// Describes the result of one operation in one line.
fn describe(result: ResultBody) -> Result<String, String> {
    if let Some(deleted) = result.deleted {
        return Ok(format!("{} removed\n", screen::key_count(deleted)));
    }
    let key = entry::key_from(result.key, result.key_base64)?;
    let value = match result.value_base64 {
        Some(value) => Some(entry::decode("value_base64", &value)?),
        None => result.value.map(String::into_bytes),
    };
    let what = match (result.op.as_str(), value, result.existed) {
        ("get", Some(value), _) => return Ok(screen::assignment(&key, &value)),
        ("get", None, _) => "does not exist",
        ("delete", _, Some(true)) => "removed",
        ("delete", _, _) => "did not exist",
        _ => "written",
    };
    Ok(format!("{} {what}\n", escape::word(&key)))
}
