//! The examples `chat` and `kv` on three hosts: with `--lan`, with a ticket, and with a directory.

use std::{
    io::{PipeWriter, Write as _, pipe},
    os::unix::fs::symlink,
    path::Path,
};

use quorate_tests::{Up, skip};

use crate::lan::{Host, Lan};

/// An example that runs on a host.
struct Session {
    process: Up,
    keys: PipeWriter,
}

impl Session {
    /// Starts an example with a command line that needs no quoting.
    fn start(host: &Host, line: &str) -> Self {
        let (name, options) = line.split_once(' ').unwrap();
        let (input, keys) = pipe().unwrap();
        let program = host.world.path(name);
        let mut command = host.namespace.command(program.to_str().unwrap());
        command
            .args(options.split(' '))
            .current_dir(host.world.home())
            .env("XDG_RUNTIME_DIR", host.world.runtime())
            .stdin(input);
        let process = Up::spawn(command);
        Self { process, keys }
    }

    #[track_caller]
    fn sees(&self, text: &str) -> String {
        self.process.wait_line(|line| line.contains(text))
    }

    /// Types a line, and waits for a line that ends with `answer`.
    #[track_caller]
    fn ask(&self, line: &str, answer: &str) {
        let earlier = self.process.lines().len();
        writeln!(&self.keys, "{line}").unwrap();
        self.process
            .wait_line_after(earlier, |line| line.ends_with(answer));
    }

    fn ticket(&self) -> String {
        let line = self.sees("--ticket ");
        line.rsplit(' ').next().unwrap().to_owned()
    }

    /// Ends the input, and waits for the exit.
    fn quit(mut self) {
        drop(self.keys);
        assert!(self.process.wait_end().success());
    }
}

/// Returns a LAN whose hosts have the examples.
fn lan() -> Option<Lan> {
    let examples = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("all-examples");
    if !examples.exists() {
        skip("examples", "only `cargo test --workspace` builds them");
        return None;
    }
    let lan = Lan::new(1_500)?;
    for host in &lan.hosts {
        for name in ["chat", "map"] {
            symlink(&examples, host.world.path(name)).unwrap();
        }
    }
    Some(lan)
}

fn chat(host: &Host, name: &str, options: &str) -> Session {
    let session = Session::start(host, &format!("chat --name {name} {options}"));
    session.sees(&format!("{name} joined"));
    session
}

fn map(host: &Host, options: &str) -> Session {
    let session = Session::start(host, &format!("map {options}"));
    session.sees("ready:");
    session
}

#[test]
fn three_machines_of_a_lan_find_one_chat() {
    let Some(lan) = lan() else { return };
    let ada = chat(&lan.hosts[0], "ada", "--lan");
    ada.ask("hello", "ada: hello");
    let grace = chat(&lan.hosts[1], "grace", "--lan");
    grace.sees("ada: hello");
    let alan = chat(&lan.hosts[2], "alan", "--lan");
    alan.ask("me too", "alan: me too");
    ada.sees("alan: me too");
    grace.sees("alan: me too");
}

#[test]
fn a_chat_is_joined_by_ticket_and_keeps_its_messages() {
    let Some(lan) = lan() else { return };
    let first = "--lan --password sesame --data-dir data";
    let ada = chat(&lan.hosts[0], "ada", first);
    let second = format!("--ticket {} --data-dir data", ada.ticket());
    let grace = chat(&lan.hosts[1], "grace", &second);
    grace.ask("remember me", "grace: remember me");
    ada.sees("grace: remember me");
    grace.quit();
    ada.quit();

    let ada = chat(&lan.hosts[0], "ada", first);
    ada.sees("grace: remember me");
    let grace = chat(&lan.hosts[1], "grace", &second);
    grace.ask("back again", "grace: back again");
    ada.sees("grace: back again");
}

#[test]
fn a_map_is_shared_on_the_lan_by_those_with_its_password() {
    let Some(lan) = lan() else { return };
    let one = map(&lan.hosts[0], "--lan --password sesame");
    one.ask("put apple 7", "apple is 7, was not set");
    let two = map(&lan.hosts[1], "--lan --password sesame");
    two.ask("put apple 8", "apple is 8, was 7");
    one.ask("get apple", "apple is 8");
    let other = map(&lan.hosts[2], "--lan");
    other.ask("get apple", "apple is not set");
}

#[test]
fn a_map_is_joined_by_ticket_and_survives_the_kill_of_all_peers() {
    let Some(lan) = lan() else { return };
    let first = "--lan --password sesame --data-dir data";
    let one = map(&lan.hosts[0], first);
    let joining = format!("--ticket {} --data-dir data", one.ticket());
    let others = [1, 2].map(|host| map(&lan.hosts[host], &joining));
    others[0].ask("put apple 7", "apple is 7, was not set");
    others[1].ask("get apple", "apple is 7");
    drop((one, others));

    // No peer is ready before a majority runs.
    let all = lan.hosts.iter().zip([first, &joining, &joining]);
    let all = all.map(|(host, options)| Session::start(host, &format!("map {options}")));
    for session in &Vec::from_iter(all) {
        session.sees("ready:");
        session.ask("get apple", "apple is 7");
    }
}
