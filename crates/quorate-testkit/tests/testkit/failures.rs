//! What a failed run tells its user.

use std::{
    collections::HashSet,
    fs,
    future::pending,
    panic::{self, UnwindSafe},
    sync::{Arc, Barrier},
};

use quorate_testkit::{Fault, FaultKind, Sim, check, run};
use tokio::time::sleep;

use crate::common::{has_replay, millis, secs};

fn message_of(test: impl FnOnce() + UnwindSafe) -> String {
    *panic::catch_unwind(test).unwrap_err().downcast().unwrap()
}

fn wait_for_the_end(sim: &mut Sim) {
    sim.client("user", |host| async move {
        host.healed().await;
        sleep(secs(2)).await;
        Ok(())
    });
}

#[test]
fn a_failure_has_its_seed_its_command_the_one_fault_that_matters_and_a_page() {
    let message = message_of(|| {
        check(7..9, |sim| {
            sim.host("server", |host| async move {
                tracing::info!(dir = %host.dir().display(), "opens </script>\u{1b}[2J");
                let is_restart = host.elapsed() > secs(1);
                tokio::spawn(async move { assert!(!is_restart, "the index is missing") });
                pending().await
            });
            sim.random_faults(&[FaultKind::Partition, FaultKind::Delay], secs(30));
            sim.script(secs(20)..secs(21), Fault::crash("server"));
            wait_for_the_end(sim);
        });
    });
    for part in [
        "seed 7 failed with a panic at crates/quorate-testkit/tests/testkit/failures.rs:",
        "on server at 21.000 s: the index is missing\n\n1 of its ",
        " faults suffice:\n  20.000 s to 21.000 s: crash of server\n\n",
        "  21.000 s  server  INFO testkit::failures: opens </script> [2J dir=",
        "  sim.random_faults(&[], ms(30000));\n",
        "  sim.script(ms(20000)..ms(21000), Fault::crash(\"server\"));\n",
        "QUORATE_SEEDS=7 cargo test -- --exact failures::a_failure_has_its_seed",
    ] {
        assert!(message.contains(part), "{part}\n{message}");
    }
    assert!(!message.contains("not deterministic"), "{message}");
    assert_eq!(message.contains("rustflags"), !cfg!(tokio_unstable));
    let path = message.lines().find_map(|it| it.strip_prefix("page: "));
    let page = fs::read_to_string(path.unwrap()).unwrap();
    fs::remove_file(path.unwrap()).unwrap();
    assert!(page.contains(r#""names":["server","user"]"#));
    assert!(page.contains(r"opens \u003c/script>"));
}

#[test]
fn hash_order_is_reported_with_the_first_difference() {
    if !has_replay() {
        return;
    }
    let message = message_of(|| {
        check(0..1, |sim| {
            sim.client("user", |_| async {
                sleep(millis(1_500)).await;
                tracing::info!("visits {:?}", HashSet::<u32>::from_iter(0..30));
                Ok(())
            });
        });
    });
    assert!(message.contains("not deterministic: two runs of seed 0"));
    for run in ["first run:  ", "second run: "] {
        let line = format!("{run}   1.500 s  user  INFO testkit::failures: visits");
        assert!(message.contains(&line), "{message}");
    }
}

#[test]
fn a_client_that_waits_for_ever_is_named() {
    let report = run(0, |sim| {
        sim.client("early", |_| async { Ok(()) });
        sim.client("late", |_| pending());
        sim.script(secs(1)..secs(2), Fault::pause("late"));
        sim.finish_within(secs(3));
    });
    let failure = report.failure().unwrap();
    assert!(
        failure.starts_with("a stuck client, on late at 5.000 s"),
        "{failure}"
    );
}

#[test]
fn a_job_that_never_ends_fails_the_run_in_real_time() {
    let barrier = Arc::new(Barrier::new(2));
    let shared = Arc::clone(&barrier);
    let report = run(0, move |sim| {
        let barrier = Arc::clone(&shared);
        sim.stuck_after(secs(2));
        sim.client("user", move |_| {
            let barrier = Arc::clone(&barrier);
            async move { Ok(tokio::task::spawn_blocking(move || _ = barrier.wait()).await?) }
        });
    });
    barrier.wait();
    let failure = report.failure().unwrap();
    assert!(failure.contains("stands still, on user"), "{failure}");
}

#[test]
fn an_error_restarts_a_host_only_near_a_fault() {
    let failure = |fault_end| {
        let report = run(0, move |sim| {
            sim.host("server", |host| async move {
                sleep(secs(40).saturating_sub(host.elapsed())).await;
                match host.elapsed() < secs(41) {
                    true => Err("no quorum".into()),
                    false => pending().await,
                }
            });
            sim.script(secs(1)..secs(fault_end), Fault::partition(&["server"]));
            sim.client("user", |_| async {
                sleep(secs(45)).await;
                Ok(())
            });
        });
        (
            report.failure(),
            report
                .log()
                .iter()
                .filter(|it| it.ends_with("server  starts"))
                .count(),
        )
    };
    assert_eq!(failure(39), (None, 2));
    let error = "an error, on server at 40.000 s: no quorum".to_owned();
    assert_eq!(failure(2), (Some(error), 1));
}

#[test]
fn a_program_that_keeps_failing_fails_the_run_after_its_clients_have_returned() {
    let report = run(0, |sim| {
        sim.host("server", |_| async { Err("no configuration".into()) });
        sim.script(secs(0)..secs(1), Fault::clock_jump("user", 1));
        wait_for_the_end(sim);
    });
    assert!(report.failure().unwrap().ends_with("no configuration"));
}

#[test]
fn a_run_that_ends_before_its_faults_fails() {
    let setups: [fn(&mut Sim); 2] = [
        |sim| sim.script(secs(5)..secs(6), Fault::pause("user")),
        |sim| sim.random_faults(&[FaultKind::Pause], secs(20)),
    ];
    for setup in setups {
        let report = run(0, move |sim| {
            sim.client("user", |_| async { Ok(()) });
            setup(sim);
        });
        assert!(
            report
                .failure()
                .unwrap()
                .starts_with("an early end, at 0.000 s")
        );
    }
}

#[test]
fn a_client_that_unwinds_without_the_panic_hook_fails_the_run() {
    let report = run(0, |sim| {
        sim.client("user", |_| async {
            panic::resume_unwind(Box::new("unseen"))
        });
    });
    assert!(report.failure().unwrap().starts_with("a panic, on user"));
}

#[test]
fn mistakes_in_the_setup_are_named() {
    type Mistake = fn(&mut Sim);
    let mistakes: [(Mistake, &str); 4] = [
        (
            |sim| sim.random_faults(FaultKind::ALL, std::time::Duration::MAX),
            "within a week",
        ),
        (
            |sim| sim.script(secs(1)..secs(2), Fault::crash("usr")),
            "unknown host usr",
        ),
        (
            |sim| sim.host("user", |_| pending()),
            "two hosts have the name user",
        ),
        (
            |sim| sim.host("My Host", |_| pending()),
            "is no name for a host",
        ),
    ];
    for (mistake, expected) in mistakes {
        let message = message_of(move || {
            check(0..1, move |sim| {
                wait_for_the_end(sim);
                mistake(sim);
            });
        });
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn without_time_to_shrink_only_the_later_faults_go_and_the_lowest_seed_is_reported() {
    let message = message_of(|| {
        check(0..50, |sim| {
            let seed = sim.seed();
            sim.shrink_within(secs(0));
            sim.random_faults(&[], secs(30));
            for start in [1, 2, 20] {
                sim.script(secs(start)..secs(start + 1), Fault::clock_jump("user", 1));
            }
            sim.host("server", move |_| async move {
                sleep(secs(10)).await;
                assert!(seed < 5);
                Ok(())
            });
            wait_for_the_end(sim);
        });
    });
    assert!(message.starts_with("seed 5 failed"), "{message}");
    assert!(message.contains("stopped early, at 2 of 3"), "{message}");
    fs::remove_file(
        message
            .lines()
            .find_map(|line| line.strip_prefix("page: "))
            .unwrap(),
    )
    .unwrap();
}
