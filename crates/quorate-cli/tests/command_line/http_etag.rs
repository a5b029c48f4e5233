//! Entity tags, revisions and conditional requests.

use quorate_tests::{Request, Response, Up, World};

fn send(up: &Up, request: &Request) -> Response {
    request.send(up.http).unwrap()
}

fn tag(response: &Response) -> String {
    assert_eq!(response.status, 200, "{response:?}");
    response.header("etag").unwrap().to_owned()
}

#[test]
fn a_write_with_if_match_succeeds_only_for_the_current_tag() {
    let world = World::new();
    let up = world.alone();
    let put = |value: &str, header: &str, tags: &str| {
        send(&up, &Request::put("/v1/kv/k", value).header(header, tags))
    };
    let get = Request::get("/v1/kv/k");
    let first = tag(&send(&up, &Request::put("/v1/kv/k", "1")));
    assert_eq!(tag(&send(&up, &get)), first);

    // The same bytes get a new tag, so a change and its reversal are noticed.
    let second = tag(&put("1", "If-Match", &first));
    assert_ne!(second, first);
    assert_eq!(
        put("x", "If-Match", &first).error(412),
        "precondition_failed"
    );
    put("x", "If-None-Match", &second).error(412);
    let third = tag(&put(
        "3",
        "If-Match",
        &format!("{first}, \"other\", W/{second}"),
    ));
    let fourth = tag(&put("4", "If-None-Match", &first));
    let read = send(&up, &get);
    assert_eq!(read.body, b"4");
    assert_eq!(
        read.header("quorate-created"),
        Some(first.trim_matches('"'))
    );
    assert_eq!(
        read.header("quorate-modified"),
        Some(fourth.trim_matches('"'))
    );

    let cached = send(&up, &get.clone().header("If-None-Match", &fourth));
    assert_eq!(
        (cached.status, cached.header("etag")),
        (304, Some(fourth.as_str()))
    );
    assert_eq!(
        send(&up, &get.clone().header("If-None-Match", &third)).status,
        200
    );
    send(&up, &get.clone().header("If-Match", &third)).error(412);

    let listed = send(&up, &Request::get("/v1/kv?metadata")).json();
    assert_eq!(
        listed["items"][0]["metadata"]["modified"],
        fourth.trim_matches('"')
    );
    let printed = world.run(&["get", "k", "--json"]).code(0).json();
    assert_eq!(printed["created"], first.trim_matches('"'));

    let delete = |tag: &str| send(&up, &Request::delete("/v1/kv/k").header("If-Match", tag));
    delete(&third).error(412);
    assert_eq!(delete(&fourth).json()["existed"], true);
    put("x", "If-Match", &fourth).error(412);
    send(&up, &get).error(404);
}

#[test]
fn a_retried_conditional_write_gets_its_first_response() {
    let world = World::new();
    let up = world.alone();
    let client = send(&up, &Request::new("POST", "/v1/clients")).json();
    let key = |seq| format!("{}/{seq}", client["client"].as_str().unwrap());
    let old = tag(&send(&up, &Request::put("/v1/kv/k", "1")));
    for (seq, tags) in [(1, old.as_str()), (2, "*")] {
        let put = Request::put("/v1/kv/k?ttl=1h", "2").header("If-Match", tags);
        let put = put.header("Quorate-Request", &key(seq));
        let (first, again) = (send(&up, &put), send(&up, &put));
        assert_eq!((tag(&first), first.json()), (tag(&again), again.json()));
        assert_eq!(tag(&send(&up, &Request::get("/v1/kv/k"))), tag(&first));
    }
}

#[test]
fn a_tag_matches_nothing_in_a_group_that_started_again_empty() {
    let write = |value: &str| {
        let world = World::new();
        let up = world.alone();
        let tag = tag(&send(&up, &Request::put("/v1/kv/config", value)));
        (up, tag, world)
    };
    let ((_, old, _), (up, new, _world)) = (write("old"), write("new"));
    assert_ne!(old, new);
    let get = Request::get("/v1/kv/config").header("If-None-Match", &old);
    assert_eq!(send(&up, &get).body, b"new");
    let put = Request::put("/v1/kv/config", "x").header("If-Match", &old);
    send(&up, &put).error(412);
}
