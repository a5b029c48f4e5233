//! Tests of the layers, against the real options of `quorate up`.

use std::{fs, path::Path};

use clap::Args as _;

use crate::up::UpArgs;

use super::*;

fn up() -> Command {
    UpArgs::augment_args(Command::new("up"))
}

/// Returns the flags that the variables and the file add to `flags`. `DIR` is the file's directory.
fn added(flags: &[&str], variables: &[(&str, &str)], file: &[u8]) -> Result<Vec<String>, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("up.toml");
    fs::write(&path, file).unwrap();
    let arguments = [&["up", "--config", path.to_str().unwrap()], flags].concat();
    let arguments: Vec<OsString> = arguments.iter().map(Into::into).collect();
    let environment = variables.iter().map(|(name, it)| (name.into(), it.into()));
    let short = |text: &str| text.replace(directory.path().to_str().unwrap(), "DIR");
    match resolve(&up(), &arguments, environment, &BTreeMap::new()) {
        Ok(settings) => Ok((settings.iter().flat_map(Setting::flags))
            .map(|flag| short(flag.to_str().unwrap()))
            .collect()),
        Err(failure) => Err(short(&format!("{}; {}", failure.message, failure.hint))),
    }
}

#[test]
fn every_option_has_a_variable_and_a_key() {
    let up = up();
    assert!(up.get_arguments().count() > 20);
    for option in up.get_arguments().filter(|it| it.get_id() != CONFIG) {
        let name = option.get_long().expect("an option needs a long flag");
        assert!(option.get_env().is_none(), "--{name} bypasses the layers");
        let (value, flag) = match option.get_action().takes_values() {
            true if setting::is_boolean(option) => ("on", format!("--{name}=true")),
            true => ("/value", format!("--{name}=/value")),
            false => ("true", format!("--{name}")),
        };
        let expected = Ok(vec![flag.clone()]);
        let variable = variables::variable(name);
        assert_eq!(added(&[], &[(&variable, value)], b""), expected);
        for key in [name.to_owned(), name.replace('-', "_")] {
            let line = format!("{key} = {value:?}");
            assert_eq!(added(&[], &[], line.as_bytes()), expected);
            let overridden = added(&[&flag], &[(&variable, value)], line.as_bytes());
            assert_eq!(overridden, Ok(Vec::new()), "{name}");
        }
    }
}

#[test]
fn a_higher_layer_overrides_values_and_conflicting_options() {
    let file = b"group = 'file'\nexpect = 3\ndata-dir = '/data'\njson = true";
    let variables = [
        ("QUORATE_UP_GROUP", "variable"),
        ("QUORATE_UP_BOOTSTRAP", "join"),
        ("QUORATE_UP_JSON", "No"),
        ("QUORATE_UP_MEMORY", "0"),
        ("QUORATE_UP_DATA_DIR", ""),
    ];
    assert_eq!(
        added(&[], &variables, file).unwrap(),
        ["--data-dir=/data", "--bootstrap=join", "--group=variable"]
    );
    let flags = ["--memory", "--expect", "5", "--group", "flag"];
    assert_eq!(added(&flags, &variables, file), Ok(Vec::new()));
}

#[test]
fn a_flag_may_require_an_option_of_the_file() {
    let added = added(&["--http-tls-cert", "c"], &[], b"http-tls-key = 'k'");
    assert_eq!(added.unwrap(), ["--http-tls-key=DIR/k"]);
}

#[test]
fn lists_are_read_as_people_write_them() {
    let expected = ["--peer=a:1", "--peer=b:2"];
    for value in [
        "a:1,b:2",
        " a:1, b:2,\r",
        "a:1 b:2",
        "a:1\nb:2\n",
        "\"a:1,b:2\"",
        "\"a:1\", \"b:2\"",
        "[\"a:1\", \"b:2\"]",
    ] {
        let added = added(&[], &[("QUORATE_UP_PEER", value)], b"peer = 'c:3'");
        assert_eq!(added.unwrap(), expected, "{value}");
    }
    for line in ["peer = ['a:1', 'b:2']", "peer = 'a:1, b:2'"] {
        assert_eq!(added(&[], &[], line.as_bytes()).unwrap(), expected);
    }
}

#[test]
fn only_paths_in_the_file_are_relative_to_the_file() {
    let file = b"data-dir = 'data'\nkey-file = '/key'\npeer = '@my ticket'\ngroup = 'data'";
    let variables = [("QUORATE_UP_HTTP_TOKEN_FILE", "token")];
    let expected = [
        "--data-dir=DIR/data",
        "--key-file=/key",
        "--peer=@DIR/my ticket",
        "--group=data",
        "--http-token-file=token",
    ];
    assert_eq!(added(&[], &variables, file).unwrap(), expected);
    let home = std::env::home_dir().unwrap_or(Path::new("DIR/~").into());
    let expected = format!("--data-dir={}", home.join("x").display());
    assert_eq!(added(&[], &[], b"data-dir = '~/x'").unwrap(), [expected]);
}

#[test]
fn the_file_is_read_as_windows_saves_it() {
    let text = "\u{feff}# caf\u{e9}\r\nExpect = 0x3\r\ncheckpoint = 100_000\r\n";
    for file in [
        text.as_bytes().to_vec(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ] {
        let added = added(&[], &[], &file).unwrap();
        assert_eq!(added, ["--expect=3", "--checkpoint=100000"]);
    }
}

#[test]
fn an_error_in_the_file_has_its_line_and_its_cause() {
    for (file, says) in [
        (
            &b"\nexpcet = 3"[..],
            "2: unknown key \"expcet\"; did you mean expect?",
        ),
        (b"\n\nlisten = 0.0.0.0:7000", "3: invalid TOML"),
        (
            b"group = 'a'\ngroup = 'b'",
            "2: invalid TOML: duplicate key",
        ),
        (
            b"data-dir = 'a'\ndata_dir = 'b'",
            "2: data-dir is already set",
        ),
        (
            b"memory = true\ndata-dir = 'a'",
            "2: data-dir cannot be used with memory",
        ),
        (b"memory = 'maybe'", "1: invalid value for memory"),
        (b"group = ['a', 'b']", "1: group takes one value"),
        (b"peer = [['a']]", "1: a list may hold only"),
        (b"[http]\nport = 1", "1: tables are not supported"),
        (b"config = 'other.toml'", "1: unknown key"),
        (b"\n# caf\xe9", "2: the text is not UTF-8"),
    ] {
        let error = added(&[], &[], file).unwrap_err();
        assert!(error.starts_with(&format!("DIR/up.toml:{says}")), "{error}");
    }
    let error = added(&[], &[], &vec![b'\n'; crate::base::limits::CONFIG_FILE + 1]).unwrap_err();
    assert!(error.contains("larger than 256 KiB"), "{error}");
}

#[test]
fn unknown_variables_are_refused_unless_kubernetes_set_them() {
    let links = [
        ("QUORATE_UP_PORT", "tcp://10.0.0.11:80"),
        ("QUORATE_UP_PORT_7000_UDP", "udp://10.0.0.11:7000"),
        ("QUORATE_UP_PORT_7000_UDP_PORT", "7000"),
        ("QUORATE_UP_SERVICE_HOST", "10.0.0.11"),
        ("QUORATE_UP_SERVICE_PORT_HTTP", "80"),
        ("QUORATE_UP_HTTP_PORT", "tcp://10.0.0.12:80"),
    ];
    assert_eq!(added(&[], &links, b""), Ok(Vec::new()));
    for (name, says) in [
        ("QUORATE_UP_DATADIR", "did you mean QUORATE_UP_DATA_DIR?"),
        ("QUORATE_UP_SECRET", "did you mean QUORATE_SECRET?"),
        ("QUORATE_UP_PORT", "QUORATE_UP_LISTEN"),
    ] {
        let error = added(&[], &[(name, "7000")], b"").unwrap_err();
        assert!(error.starts_with(name) && error.contains(says), "{error}");
    }
}
