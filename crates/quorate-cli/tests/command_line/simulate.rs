//! `quorate simulate`.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::{Command, Output},
};

use serde_json::{Value, json};

/// Runs the simulator in `directory`.
fn in_directory(directory: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .arg("simulate")
        .args(arguments)
        .current_dir(directory)
        .output()
        .unwrap()
}

/// Checks that the simulator refuses the arguments, with every text of `says` in its error.
fn refused(directory: &Path, arguments: &[&str], says: &[&str]) {
    let output = in_directory(directory, arguments);
    let told = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {told}");
    assert!(output.stdout.is_empty(), "{arguments:?} prints a result");
    for word in says {
        assert!(told.contains(word), "{word:?} in {arguments:?}: {told}");
    }
}

fn simulate(arguments: &[&str]) -> Value {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .arg("simulate")
        .arg("--json")
        .args(arguments)
        .output()
        .unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{err}");
    assert_eq!(out.lines().count(), 1, "{out}");
    serde_json::from_str(&out).unwrap()
}

#[test]
fn a_seed_gives_the_same_trace_in_two_processes() {
    let run = || simulate(&["--nodes", "3", "--seed", "4", "--seconds", "5"]);
    let (one, two) = (run(), run());
    assert_eq!(one["trace_hash"], two["trace_hash"]);
    assert_eq!(one["events"], two["events"]);
    assert_eq!(one["seeds"], 1);
    assert_eq!(one["violations"], 0);
    assert!(one["simulated_hours"].as_f64().unwrap() >= 5.0 / 3_600.0);
    assert!(one["speed"].as_f64().unwrap() > 0.0);
}

#[test]
#[ignore = "slow"]
fn the_result_of_a_seed_range_does_not_depend_on_the_threads() {
    let run = || simulate(&["--nodes", "3", "--seeds", "10..16", "--seconds", "3"]);
    let (one, two) = (run(), run());
    assert_eq!(one["trace_hash"], two["trace_hash"]);
    assert_eq!(one["seeds"], 6);
    let other = simulate(&["--nodes", "3", "--seeds", "11..17", "--seconds", "3"]);
    assert_ne!(one["trace_hash"], other["trace_hash"]);
}

#[test]
fn a_planted_bug_is_found_and_the_batch_ends_with_it() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["simulate", "--json", "--bug", "quorum-off-by-one"])
        .args(["--seeds", "0..200", "--seconds", "20"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(summary["violations"], 1);
    assert!(summary["seeds"].as_u64().unwrap() < 200);
    let told = String::from_utf8(output.stderr).unwrap();
    assert!(told.contains("committed-on-a-quorum"), "{told}");
    assert!(told.contains("--bug quorum-off-by-one"), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_bug_without_seeds_uses_the_short_seeds_of_its_family() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["simulate", "--json", "--bug", "cockroach-87581"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(summary["violations"], 1);
    assert!(summary["seeds"].as_u64().unwrap() < 2_000);
    let told = String::from_utf8(output.stderr).unwrap();
    assert!(told.contains("--bug cockroach-87581"), "{told}");
    assert!(told.contains("--seconds 20"), "{told}");
}

#[test]
fn an_unknown_bug_is_a_usage_error_that_lists_the_known_bugs() {
    let alone: &[&str] = &["simulate", "--bug", "no-such-bug"];
    for seeds in [&[], &["--seed", "1"][..]] {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(alone)
            .args(seeds)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(2));
        let told = String::from_utf8(output.stderr).unwrap();
        let names = quorate_sim::Canary::ALL.map(quorate_sim::Canary::name);
        for name in names {
            assert!(told.lines().any(|line| line == name), "{name} in {told}");
        }
    }
}

#[test]
fn a_scenario_for_another_state_machine_is_refused() {
    let kept = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../examples/bank/kept/money-is-kept.json"
    );
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["simulate", "--scenario", kept])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    let told = String::from_utf8(output.stderr).unwrap();
    assert!(told.contains("\"example.tested-bank\""), "{told}");
    assert!(told.contains("`Simulation::replay`"), "{told}");
}

#[test]
fn a_shrunk_scenario_is_saved_and_never_overwritten() {
    let home = tempfile::tempdir().unwrap();
    let shrink: &[&str] = &[
        "--json",
        "--shrink",
        "--bug",
        "quorum-off-by-one",
        "--nodes",
        "3",
        "--seed",
        "0",
        "--seconds",
        "3",
    ];
    let output = in_directory(home.path(), shrink);
    assert_eq!(output.status.code(), Some(1));
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    let name = summary["shrunk"]["file"].as_str().unwrap();
    assert_eq!(name, "seed-0-committed-on-a-quorum.json");
    let told = String::from_utf8(output.stderr).unwrap();
    assert!(told.contains(&format!("--scenario {name}")), "{told}");

    let file = home.path().join(name);
    let written = fs::read(&file).unwrap();
    let again = in_directory(home.path(), &["--json", "--scenario", name]);
    assert_eq!(again.status.code(), Some(1), "it does not fail any more");
    let again: Value = serde_json::from_slice(&again.stdout).unwrap();
    let invariant = &again["details"][0]["invariant"];
    assert_eq!(invariant, &summary["shrunk"]["invariant"]);

    let keeps = || {
        // The violation is still reported.
        let output = in_directory(home.path(), shrink);
        assert_eq!(output.status.code(), Some(1));
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(
            (&summary["violations"], summary.get("shrunk")),
            (&1.into(), None)
        );
        let told = String::from_utf8(output.stderr).unwrap();
        assert!(
            told.contains(name) && told.contains("another directory"),
            "{told}"
        );
    };
    keeps();
    assert_eq!(fs::read(&file).unwrap(), written);
    // A directory at that path is not replaced either.
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    keeps();
}

/// Checks an operation's completion against its invocation.
fn check_end(begun: &Value, ended: &Value) {
    for same in ["f", "key"] {
        assert_eq!(begun[same], ended[same], "{ended}");
    }
    assert!(begun["time"].as_u64() <= ended["time"].as_u64(), "{ended}");
    if begun["f"] != "read" {
        assert_eq!(begun["value"], ended["value"], "{ended}");
    }
}

#[test]
fn every_completion_in_a_history_has_an_invocation() {
    let home = tempfile::tempdir().unwrap();
    let run = [
        "--history",
        "h.jsonl",
        "--nodes",
        "3",
        "--seed",
        "4",
        "--seconds",
        "10",
    ];
    let output = in_directory(home.path(), &run);
    assert!(output.status.success(), "{output:?}");
    let text = fs::read_to_string(home.path().join("h.jsonl")).unwrap();
    let events: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let mut open: BTreeMap<u64, &Value> = BTreeMap::new();
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let mut time = 0;
    for (place, event) in events.iter().enumerate() {
        assert_eq!(event["index"], place);
        let at = event["time"].as_u64().unwrap();
        assert!(at >= time, "{event}");
        time = at;
        assert!(event["key"].is_string(), "{event}");
        let value = &event["value"];
        let one = |value: &Value| value.is_null() || value.is_string();
        match event["f"].as_str().unwrap() {
            "cas" => {
                let pair = value.as_array().unwrap();
                assert!(pair.len() == 2 && pair.iter().all(one), "{event}");
            }
            "read" | "write" => assert!(one(value), "{event}"),
            other => panic!("{other} is no function"),
        }
        let kind = event["type"].as_str().unwrap();
        let process = event["process"].as_u64().unwrap();
        *seen.entry(kind.to_owned()).or_default() += 1;
        match kind {
            "invoke" => assert!(open.insert(process, event).is_none(), "{event} at once"),
            "ok" | "fail" | "info" => check_end(open.remove(&process).unwrap(), event),
            other => panic!("{other} is no type"),
        }
    }
    assert!(seen["invoke"] > 20 && seen["ok"] > 10, "{seen:?}");
    // The time is in nanoseconds, and covers ten simulated seconds plus recovery.
    assert!((5_000_000_000..600_000_000_000).contains(&time), "{time}");
}

#[cfg(target_os = "linux")]
#[test]
fn an_endless_input_and_a_full_output_device_are_errors() {
    let home = tempfile::tempdir().unwrap();
    refused(home.path(), &["--scenario", "/dev/zero"], &["64 MiB"]);
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["simulate", "--seed", "1", "--seconds", "1"])
        .stdout(fs::File::create("/dev/full").unwrap())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

#[test]
fn a_history_cannot_cover_several_seeds() {
    let home = tempfile::tempdir().unwrap();
    let many = ["--history", "h.jsonl", "--seeds", "0..2"];
    refused(home.path(), &many, &["--history", "--seeds"]);
    assert!(!home.path().join("h.jsonl").exists());
}

#[test]
fn a_scenario_that_cannot_be_run_is_refused_with_the_reason() {
    let home = tempfile::tempdir().unwrap();
    let kept = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../quorate-sim/regressions/quorum-of-two.json"
    );
    let kept: Value = serde_json::from_str(&fs::read_to_string(kept).unwrap()).unwrap();
    let file = |name: &str, text: String| fs::write(home.path().join(name), text).unwrap();
    let refused = |name: &str, says: &[&str]| {
        refused(
            home.path(),
            &["--scenario", name],
            &[&[name], says].concat(),
        );
    };
    refused("missing.json", &["cannot be read", "--shrink"]);
    file("torn.json", kept.to_string()[..200].to_owned());
    refused("torn.json", &["column", "--shrink"]);

    let mut newer = kept.clone();
    newer["format"] = json!(99);
    file("newer.json", newer.to_string());
    refused("newer.json", &["format 99", "newer quorate"]);

    let mut misspelled = kept.clone();
    misspelled["scenario"]["faultz"] = json!([]);
    file("misspelled.json", misspelled.to_string());
    refused("misspelled.json", &["faultz"]);

    let mut joiners = kept;
    for peer in joiners["scenario"]["peers"].as_array_mut().unwrap() {
        peer["form"] = json!("join");
    }
    file("nobody.json", joiners.to_string());
    refused("nobody.json", &["no quorum can survive", "none bootstraps"]);
}

#[test]
fn only_the_selected_faults_are_injected() {
    let home = tempfile::tempdir().unwrap();
    refused(
        home.path(),
        &["--seed", "1", "--faults", "crash,crush"],
        &["'crush'", "partition"],
    );
    let kinds = |list: &str| {
        let run = ["--nodes", "3", "--seeds", "0..4", "--seconds", "20"];
        let summary = simulate(&[&["--faults", list], &run[..]].concat());
        let faults = summary["faults"].as_object().unwrap();
        faults.keys().cloned().collect::<Vec<String>>()
    };
    assert_eq!(kinds("none"), [""; 0]);
    assert_eq!(kinds("partition,crash"), ["crash", "partition"]);
    assert!(kinds("all").len() > 3);
}

#[test]
#[ignore = "slow"]
fn a_renamed_fault_has_two_spellings_and_keeps_its_json_key() {
    let renamed = [
        ("darkness", "power-loss-all"),
        ("apart", "link-partition"),
        ("deaf", "asymmetric-partition"),
        ("storm", "packet-faults"),
        ("narrow", "throttle"),
        ("forgotten", "discovery-loss"),
        ("late-reports", "delayed-completions"),
        ("lost-name", "lost-dirent"),
    ];
    let run = |names: [&str; 8]| {
        let size = ["--nodes", "3", "--seeds", "0..8", "--seconds", "10"];
        simulate(&[&["--faults", &names.join(",")], &size[..]].concat())
    };
    let (old, new) = (renamed.map(|it| it.0), renamed.map(|it| it.1));
    let summary = run(new);
    assert_eq!(summary["trace_hash"], run(old)["trace_hash"]);
    let mut keys = summary["faults"].as_object().unwrap().keys();
    assert!(keys.len() >= 6, "{summary}");
    assert!(keys.all(|key| old.contains(&key.as_str())), "{summary}");

    let home = tempfile::tempdir().unwrap();
    refused(home.path(), &["--seed", "1", "--faults", "x"], &new);
}

#[test]
fn a_violation_report_has_no_debug_text() {
    let home = tempfile::tempdir().unwrap();
    let output = in_directory(home.path(), &["--bug", "figure-eight", "--verbose"]);
    assert_eq!(output.status.code(), Some(1));
    let report = String::from_utf8(output.stderr).unwrap();
    assert!(report.contains("(failed)"), "{report}");
    assert!(report.is_ascii(), "{report}");
    for debug in ["{", "Some(", "None", "Id(", "true", "false"] {
        assert!(!report.contains(debug), "{debug} in {report}");
    }
}

#[test]
fn a_violation_produces_a_short_summary_and_a_page() {
    let home = tempfile::tempdir().unwrap();
    let output = in_directory(
        home.path(),
        &["--bug", "figure-eight", "--html", "run.html"],
    );
    assert_eq!(output.status.code(), Some(1));
    let report = String::from_utf8(output.stderr).unwrap();
    assert!(report.lines().count() <= 10, "{report}");
    assert!(report.contains("replay: quorate simulate --"), "{report}");
    let page = fs::read_to_string(home.path().join("run.html")).unwrap();
    assert!(page.contains("\"invariant\":\""));
    assert!(page.contains("--bug figure-eight"));

    fs::write(home.path().join("notes.txt"), "keep").unwrap();
    for path in ["notes.txt", "missing/run.html", "."] {
        let output = in_directory(home.path(), &["--seed", "1", "--html", path]);
        assert_eq!(output.status.code(), Some(1), "{path}");
        assert!(output.stdout.is_empty(), "{path}");
    }
    assert_eq!(fs::read(home.path().join("notes.txt")).unwrap(), b"keep");
}

#[test]
#[ignore = "slow"]
fn the_hours_option_counts_simulated_time() {
    let run = [
        "--seed", "3", "--nodes", "1", "--hours", "1", "--faults", "none",
    ];
    let summary = simulate(&run);
    assert!(summary["simulated_hours"].as_f64().unwrap() >= 1.0);
    let home = tempfile::tempdir().unwrap();
    let seed = ["--seed", "3", "--hours"];
    refused(home.path(), &[&seed[..], &["0"]].concat(), &["--hours 1"]);
    refused(home.path(), &[&seed[..], &["-1"]].concat(), &["hours"]);
    let both = [&seed[..], &["1", "--seconds", "5"]].concat();
    refused(home.path(), &both, &["--hours", "--seconds"]);
}

#[test]
fn zero_nodes_and_an_empty_seed_range_are_refused_with_a_hint() {
    let home = tempfile::tempdir().unwrap();
    refused(
        home.path(),
        &["--seed", "1", "--nodes", "0"],
        &["--nodes 1"],
    );
    refused(
        home.path(),
        &["--seed", "1", "--nodes", "-2"],
        &["from 1 to"],
    );
    for range in ["7..3", "3..3"] {
        refused(home.path(), &["--seeds", range], &[range, "0..200"]);
    }
    refused(home.path(), &["--seeds", "3"], &["A..B"]);
    refused(home.path(), &[], &["--seed", "--scenario"]);
}
