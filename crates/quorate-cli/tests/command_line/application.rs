//! A program on `quorate_server::App`, with its own options, tasks, routes and state machine.
//!
//! The program is this executable, which runs one test again in a process of its own.

use std::{
    env,
    future::pending,
    process::{Command, ExitCode},
};

use quorate_server::App;
use quorate_tests::{Request, Up, World, eventually, finish};
use serde_json::{Value, json};

use super::embedded_server::Echo;

/// The variable that turns a test into the program, and holds its arguments.
const ARGUMENTS: &str = "QUORATE_TEST_APPLICATION";

fn app() -> App<Echo> {
    App::with_machine("echo", Echo)
        .option::<u64>("bonus", "Add this to each number")
        .option::<String>("zone", "The time zone")
        .option::<bool>("panic", "Let a task panic")
        .default_option("bonus", 1)
        .default_option("bootstrap", "alone")
        .on_start(|server| match server.option("bonus") {
            Some(13_u64) => Err(quorate::Error::other("13 is unlucky")),
            Some(14) => panic!("{:?}", server.option::<String>("bonus")),
            Some(15) => loop {
                tracing::info!(target: "echo", "the hook blocks");
                std::thread::park();
            },
            _ => Ok(()),
        })
        .public_route("/echo", |server, number: u64, _| async move {
            assert_ne!(number, 0);
            let command = number + server.option::<u64>("bonus").unwrap();
            let done = server.group().execute(command).await;
            let outcome = done.map_err(|error| error.to_string())?.outcome;
            Ok((outcome, server.option::<String>("zone")))
        })
        .task(|server| async move {
            tracing::info!(target: "echo::task", "the task runs");
            assert_eq!(server.option("panic"), Some(false), "asked to panic");
            pending().await
        })
}

/// Returns the world of a test. In the program's process, runs the program and exits instead.
fn world() -> World {
    let Ok(arguments) = env::var(ARGUMENTS) else {
        return World::new();
    };
    let program = std::thread::Builder::new().stack_size(8 << 20);
    let running = program.spawn(move || match arguments.strip_prefix("twice ") {
        Some(arguments) => serve_twice(arguments),
        None => app().run_with(arguments.split_whitespace()),
    });
    let ended = running.unwrap().join().unwrap();
    let code = (0..=u8::MAX).find(|code| ExitCode::from(*code) == ended);
    std::process::exit(code.unwrap().into())
}

#[tokio::main(flavor = "current_thread")]
async fn serve_twice(arguments: &str) -> ExitCode {
    let error = app()
        .serve(["--bonus=x"], pending::<()>())
        .await
        .unwrap_err();
    assert_eq!(error.exit_code(), 2);
    for _ in 0..2 {
        let (written, stop) = tokio::sync::oneshot::channel();
        let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
        let app = app().task(|server| async move {
            let _alive = alive;
            server.group().when().caught_up().await?;
            written
                .send(server.group().execute(1).await?.outcome)
                .unwrap();
            pending().await
        });
        let stop = async { assert_eq!(stop.await, Ok(1)) };
        app.serve(arguments.split_whitespace(), stop).await.unwrap();
        dropped.await.unwrap_err();
    }
    ExitCode::SUCCESS
}

fn program(world: &World, arguments: &str) -> Command {
    let thread = std::thread::current();
    let name = thread.name().unwrap();
    let test = ["--exact", name, "--nocapture", "--include-ignored"];
    let mut command = world.command_of(env::current_exe().unwrap(), &test);
    command.env(ARGUMENTS, arguments).current_dir(world.home());
    command
}

fn echo(peer: &Up) -> Value {
    peer.wait_ready();
    Request::post("/echo", &json!(100))
        .send(peer.http)
        .unwrap()
        .json()
}

#[test]
#[ignore = "slow"]
fn an_own_option_has_every_layer_and_wins_over_one_of_the_server() {
    let world = world();
    std::fs::write(world.home().join("echo.toml"), "bonus = 2").unwrap();
    for (arguments, variable, expected) in [
        ("--zone UTC --quorate-zone rack", "", json!([101, "UTC"])),
        ("--expect 1 --config echo.toml", "", json!([102, null])),
        ("--config echo.toml", "3", json!([103, null])),
        ("up --bonus 4", "3", json!([104, null])),
    ] {
        let mut command = program(&world, arguments);
        command.env("QUORATE_UP_BONUS", variable);
        let mut peer = Up::start(command);
        let panicking = Request::post("/echo", &json!(0));
        assert_eq!(panicking.send(peer.http).unwrap().status, 500);
        assert_eq!(echo(&peer), expected, "{arguments}");
        peer.wait_line(|line| line.contains("the task runs"));
        assert!(peer.stop("TERM").0.success());
    }
}

#[test]
fn a_failure_of_the_program_ends_the_server_with_its_cause() {
    let world = world();
    for (arguments, code, cause) in [
        ("--bonus many", 2, "invalid digit"),
        ("--bonus 13", 1, "13 is unlucky"),
        ("--bonus 14", 1, "has the type u64"),
        ("--panic", 1, "a task of the program has failed"),
    ] {
        let ran = finish(program(&world, arguments), b"").code(code);
        assert!(ran.err.contains(cause), "{ran:?}");
    }
    let help = finish(program(&world, "--help"), b"").code(0).out;
    assert!(
        help.contains("bonus = 1") && !help.contains("quorate up"),
        "{help}"
    );
    let hint = world.run(&["status", "--network", "echo"]).code(1).err;
    assert!(!hint.contains("quorate up"), "{hint}");
}

#[test]
fn a_signal_stops_a_server_whose_hook_blocks() {
    let world = world();
    let mut peer = Up::spawn(program(&world, "--bonus 15"));
    peer.wait_line(|line| line.contains("the hook blocks"));
    assert!(peer.stop("TERM").0.success());
}

#[test]
fn a_served_app_is_silent_and_frees_its_directory_and_its_tasks() {
    let world = world();
    let ran = finish(program(&world, "twice --data-dir data"), b"").code(0);
    assert!(ran.err.is_empty() && !ran.out.contains("ticket"), "{ran:?}");
}

#[test]
fn the_program_restores_and_recovers_with_its_own_machine() {
    let world = world();
    let mut peer = Up::start(program(&world, "--data-dir old --backup ./store"));
    echo(&peer);
    world
        .run(&["status"])
        .fails(1, "no peer", "use --network echo");
    let before = eventually("the backup has the write", || {
        let status = peer.status();
        (status["backup"]["restorable_index"] == status["applied"]).then_some(status)
    });
    assert!(peer.stop("TERM").0.success());

    let restored = finish(program(&world, "restore ./store --data-dir new"), b"").code(0);
    assert!(
        restored.out.contains("start it with: echo --data-dir"),
        "{restored:?}"
    );
    finish(program(&world, "recover old --accept-data-loss"), b"").code(0);
    for directory in ["new", "old"] {
        let peer = Up::start(program(&world, &format!("--data-dir {directory}")));
        assert_eq!(echo(&peer)[0], 101);
        assert!(peer.status()["epoch"].as_u64() > before["epoch"].as_u64());
    }
}
