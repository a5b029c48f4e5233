//! Runs the program, finds its server as `quorate status` does, and compares with the README.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[test]
fn the_program_is_found_and_serves_its_own_group() {
    let (place, shown) = (
        meeting_place(),
        transcripts(include_str!("../../../../examples/dashboard/README.md")),
    );
    let arguments = shown[0].arguments_of("-p dashboard");
    let mut program = Terminal::start(&crate::program("dashboard"), &arguments, place.path());
    program.sees("ready:");
    for answer in ["tea has 1", "tea has 2"] {
        program.types("tea");
        program.sees(answer);
    }

    let peers = quorate::rendezvous::live("poll", Some(&place.path().join("quorate"))).unwrap();
    let (peer, record) = &peers[0];
    assert_eq!(record.notes["group"], "votes");
    for (path, part) in [
        ("/v1/status", format!("\"leader\":\"{peer}\"")),
        ("/healthz", "\"ok\":true".to_owned()),
        ("/metrics", "# TYPE quorate".to_owned()),
        ("/ui", "app.js".to_owned()),
    ] {
        let mut stream = TcpStream::connect(&record.notes["http"]).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(
            response.starts_with("HTTP/1.0 200") && response.contains(&part),
            "{response}"
        );
    }

    program.closes();
    program.ends_as(&shown[0]);
}
