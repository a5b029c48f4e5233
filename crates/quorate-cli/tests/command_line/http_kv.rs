//! The key-value routes of one peer, with their validation and access checks.

use std::time::{Duration, Instant};

use quorate_tests::{Request, World};
use serde_json::json;

fn index(cursor: &str) -> u64 {
    let parts: Vec<&str> = cursor.split('/').collect();
    assert_eq!(parts.len(), 3, "{cursor}");
    let lower_hex = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    assert!(
        parts[0].len() == 32 && parts[0].chars().all(lower_hex),
        "{cursor}"
    );
    parts[1].parse::<u64>().unwrap();
    parts[2].parse().unwrap()
}

#[test]
fn keys_and_values_may_be_arbitrary_bytes() {
    let world = World::new();
    let up = world.alone();
    let values: [&[u8]; 4] = [b"world", b"", b"\0\xff\r\n", &[7; 100_000]];
    let keys = [
        "hello",
        "a%2Fb%20%25",
        "%ff%00",
        "cas",
        ".",
        "%C3%A9",
        "a+b",
    ];
    for key in keys {
        let path = format!("/v1/kv/{key}");
        for value in values {
            let put = Request::put(&path, value).send(up.http).unwrap();
            assert_eq!(put.status, 200, "{put:?}");
            let got = Request::get(&path).send(up.http).unwrap();
            assert_eq!((got.status, got.body.as_slice()), (200, value));
            assert_eq!(got.header("content-type"), Some("application/octet-stream"));
            assert!(index(got.cursor()) >= index(put.cursor()));
        }
    }
    let plus = Request::get("/v1/kv/a%20b").send(up.http).unwrap();
    assert_eq!(plus.error(404), "not_found", "a plus in a path is a plus");
}

#[test]
fn deleting_succeeds_even_if_the_key_is_absent() {
    let world = World::new();
    let up = world.alone();
    let absent = Request::get("/v1/kv/x").send(up.http).unwrap();
    assert_eq!(absent.error(404), "not_found");
    index(absent.cursor());
    let delete = || Request::delete("/v1/kv/x").send(up.http).unwrap();
    let nothing = delete();
    assert_eq!(
        (nothing.status, nothing.json()["existed"].clone()),
        (200, json!(false))
    );
    let first = Request::put("/v1/kv/x", "1").send(up.http).unwrap();
    assert_eq!(
        first.json(),
        json!({"cursor": first.cursor(), "existed": false})
    );
    let second = Request::put("/v1/kv/x", "2").send(up.http).unwrap();
    assert_eq!(second.json()["existed"], true);
    assert_eq!(index(second.cursor()), index(first.cursor()) + 1);
    assert_eq!(delete().json()["existed"], true);
    assert_eq!(Request::get("/v1/kv/x").send(up.http).unwrap().status, 404);
}

#[test]
fn a_value_is_replaced_only_if_it_is_the_expected_one() {
    let world = World::new();
    let up = world.alone();
    let cas = |expect, value| {
        let request = json!({"expect": expect, "value": value});
        let answer = Request::post("/v1/kv/k/cas", &request)
            .send(up.http)
            .unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        index(answer.cursor());
        answer.json()
    };
    let (none, one, two) = (json!(null), json!("b25l"), json!("dHdv"));
    let told = |swapped: bool, current| json!({"swapped": swapped, "current": current});
    assert_eq!(cas(&one, &two), told(false, &none));
    assert_eq!(cas(&none, &one), told(true, &one));
    assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().body, b"one");
    assert_eq!(cas(&none, &two), told(false, &one));
    assert_eq!(cas(&one, &two), told(true, &two));
    assert_eq!(cas(&two, &none), told(true, &none));
    assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().status, 404);
    assert_eq!(cas(&none, &none), told(true, &none));
}

#[test]
fn a_malformed_request_is_refused_and_changes_nothing() {
    let world = World::new();
    let up = world.alone();
    let genesis = up.status()["genesis"].as_str().unwrap().to_owned();
    let post = |body: &str| {
        Request::new("POST", "/v1/kv/k/cas")
            .header("Content-Type", "application/json")
            .body(body)
    };
    let malformed = [
        post("{"),
        post("[]"),
        post("{\"expect\":null}"),
        post("{\"value\":null}"),
        post("{\"expect\":null,\"value\":null,\"more\":1}"),
        post("{\"expect\":\"b25\",\"value\":null}"),
        post("{\"expect\":\"b25l\\n\",\"value\":null}"),
        post("{\"expect\":1,\"value\":null}"),
        Request::new("POST", "/v1/kv/k/cas").body("{\"expect\":null,\"value\":\"\"}"),
        Request::put("/v1/kv/%zz", "x"),
        Request::put("/v1/kv/%f", "x"),
        Request::put("/v1/kv/", "x"),
        Request::put("/v1/kv/k?timeout_ms=0", "x"),
        Request::put("/v1/kv/k?timeout_ms=-1", "x"),
        Request::put("/v1/kv/k?timeout_ms=forever", "x"),
        Request::put("/v1/kv/k?timeout_ms=99999999999", "x"),
        Request::put("/v1/kv/k?timeout_ms=5&timeout_ms=5", "x"),
        Request::put("/v1/kv/k?consistency=local", "x"),
        Request::delete("/v1/kv/k?force"),
        Request::get("/v1/kv/k?consistency=strong"),
        Request::get("/v1/kv/k?consistency="),
        Request::get("/v1/kv/k?consistency=at_least:"),
        Request::get("/v1/kv/k?consistency=at_least:1/2"),
        Request::get(format!("/v1/kv/k?consistency=at_least:{genesis}/1/-2")),
        Request::get("/v1/watch?from=1/2/3"),
        Request::get("/v1/status?x=1"),
        Request::put(format!("/v1/kv/{}", "x".repeat(9_000)), "x"),
    ];
    for request in malformed {
        let answer = request.send(up.http).unwrap();
        assert_eq!(answer.error(400), "malformed", "{request:?}");
        index(answer.cursor());
    }
    let digest = Request::get("/v1/digest").send(up.http).unwrap().json();
    assert_eq!(
        Request::get("/v1/kv/k").send(up.http).unwrap().status,
        404,
        "{digest}"
    );
}

#[test]
fn unknown_paths_and_methods_are_refused() {
    let world = World::new();
    let up = world.alone();
    for path in ["/", "/v1", "/v2/kv/k", "/v1/status/x"] {
        let answer = Request::get(path).send(up.http).unwrap();
        assert_eq!(answer.error(404), "no_such_address", "{path}");
    }
    let wrong = [
        Request::new("POST", "/v1/kv/k"),
        Request::new("POST", "/v1/kv/cas"),
        Request::new("POST", "/v1/kv/k%2Fcas"),
        Request::delete("/v1/kv"),
        Request::put("/v1/status", ""),
        Request::delete("/healthz"),
    ];
    for request in wrong {
        assert_eq!(
            request.send(up.http).unwrap().error(405),
            "method",
            "{request:?}"
        );
    }
}

#[test]
fn an_oversized_body_is_refused_before_it_is_read() {
    let world = World::new();
    let up = world.alone();
    // The key and the overhead take 16 bytes.
    let limit = (1 << 20) - 16;
    // The client announces a large body and sends none. The server must not wait for it.
    let began = Instant::now();
    let announced = Request::put("/v1/kv/k", "").header("Content-Length", "999999999999");
    assert_eq!(announced.send(up.http).unwrap().error(413), "too_large");
    let announced = Request::new("POST", "/v1/kv/k/cas")
        .header("Content-Type", "application/json")
        .header("Content-Length", "999999999999");
    assert_eq!(announced.send(up.http).unwrap().error(413), "too_large");
    assert!(began.elapsed() < Duration::from_secs(20));
    // The client sends the whole body before it reads, and still gets the response.
    for size in [limit + 1, 3 * limit] {
        let answer = Request::put("/v1/kv/k", vec![b'x'; size])
            .send(up.http)
            .unwrap();
        assert_eq!(answer.error(413), "too_large", "{size}");
        index(answer.cursor());
    }
    // The client sends no `Content-Length`.
    let mut body = Vec::new();
    for _ in 0..40 {
        body.extend_from_slice(b"10000\r\n");
        body.extend_from_slice(&[b'x'; 0x10000]);
        body.extend_from_slice(b"\r\n");
    }
    let chunked = Request::put("/v1/kv/k", body)
        .header("Transfer-Encoding", "chunked")
        .without_length();
    assert_eq!(chunked.send(up.http).unwrap().error(413), "too_large");
    assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().status, 404);
    let most = vec![b'x'; limit];
    let fits = Request::put("/v1/kv/k", most.clone())
        .send(up.http)
        .unwrap();
    assert_eq!(fits.status, 200);
    assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().body, most);
}

#[test]
fn reads_have_the_requested_consistency() {
    let world = World::new();
    let up = world.alone();
    let put = Request::put("/v1/kv/k", "1").send(up.http).unwrap();
    let cursor = put.cursor();
    let how = ["linearizable", "local", &format!("at_least:{cursor}")];
    for consistency in how {
        let path = format!("/v1/kv/k?consistency={consistency}&timeout_ms=2000");
        let got = Request::get(path).send(up.http).unwrap();
        assert_eq!(
            (got.status, got.body.as_slice()),
            (200, &b"1"[..]),
            "{consistency}"
        );
    }
    let (genesis, place) = cursor.split_once('/').unwrap();
    let (term, at) = place.split_once('/').unwrap();
    let future = format!("{genesis}/{term}/{}", at.parse::<u64>().unwrap() + 100);
    let path = format!("/v1/kv/k?consistency=at_least:{future}&timeout_ms=200");
    let late = Request::get(path).send(up.http).unwrap();
    assert_eq!(late.error(504), "not_here_yet");
    assert_eq!(late.cursor(), cursor);
    let foreign = format!("{}/{place}", "0".repeat(32));
    for path in [
        format!("/v1/kv/k?consistency=at_least:{foreign}"),
        format!("/v1/watch?from={foreign}"),
    ] {
        let gone = Request::get(path).send(up.http).unwrap();
        assert_eq!(gone.error(410), "gone");
        assert_eq!(gone.cursor(), cursor, "it says where to go on");
    }
}

#[test]
fn requests_from_other_websites_are_refused() {
    let world = World::new();
    let up = world.alone();
    let foreign = [
        Request::put("/v1/kv/k", "x").header("Origin", "http://evil.example"),
        Request::put("/v1/kv/k", "x").header("Origin", &format!("http://{}:1", up.http.ip())),
        Request::put("/v1/kv/k", "x").header("Origin", "null"),
        Request::put("/v1/kv/k", "x").header("Host", "evil.example"),
        Request::put("/v1/kv/k", "x").header("Host", &format!("evil.example:{}", up.http.port())),
        Request::put("http://evil.example/v1/kv/k", "x"),
        Request::new("OPTIONS", "/v1/kv/k").header("Origin", "http://evil.example"),
    ];
    for request in foreign {
        assert_eq!(
            request.send(up.http).unwrap().error(403),
            "forbidden",
            "{request:?}"
        );
    }
    assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().status, 404);
    for host in ["localhost", "localhost:1", "127.0.0.1", "[::1]:80"] {
        let own = Request::get("/v1/status").header("Host", host);
        assert_eq!(own.send(up.http).unwrap().status, 200, "{host}");
    }
}

#[test]
fn serving_beyond_loopback_needs_a_token() {
    let world = World::new();
    let token = world.secret("token", "s3cret\n");
    let up = world.up(&["--bootstrap", "alone", "--http-token-file", &token]);
    let ask = |shown: Option<&str>| {
        let request = Request::put("/v1/kv/k", "x");
        let request = match shown {
            Some(shown) => request.header("Authorization", shown),
            None => request,
        };
        request.send(up.http).unwrap()
    };
    for wrong in [
        None,
        Some("Bearer s3cre"),
        Some("Bearer s3cret2"),
        Some("s3cret"),
    ] {
        let answer = ask(wrong);
        assert_eq!(answer.error(401), "unauthorized");
        assert_eq!(answer.header("www-authenticate"), Some("Bearer"));
    }
    assert_eq!(ask(Some("Bearer s3cret")).status, 200);
    let http = up.http.to_string();
    let get = ["get", "k", "--http", &http];
    world
        .run(&get)
        .fails(1, "token is missing or wrong", "--http-token-file");
    let with = world.run(&[&get[..], &["--http-token-file", &token]].concat());
    assert_eq!(with.code(0).out, "x");
}

#[test]
fn the_dashboard_needs_no_token_and_only_its_own_origin_is_accepted() {
    let world = World::new();
    let token = world.secret("token", "s3cret\n");
    let up = world.up(&["--bootstrap", "alone", "--http-token-file", &token]);
    for path in ["/ui", "/ui/app.js", "/ui/app.css"] {
        let page = Request::get(path).send(up.http).unwrap();
        assert_eq!(page.status, 200, "{path}");
        let policy = page.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        assert_eq!(page.header("quorate-cursor"), None);
    }
    let status = |request: Request| request.send(up.http).unwrap().status;
    let get = |path| Request::get(path).header("Authorization", "Bearer s3cret");
    let own = format!("http://{}", up.http);
    assert_eq!(
        status(Request::get("/v1/status").header("Origin", &own)),
        401
    );
    assert_eq!(status(get("/v1/status").header("Origin", &own)), 200);
    let proxied = || get("/v1/status").header("Origin", "https://proxy.example");
    assert_eq!(
        status(proxied().header("Sec-Fetch-Site", "same-origin")),
        200
    );
    assert_eq!(status(proxied().header("Sec-Fetch-Site", "same-site")), 403);
    assert_eq!(status(get("/v1/playground")), 404);
}

#[test]
fn a_peer_with_a_token_accepts_any_host() {
    let world = World::new();
    let token = world.secret("token", "s3cret\n");
    let up = world.up(&["--bootstrap", "alone", "--http-token-file", &token]);
    let named = Request::put("/v1/kv/k", "x").header("Host", "store-1:8080");
    assert_eq!(named.send(up.http).unwrap().error(401), "unauthorized");
    let named = named.header("Authorization", "Bearer s3cret");
    assert_eq!(named.send(up.http).unwrap().status, 200);
    let page = named.header("Origin", "http://store-2:8080");
    assert_eq!(page.send(up.http).unwrap().error(403), "forbidden");
    let http = format!("localhost:{}", up.http.port());
    let get = world.run(&["get", "k", "--http", &http, "--http-token-file", &token]);
    assert_eq!(get.code(0).out, "x");
}

#[test]
fn keys_may_contain_slashes() {
    let world = World::new();
    let up = world.alone();
    for key in ["users/1", "/rooted", "a//b/", "certs/cas", "a/cas/b"] {
        let path = format!("/v1/kv/{key}");
        world.run(&["put", key, "one"]).code(0);
        assert_eq!(Request::get(&path).send(up.http).unwrap().body, b"one");
        let swap = json!({"expect": "b25l", "value": "dHdv"});
        let swapped = Request::post(format!("{path}/cas"), &swap).send(up.http);
        assert_eq!(swapped.unwrap().json()["swapped"], true, "{key}");
        assert_eq!(world.run(&["get", key]).code(0).out, "two");
        let put = Request::put(&path, "three").send(up.http).unwrap();
        assert_eq!(put.json()["existed"], true);
        let deleted = Request::delete(&path).send(up.http).unwrap();
        assert_eq!(deleted.json()["existed"], true);
    }
    assert_eq!(world.run(&["list"]).code(0).out, "");
}

#[test]
fn a_precondition_is_honoured_or_fails_with_412() {
    let world = World::new();
    let up = world.alone();
    let date = "Sat, 29 Oct 1994 19:43:31 GMT";
    // The method, the header, the status, and the value afterwards. A PUT writes its row number.
    let steps = [
        ("PUT", ("If-Match", "*"), 412, None),
        ("DELETE", ("If-Match", "*"), 412, None),
        ("DELETE", ("If-None-Match", "*"), 200, None),
        ("PUT", ("If-None-Match", "*"), 200, Some("3")),
        ("PUT", ("If-None-Match", "*"), 412, Some("3")),
        ("PUT", ("If-None-Match", "\"*\""), 412, Some("3")),
        ("PUT", ("If-Match", "\"tag\""), 412, Some("3")),
        ("PUT", ("If-Unmodified-Since", date), 412, Some("3")),
        ("DELETE", ("If-Match", "\"tag\""), 412, Some("3")),
        ("DELETE", ("If-None-Match", "*"), 412, Some("3")),
        ("GET", ("If-None-Match", "*"), 304, Some("3")),
        ("GET", ("If-None-Match", "\"tag\""), 200, Some("3")),
        ("GET", ("If-Match", "\"tag\""), 412, Some("3")),
        ("PUT", ("If-Match", "*"), 200, Some("13")),
        ("DELETE", ("If-Match", "*"), 200, None),
    ];
    for (row, (method, (name, condition), status, after)) in steps.into_iter().enumerate() {
        let mut request = Request::new(method, "/v1/kv/k").header(name, condition);
        if method == "PUT" {
            request = request.body(row.to_string());
        }
        assert_eq!(request.send(up.http).unwrap().status, status, "row {row}");
        let got = Request::get("/v1/kv/k").send(up.http).unwrap();
        let value = (got.status == 200).then_some(&got.body[..]);
        assert_eq!(value, after.map(str::as_bytes), "row {row}");
    }
    let swap = Request::post("/v1/kv/k/cas", &json!({"expect": null, "value": ""}));
    let refused = swap.header("If-Match", "*").send(up.http).unwrap();
    assert_eq!(refused.error(412), "precondition_failed");
}

#[test]
fn no_response_may_be_cached_or_sniffed() {
    let world = World::new();
    let up = world.alone();
    for request in [
        Request::put("/v1/kv/k", "<script>"),
        Request::get("/v1/kv/k"),
        Request::get("/v1/kv/absent"),
        Request::get("/v1/watch"),
        Request::get("/v1/export"),
        Request::get("/nowhere"),
        Request::get("/v1/status").header("Origin", "null"),
    ] {
        let head = request.open(up.http).unwrap();
        assert_eq!(head.header("cache-control"), Some("no-store"));
        assert_eq!(head.header("x-content-type-options"), Some("nosniff"));
    }
}

#[test]
fn a_partial_put_is_refused_and_a_date_is_ignored_beside_a_tag() {
    let world = World::new();
    let up = world.alone();
    let put = |body: &str| Request::put("/v1/kv/a", body);
    let whole = put("hello world").header("Content-Range", "bytes 0-10/11");
    let written = whole.send(up.http).unwrap();
    for range in ["bytes 6-10/11", "bytes 0-4/11", "bytes 0-4/*", "nonsense"] {
        let partial = put("world").header("Content-Range", range);
        assert_eq!(partial.send(up.http).unwrap().status, 400, "{range}");
    }
    assert_eq!(world.run(&["get", "a"]).out, "hello world");
    let both = put("new").header("If-Match", written.header("etag").unwrap());
    let both = both.header("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT");
    assert_eq!(both.send(up.http).unwrap().status, 200);
    assert_eq!(both.send(up.http).unwrap().status, 412);
}

#[test]
fn a_wrong_method_is_answered_with_the_allowed_ones() {
    let world = World::new();
    let up = world.alone();
    for (method, path, allowed) in [
        ("POST", "/v1/kv/a", "GET, HEAD, PUT, DELETE"),
        ("PATCH", "/v1/kv/a", "GET, HEAD, PUT, DELETE"),
        ("DELETE", "/v1/kv", "GET, HEAD, DELETE"),
        ("GET", "/v1/import", "POST"),
    ] {
        let answer = Request::new(method, path).send(up.http).unwrap();
        assert_eq!(
            (answer.status, answer.header("allow")),
            (405, Some(allowed))
        );
    }
}
