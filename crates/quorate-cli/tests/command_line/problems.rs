//! Every kind of problem in every output. `ui/test` shows that the dashboard draws the same list.

use std::{fs, sync::Arc, time::Duration};

use quorate::{
    Bootstrap, GroupKey,
    health::Problem,
    unstable::problems::{KINDS, ProblemSource, add_source, problem},
};
use quorate_http::Server;
use quorate_tests::{Request, World, eventually};
use tokio::task::spawn_blocking;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::embedded_server::network;

struct EveryKind;

impl ProblemSource for EveryKind {
    fn report(&self, problems: &mut Vec<Problem>) {
        for kind in KINDS.iter().map(|description| description.kind) {
            problems.push(problem(kind, format!("<{}>", kind.name()), "do something"));
        }
    }
}

/// Waits until the log has a line with this value of `ended` for every kind.
async fn wait_for_log(world: &World, ended: bool) {
    let path = world.path("log");
    let waiting = spawn_blocking(move || {
        for description in KINDS {
            let fields = format!("kind=\"{}\" ended={ended}", description.kind.name());
            eventually(&fields, || fs::read_to_string(&path).ok()?.find(&fields));
        }
    });
    waiting.await.unwrap();
}

#[tokio::test]
async fn every_kind_reaches_every_output() {
    let world = Arc::new(World::new());
    let log = Arc::new(fs::File::create(world.path("log")).unwrap());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log);
    let _subscribed = subscriber.finish().set_default();
    // With only one subscriber, tracing lets the thread of another test disable an event for good.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let http = Server::builder().bind().await.unwrap();
    let (net, address) = (network(&world, &http).await, http.local_addr());
    let group = net.group(GroupKey::named("kv")).bootstrap(Bootstrap::Alone);
    let group = group.ready().await.unwrap();
    let _server = http.serve(&net, &group);
    let source = Arc::new(EveryKind);
    add_source(&group, source.clone());
    // Some kinds are logged only once they have lasted.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(30)).await;
    tokio::time::resume();
    wait_for_log(&world, false).await;

    let asking = Arc::clone(&world);
    let outputs = spawn_blocking(move || {
        let get = |path| String::from_utf8(Request::get(path).send(address).unwrap().body).unwrap();
        (
            ["/v1/status", "/readyz", "/metrics"].map(get),
            asking.run(&["status"]).code(0).out,
        )
    });
    let ([status, probe, metrics], command) = outputs.await.unwrap();
    let book = include_str!("../../../../book/src/troubleshooting.md");
    for description in KINDS {
        let (name, label) = (description.kind.name(), description.label);
        let severity = problem(description.kind, "", "").severity.name();
        for (output, expected) in [
            (
                &*status,
                format!(r#""kind":"{name}","severity":"{severity}""#),
            ),
            (
                &status,
                format!(
                    r#""title":"{}","members":[],"message":"<{name}>""#,
                    description.title
                ),
            ),
            (&probe, format!(" {name}")),
            (
                &metrics,
                format!("kind=\"{name}\",severity=\"{severity}\"}} 1\n"),
            ),
            (&command, format!("<{name}>; do something")),
            (book, format!("| `{name}` | `{label}` | {severity} |")),
        ] {
            assert!(output.contains(&expected), "{expected} in {output}");
        }
    }
    for released in [r#""standstill":"<unavailable>"#, r#""disk":"<full_disk>"#] {
        assert!(status.contains(released), "{released} in {status}");
    }

    drop(source);
    wait_for_log(&world, true).await;
}

#[test]
#[ignore = "slow"]
fn an_outage_is_logged_with_the_names_of_the_members_and_with_its_end() {
    let world = World::new();
    let start = |name| world.up(&["--expect", "3", "--name", name]);
    let [survivor, others @ ..] = ["ant", "bee", "cat"].map(start);
    eventually("the survivor knows both names", || {
        let members = world
            .run(&["members", "--http", &survivor.http.to_string()])
            .out;
        let is_whole = Request::get("/readyz?spare=1").send(survivor.http)?.status == 200;
        (is_whole && members.contains("bee") && members.contains("cat")).then_some(())
    });
    others.iter().for_each(|peer| peer.signal("STOP"));
    survivor.wait_line(|line| {
        ["no quorum", "bee ", "cat "]
            .iter()
            .all(|word| line.contains(word))
    });
    let alarm = &survivor.status()["alarms"][0];
    assert_eq!(alarm["kind"], "unavailable");
    assert!(
        alarm["members"].to_string().contains(r#""name":"bee""#),
        "{alarm}"
    );
    others.iter().for_each(|peer| peer.signal("CONT"));
    survivor.wait_line(|line| line.contains("the group is no longer stalled"));
}

quorate_tests::also_against_booking!(
    an_outage_is_logged_with_the_names_of_the_members_and_with_its_end
);
