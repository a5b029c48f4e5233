//! All examples in one executable, which runs the one whose name it was started under. Separate
//! executables would each compile the library's generic code again, and take 100 MB.

#![forbid(unsafe_code)]
#![expect(
    clippy::module_inception,
    reason = "the example `bank` has a module `bank`"
)]

// The manifest says why it names this crate.
use argon2 as _;

#[path = "../../../examples/admission/src/main.rs"]
mod admission;
#[path = "../../../examples/bank/src/main.rs"]
mod bank;
#[path = "../../../examples/booking/src/main.rs"]
mod booking;
#[path = "../../../examples/chat/src/main.rs"]
mod chat;
#[path = "../../../examples/checkout/src/main.rs"]
mod checkout;
#[path = "../../../examples/counter-mounted/src/main.rs"]
mod counter_mounted;
#[path = "../../../examples/thumbnails/src/main.rs"]
mod example_thumbnails;
#[path = "../../../examples/job-queue/src/main.rs"]
mod job_queue;
#[path = "../../../examples/kv/src/bin/machine/main.rs"]
mod machine;
#[path = "../../../examples/kv/src/bin/map.rs"]
mod map;
#[path = "../../../examples/pipeline/src/main.rs"]
mod pipeline;
#[path = "../../../examples/search-index/src/main.rs"]
mod search_index;
#[path = "../../../examples/shopping-list/src/main.rs"]
mod shopping_list;
#[path = "../../../examples/web-chat/src/main.rs"]
mod web_chat;

use std::process::{ExitCode, Termination as _};

fn main() -> ExitCode {
    let path = std::env::args().next().unwrap_or_default();
    match path.rsplit('/').next().unwrap_or_default() {
        "admission" => admission::main().report(),
        "bank" => bank::main().report(),
        "booking" => booking::main().report(),
        "chat" => chat::main().report(),
        "checkout" => checkout::main().report(),
        "counter-mounted" => counter_mounted::main().report(),
        "example-thumbnails" => example_thumbnails::main().report(),
        "job-queue" => job_queue::main().report(),
        "machine" => machine::main().report(),
        "map" => map::main().report(),
        "pipeline" => pipeline::main().report(),
        "search-index" => search_index::main().report(),
        "shopping-list" => shopping_list::main().report(),
        "web-chat" => web_chat::main().report(),
        name => Err::<(), _>(format!("no example is called {name}")).report(),
    }
}
