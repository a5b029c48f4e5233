//! `quorate export` and `quorate import`.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    process::{Child, ChildStdout, Stdio},
};

use quorate_tests::{Ran, Request, Up, World, eventually};

fn put(up: &Up, key: &str, value: impl Into<Vec<u8>>) {
    let put = Request::put(format!("/v1/kv/{key}"), value);
    assert_eq!(put.send(up.http).unwrap().status, 200);
}

fn import_file(world: &World, bytes: &[u8]) -> Ran {
    let path = world.path("input.jsonl");
    fs::write(&path, bytes).unwrap();
    world.run(&["import", path.to_str().unwrap()])
}

fn lines(count: usize) -> String {
    let line = |n| format!("{{\"key\":\"k{n:05}\",\"value\":\"MQ==\"}}\n");
    (0..count).map(line).collect()
}

#[test]
#[ignore = "slow"]
fn an_export_is_imported_unchanged() {
    let (from, to) = (World::new(), World::new());
    let (source, _target) = (from.alone(), to.alone());
    put(&source, "a/%22%0A", *b"\0\xff");
    put(&source, "a/%ff", "");
    put(&source, "largest", vec![7; (1 << 20) - 15 - 7]);
    let some = from.run(&["export", "a/"]).code(0);
    let wanted = "{\"key\":\"a/\\\"\\n\",\"value\":\"AP8=\"}\n\
                  {\"key_base64\":\"YS//\",\"value\":\"\"}\n";
    assert_eq!(some.out, wanted);
    assert!(some.err.starts_with("exported 2 keys at cursor "));
    import_file(&from, lines(4_500).as_bytes()).code(0);
    let all = from.run(&["export"]).code(0).bytes;
    let imported = import_file(&to, &all).code(0);
    assert_eq!(imported.out, "imported 4503 keys\n");
    assert!(imported.err.contains(" of 4503"), "{}", imported.err);
    assert!(to.run(&["export"]).code(0).bytes == all);
    assert_eq!(import_file(&to, b"").code(0).out, "imported 0 keys\n");
}

/// Starts an export of 20 values that is larger than all buffers, and reads its first line.
fn paused_export(world: &World, up: &Up) -> (Child, BufReader<ChildStdout>, String) {
    for n in 0..20 {
        put(up, &format!("{n:02}"), vec![0; 1_000_000]);
    }
    let mut command = world.command(&["export"]);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut export = command.spawn().unwrap();
    let mut out = BufReader::new(export.stdout.take().unwrap());
    let mut text = String::new();
    out.read_line(&mut text).unwrap();
    (export, out, text)
}

#[test]
fn an_export_does_not_see_writes_that_happen_meanwhile() {
    let world = World::new();
    let up = world.alone();
    let (mut export, mut out, mut text) = paused_export(&world, &up);
    world.run(&["delete", "19"]).code(0);
    put(&up, "20", "new");
    out.read_to_string(&mut text).unwrap();
    assert!(export.wait().unwrap().success());
    assert_eq!(text.lines().count(), 20);
    assert!(text.lines().last().unwrap().starts_with("{\"key\":\"19\""));
}

#[test]
fn an_export_that_is_cut_off_fails_and_cannot_be_imported() {
    let world = World::new();
    let mut up = world.alone();
    let (export, mut out, mut text) = paused_export(&world, &up);
    up.kill();
    out.read_to_string(&mut text).unwrap();
    let ended = export.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("the export is incomplete"));
    import_file(&world, text.as_bytes()).fails(1, "was cut off", "nothing was imported");
}

#[test]
fn a_bad_line_in_a_file_is_named_before_anything_is_written() {
    let world = World::new();
    let _up = world.alone();
    let input = lines(2_500) + "\n{\"key\":\"k\",\"value\":\"plain text\"}\n";
    let refused = import_file(&world, input.as_bytes());
    refused.fails(1, "line 2502: \"value\" is not", "nothing was imported");
    assert_eq!(world.run(&["list"]).code(0).out, "");
    // A pipe cannot be read twice, so the error says what was written.
    let piped = world.run_with(&["import", "-"], input.as_bytes());
    piped.fails(1, "stdin, line 2502", "up to line 2500 was imported");
    assert_eq!(world.run(&["list"]).code(0).out.lines().count(), 2_500);
    let missing = world.run(&["import", "no-such-file"]);
    missing.fails(1, "cannot read no-such-file", "JSON lines");
}

#[test]
fn a_line_in_a_slow_pipe_is_written_before_the_next_arrives() {
    let world = World::new();
    let up = world.alone();
    let mut command = world.command(&["import", "-"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut import = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut pipe = import.stdin.take().unwrap();
    for (number, line) in lines(2).lines().enumerate() {
        pipe.write_all(format!("{line}\r\n").as_bytes()).unwrap();
        let get = Request::get(format!("/v1/kv/k{number:05}"));
        eventually("the key is written", || {
            get.send(up.http).filter(|it| it.status == 200)
        });
    }
    drop(pipe);
    assert!(import.wait().unwrap().success());
}

#[test]
fn files_saved_on_windows_are_imported() {
    let world = World::new();
    let _up = world.alone();
    let line = "{\"key\":\"caf\u{e9}\",\"value\":\"MQ==\"}";
    let text = format!("\u{feff}\r\n{line}\r\n\r\n");
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.into_bytes(), utf16] {
        assert_eq!(import_file(&world, &bytes).code(0).out, "imported 1 key\n");
        assert_eq!(world.run(&["export"]).code(0).out, format!("{line}\n"));
        world.run(&["delete", "caf\u{e9}"]).code(0);
    }
}

/// The reply to a batch carries the values that it replaces, and these do not fit into one.
#[test]
#[ignore = "slow"]
fn a_batch_may_overwrite_large_values_through_any_peer() {
    let world = World::new();
    let peers = world.group(3);
    for peer in &peers {
        for n in 0..3 {
            put(peer, &format!("k{n:05}"), vec![0; 700_000]);
        }
        let http = peer.http.to_string();
        let import = ["import", "-", "--http", &http];
        world.run_with(&import, lines(3).as_bytes()).code(0);
        assert_eq!(world.run(&["export"]).code(0).out, lines(3));
    }
}

#[test]
fn an_import_says_that_it_read_base64_and_takes_text_on_request() {
    let world = World::new();
    let up = world.alone();
    let typed = b"{\"key\":\"a\",\"value\":\"MQ==\"}\n{\"key\":\"env\",\"value\":\"prod\"}\n";
    let said = import_file(&world, typed).code(0).err;
    for words in ["read as base64", "line 2 decodes to binary", "--text"] {
        assert!(said.contains(words), "{said}");
    }
    assert_eq!(world.run(&["get", "env"]).bytes, [0xa6, 0xba, 0x1d]);
    let said = world
        .run_with(&["import", "--text", "-"], typed)
        .code(0)
        .err;
    assert!(!said.contains("base64"), "{said}");
    assert_eq!(world.run(&["get", "env"]).out, "prod");
    assert_eq!(world.run(&["get", "a"]).out, "MQ==");
    let line = r#"{"key":"env","value":"two words","ttl":3600}"#;
    import_file(&world, line.as_bytes()).fails(1, "base64", "--text");
    let post = Request::new("POST", "/v1/import?text=true").body(line);
    let post = post.header("Content-Type", "application/octet-stream");
    assert_eq!(post.send(up.http).unwrap().status, 200);
    assert_eq!(world.run(&["get", "env"]).out, "two words");
    assert_eq!(ttl_ms(&up, "env"), Some(3_600_000));
    let never = br#"{"key":"k","value":"","ttl":0}"#;
    import_file(&world, never).fails(1, "\"ttl\" is invalid", "nothing was imported");
}

fn ttl_ms(up: &Up, key: &str) -> Option<u64> {
    let got = Request::get(format!("/v1/kv/{key}")).send(up.http).unwrap();
    assert_eq!(got.status, 200);
    got.header("quorate-ttl-ms").map(|it| it.parse().unwrap())
}

#[test]
fn keys_with_a_ttl_or_a_lease_still_expire_after_an_import() {
    let (from, to) = (World::new(), World::new());
    let (source, target) = (from.alone(), to.alone());
    let lease = from.run(&["lease", "grant", "2h"]).code(0).out;
    put(&source, "forever", "1");
    put(&source, &format!("leased?lease={}", lease.trim()), "1");
    put(&source, "timed?ttl=1h", "1");
    let export = from.run(&["export"]).code(0).out;
    assert!(export.starts_with("{\"key\":\"forever\",\"value\":\"MQ==\"}\n"));
    // The second round replaces more than the outcome of a transaction can hold.
    for old in [0, 700_000] {
        for key in ["forever", "leased", "timed"] {
            put(&target, key, vec![0; old]);
        }
        import_file(&to, export.as_bytes()).code(0);
        assert_eq!(ttl_ms(&target, "forever"), None);
        for (key, most) in [("leased", 7_200_000), ("timed", 3_600_000)] {
            assert!((most - 600_000..=most).contains(&ttl_ms(&target, key).unwrap()));
            assert_eq!(to.run(&["get", key]).out, "1");
        }
    }
}
