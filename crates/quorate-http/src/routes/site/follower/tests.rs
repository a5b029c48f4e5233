use std::{fs, io::Read as _, time::Duration};

use flate2::{Compression, bufread::GzEncoder};
use tempfile::TempDir;

use super::*;
use crate::base::limits::RETIRED_SITE_BYTES;

const VENDOR: &str = "assets/vendor-Dq3xK_9a.js";

type Build = Vec<(String, String)>;

/// Returns a build like Vite's, whose page loads a script, which loads a lazy chunk.
fn build(number: u8) -> Build {
    let (main, lazy) = (
        format!("index-B{number}xq_9Tz.js"),
        format!("lazy-C{number}pWm2Ra.js"),
    );
    let page = format!(r#"<script src="/{VENDOR}"></script><script src="/assets/{main}">"#);
    let padding = " ".repeat(5000);
    vec![
        ("index.html".to_owned(), page + &padding),
        (
            format!("assets/{main}"),
            format!("{padding}import(`./{lazy}`)"),
        ),
        (format!("assets/{lazy}"), format!("{padding}{number}")),
        (VENDOR.to_owned(), format!("{padding}library")),
    ]
}

/// A directory and its follower, under a clock of their own.
struct Rig {
    directory: TempDir,
    follower: Follower,
    now: Instant,
    time: SystemTime,
}

impl Rig {
    fn new(first: &Build) -> Self {
        let (directory, now) = (tempfile::tempdir().unwrap(), Instant::now());
        fs::create_dir(directory.path().join("assets")).unwrap();
        for (name, text) in first {
            fs::write(directory.path().join(name), text).unwrap();
        }
        Self {
            follower: Follower::new(directory.path().to_owned(), None, now),
            directory,
            now,
            time: SystemTime::now(),
        }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.directory.path().join(name)).unwrap();
    }

    /// Scans, and scans again after this time.
    fn wait(&mut self, seconds: u64) {
        self.follower.scan(self.now, self.time);
        self.now += Duration::from_secs(seconds);
        self.time += Duration::from_secs(seconds);
        self.follower.scan(self.now, self.time);
    }

    fn text(&self, name: &str) -> Option<&str> {
        let file = self.follower.served.files.get(name)?;
        Some(str::from_utf8(&file.plain.bytes).unwrap())
    }

    fn serves(&self, build: &Build) -> bool {
        build
            .iter()
            .all(|(name, text)| self.text(name) == Some(text))
    }

    fn problem(&self) -> String {
        let refusal = self.follower.served.refusal.as_ref();
        refusal.map(Refusal::to_string).unwrap_or_default()
    }
}

#[test]
#[ignore = "slow"]
fn a_visitor_gets_a_whole_build_in_any_order_of_a_stalling_copy() {
    let (old, new) = (build(1), build(2));
    for (order, empties_first) in (0..24).flat_map(|order| [(order, false), (order, true)]) {
        let (mut rig, mut files) = (Rig::new(&old), new.clone());
        if empties_first {
            old.iter().for_each(|(name, _)| rig.remove(name));
        }
        for (divisor, left) in [(1, 4), (4, 3), (12, 2), (24, 1)] {
            let (name, text) = files.remove(order / divisor % left);
            for (length, pause) in [(0, 20), (1234, 1), (4096, 20), (text.len(), 100)] {
                rig.write(&name, &text[..length]);
                rig.wait(pause);
                assert!(rig.serves(&old) || rig.serves(&new), "{order} {name}");
            }
        }
        assert!(rig.serves(&new), "{order}");
        assert_eq!(rig.problem(), "");
    }
}

#[test]
fn an_aborted_copy_is_a_problem_until_it_is_repeated() {
    let (old, new) = (build(1), build(2));
    let mut rig = Rig::new(&old);
    rig.write(VENDOR, " ");
    rig.wait(3600);
    assert!(rig.problem().contains("only the first 1 bytes"));
    for (name, text) in [&new[0], &new[1], &new[3]] {
        rig.write(name, text);
    }
    rig.wait(3600);
    assert!(rig.problem().contains("lacks \"assets/lazy-C2"));
    assert!(rig.serves(&old));
    rig.write(&new[2].0, &new[2].1);
    rig.wait(2);
    assert!(rig.serves(&new) && rig.problem().is_empty());
}

#[test]
fn a_build_that_only_looks_unfinished_is_served_later() {
    let mut rig = Rig::new(&vec![("index.html".to_owned(), "one two".to_owned())]);
    for page in ["one", "<script src='/of-the-program.js'>"] {
        rig.write("index.html", page);
        rig.wait(2);
        assert_ne!(rig.text("index.html"), Some(page));
        rig.wait(30);
        assert_eq!(rig.text("index.html"), Some(page));
    }
    let page = "<script src='/of-the-program.js'><script src='https://cdn.example/a.js'>";
    rig.write("index.html", page);
    rig.wait(2);
    assert_eq!((rig.text("index.html"), &*rig.problem()), (Some(page), ""));
}

#[test]
fn a_new_script_that_ends_unlike_the_served_ones_may_be_cut_off() {
    let ended = |number, ending: &str| {
        let files = build(number).into_iter();
        Build::from_iter(files.map(|(name, text)| (name, text + ending)))
    };
    let (old, new) = (ended(1, "\n"), ended(2, "\n"));
    let mut rig = Rig::new(&old);
    new.iter().for_each(|(name, text)| rig.write(name, text));
    let (name, text) = &new[2];
    rig.write(name, &text[..1234]);
    rig.wait(20);
    assert!(rig.serves(&old));
    rig.write(name, text);
    rig.wait(2);
    assert!(rig.serves(&new));

    // Another bundler only has to wait.
    let other = ended(3, ";");
    other.iter().for_each(|(name, text)| rig.write(name, text));
    rig.wait(30);
    assert!(rig.serves(&other));
}

#[test]
fn a_start_serves_what_there_is_and_reports_the_rest() {
    let whole = build(1);
    for (count, effect) in [(0, "get no page"), (2, "served, but incomplete")] {
        let mut rig = Rig::new(&whole[..count].to_vec());
        assert!(rig.problem().contains(effect), "{}", rig.problem());
        whole.iter().for_each(|(name, text)| rig.write(name, text));
        rig.wait(2);
        assert!(rig.serves(&whole) && rig.problem().is_empty());
    }
}

#[test]
fn a_directory_that_is_never_quiet_is_a_problem() {
    let mut rig = Rig::new(&build(1));
    for length in 0..70 {
        rig.write("status.json", " ".repeat(length));
        rig.wait(1);
    }
    assert!(rig.problem().contains("kept changing"));
    rig.wait(2);
    assert_eq!(rig.problem(), "");
}

#[test]
fn only_a_whole_file_that_has_long_been_unchanged_is_immutable() {
    let (cut, word) = ("assets/cut-B1xq_9Tz.js", "assets/theme-darkMode.css");
    let mut files = build(1);
    files.extend([(cut, 8192), (word, 1)].map(|(name, size)| (name.to_owned(), " ".repeat(size))));
    let mut rig = Rig::new(&files);
    let immutable =
        |rig: &Rig| [VENDOR, cut, word].map(|name| rig.follower.served.is_immutable(name));
    rig.wait(60);
    assert_eq!(immutable(&rig), [false; 3]);
    rig.wait(600);
    assert_eq!(immutable(&rig), [true, false, false]);

    // This peer has started during a copy, which has gone on without ever giving a build.
    let mut rig = Rig::new(&files);
    rig.remove("index.html");
    rig.wait(3600);
    assert_eq!(immutable(&rig), [false; 3]);
}

#[test]
fn the_assets_of_earlier_builds_stay_within_a_limit() {
    let mut rig = Rig::new(&build(1));
    rig.write("notes.txt", "private");
    let video = fs::File::create(rig.directory.path().join("assets/a.mp4")).unwrap();
    video.set_len(RETIRED_SITE_BYTES as u64 - 1).unwrap();
    rig.wait(2);
    rig.remove("notes.txt");
    rig.remove("assets/a.mp4");
    for number in 2..=3 {
        build(number - 1)
            .iter()
            .for_each(|(name, _)| rig.remove(name));
        build(number)
            .iter()
            .for_each(|(name, text)| rig.write(name, text));
        rig.wait(2);
    }
    assert!(rig.serves(&build(3)));
    assert!((1..=2).all(|number| rig.serves(&build(number)[1..].to_vec())));
    assert_eq!([rig.text("notes.txt"), rig.text("assets/a.mp4")], [None; 2]);
}

#[test]
fn a_stale_compressed_copy_is_not_used() {
    let mut rig = Rig::new(&build(1));
    let mut gzip = Vec::new();
    let mut encoder = GzEncoder::new(&b"one"[..], Compression::fast());
    encoder.read_to_end(&mut gzip).unwrap();
    for name in ["a.js", "b.js"] {
        rig.write(name, "one");
        rig.write(&format!("{name}.br"), "one");
    }
    rig.write("a.js.gz", gzip);
    let copies = |rig: &mut Rig| {
        rig.wait(2);
        let file = |name| rig.follower.served.files.get(name).unwrap();
        [
            &file("a.js").gzip,
            &file("a.js").brotli,
            &file("b.js").brotli,
        ]
        .map(Option::is_some)
    };
    assert_eq!(copies(&mut rig), [true; 3]);
    rig.write("a.js", "other");
    rig.write("a.js.br", "one");
    rig.write("b.js", "other");
    let path = rig.directory.path().join("b.js.br");
    let old = fs::File::options().write(true).open(path).unwrap();
    old.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(copies(&mut rig), [false; 3]);
}
