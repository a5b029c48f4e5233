//! Runs three peers as the README does, and calls them over HTTP as a worker and a page would.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    path::Path,
};

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::{Transcript, transcripts},
};

/// Runs the README's command with a private directory and a free port.
fn start(shown: &Transcript, place: &Path, name: &str) -> Terminal {
    let directory = place.join(name);
    let mut arguments = shown.arguments_of("-p example-thumbnails");
    arguments[..2].copy_from_slice(&[directory.to_str().unwrap(), "0"]);
    Terminal::start(&crate::program("example-thumbnails"), &arguments, place)
}

fn ready(mut terminal: Terminal) -> Terminal {
    terminal.sees("ready:");
    terminal
}

/// Sends a request from the README's origin to any peer. A request with a body is a POST.
fn call(place: &Path, route: &str, body: &str) -> String {
    let peers = quorate::rendezvous::live("thumbnails", Some(&place.join("quorate"))).unwrap();
    let mut stream = TcpStream::connect(&peers[0].1.notes["http"]).unwrap();
    let method = if body.is_empty() { "GET" } else { "POST" };
    let request = format!(
        "{method} /v1/collections/{route}?timeout_ms=60000 HTTP/1.0\r\nHost: localhost\r\n\
         Origin: http://127.0.0.1:8000\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn jobs_are_pushed_once_and_served_as_json() {
    let (place, shown) = (
        meeting_place(),
        transcripts(include_str!("../../../../examples/thumbnails/README.md")),
    );
    let (place, shown) = (place.path(), &shown[0]);
    let peers = ["a", "b", "c"].map(|name| start(shown, place, name));
    let [mut a, b, _c] = peers.map(ready);
    for exchange in shown.screen[2..].chunks(2) {
        a.types(&exchange[0]);
        a.sees(&exchange[1]);
    }

    let job = r#""value":{"name":"cat.jpg","size":{"width":4000,"height":3000}}"#;
    let misfit = r#"{"value":{"name":"dog.jpg","size":{"width":0,"height":600}}}"#;
    for (route, body, part) in [
        ("queue/jobs/list", "", job),
        ("queue/jobs/size", "", "allow-origin: http://127.0.0.1:8000"),
        ("queue/jobs/push", misfit, "size.width: invalid value"),
        ("set/pushed/list", "", r#""key_base64":"Y2F0LmpwZw==""#),
        ("set/pushed/insert", r#"{"key":"x"}"#, "read_only"),
    ] {
        let response = call(place, route, body);
        assert!(response.contains(part), "{route}: {response}");
    }

    // Dropping a terminal kills its process with SIGKILL.
    b.types("dog.jpg 800 600");
    drop(b);
    let mut b = ready(start(shown, place, "b"));
    for line in ["cat.jpg 4000 3000", "dog.jpg 800 600", "owl.jpg 600 800"] {
        b.types(line);
    }
    // A push that was retried is reported as "already pushed", so only the queue is compared.
    b.sees("\"owl.jpg\"");
    let size = call(place, "queue/jobs/size", "");
    assert!(size.contains(r#""result":3,"#), "{size}");

    a.closes();
    a.ends_as(shown);
}
