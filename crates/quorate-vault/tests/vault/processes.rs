//! What takes another process: a directory that somebody else has, and a disk that refuses a write.
//!
//! The other process is this program once more, with [`the_other_process`] as its only test.

use std::{
    env, fs,
    io::{self, BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use quorate_vault::{Checkpointer, CreateError, VaultError};

use crate::place::{Place, about, go_on, ids, load_all, make, parts};

/// What tells the other process what to do, and where.
const ROLE: &str = "QUORATE_VAULT_ROLE";
const PLACE: &str = "QUORATE_VAULT_PLACE";

/// What it says when the directory is its own.
const OPEN: &str = "the directory is open";

/// So many checkpoints that their list is longer than [`SMALL`], in blocks of either size.
const MANY: u64 = 24;

/// Runs a program whose files may have 8 blocks, of 512 or 1024 bytes: not all shells count alike.
/// What it writes beyond that is refused, as on a full disk.
#[cfg(unix)]
const SMALL: &str = "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\"";

/// Has `command` run this program as the other process.
fn become_other(mut command: Command, role: &str, place: &Path) -> Command {
    let test = "processes::the_other_process";
    command.args([test, "--exact", "--nocapture"]);
    command.env(ROLE, role).env(PLACE, place);
    command
}

fn this_program() -> std::path::PathBuf {
    env::current_exe().expect("it runs")
}

/// Killed with the test.
struct Holder(Child);

impl Holder {
    fn start(place: &Place) -> Self {
        let mut command = become_other(Command::new(this_program()), "hold", &place.path());
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        let said = BufReader::new(child.stdout.take().expect("it is piped"));
        let holder = Self(child);
        let mut lines = said.lines().map_while(Result::ok);
        assert!(lines.any(|line| line.ends_with(OPEN)), "it has ended");
        holder
    }

    fn kill(&mut self) {
        self.0.kill().expect("it runs");
        self.0.wait().expect("it ends");
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.kill();
    }
}

#[tokio::test]
async fn the_other_process() {
    let (Ok(role), Some(place)) = (env::var(ROLE), env::var_os(PLACE)) else {
        return;
    };
    let opened = Checkpointer::open_local(Path::new(&place)).await;
    let mut writer = opened.expect("it opens").0;
    if role == "hold" {
        println!("{OPEN}");
        // Until it is killed, or whoever started it has ended.
        io::stdin().read_line(&mut String::new()).unwrap_or(0);
        return;
    }
    let before = writer.list().to_vec();
    let refused = writer.create(about(MANY + 1), parts(&["new"]).into_iter(), go_on);
    let refused = refused.await;
    assert!(
        matches!(
            &refused,
            Err(CreateError::Vault(VaultError::Unwritten { .. }))
        ),
        "{refused:?}"
    );
    assert_eq!(writer.list(), before);
    let listed = writer.vault().list().await.expect("it lists");
    assert_eq!(listed.checkpoints, before);
    // A shorter list is taken, and then the same once more.
    writer.gc(&[]).await.expect("it collects");
    make(&mut writer, MANY + 1, &["new"]).await;
}

#[tokio::test]
async fn who_comes_second_is_refused_at_once_and_has_the_directory_when_the_first_is_killed() {
    let place = Place::local();
    make(&mut place.open().await, 1, &["a"]).await;
    let mut holder = Holder::start(&place);
    let left = place.file(&format!("chunk/{}#1", blake3::hash(b"b")));
    fs::write(&left, "half").expect("it writes");
    // The holder keeps the lock, so an opening that waited for it would never return.
    let refused = Checkpointer::open_local(&place.path()).await;
    let refused = refused.expect_err("it is in use");
    let pid = holder.0.id();
    assert!(
        matches!(&refused, VaultError::Locked { holder, .. } if *holder == Some(pid)),
        "{refused}"
    );
    assert!(left.exists());
    holder.kill();
    let opened = Checkpointer::open_local(&place.path()).await;
    let (writer, _) = opened.expect("nobody has it any more");
    assert_eq!(ids(writer.list()), [1]);
    assert!(!left.exists());
}

#[cfg(unix)]
#[tokio::test]
async fn a_list_that_the_disk_refuses_stays_as_it_was_until_there_is_room() {
    let place = Place::local();
    let mut writer = place.open().await;
    for index in 1..=MANY {
        make(&mut writer, index, &["a"]).await;
    }
    drop(writer);
    let mut shell = Command::new("sh");
    shell.args(["-c", SMALL]).arg(this_program());
    let ran = become_other(shell, "write", &place.path()).output();
    let ran = ran.expect("there is a shell");
    let said = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{said}");
    assert_eq!(ids(place.open().await.list()), [MANY - 1, MANY, MANY + 1]);
    assert!(load_all(&place.vault()).await.iter().all(|it| it.1.is_ok()));
}
