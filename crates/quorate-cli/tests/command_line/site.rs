//! `quorate up --http-site`: a built page, and the URLs among which it fails over.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::Command,
};

use quorate_tests::{Request, Response, Up, World, eventually, finish};

const PAGE: &str = "<!doctype html><title>one</title>";
const SCRIPT: &str = "assets/index-B1xq_9Tz.js";
const APP_LINKS: &str = "/.well-known/apple-app-site-association";

/// Writes a site, and returns its directory.
fn build(world: &World) -> String {
    let script = "console.log(1);\n".repeat(100);
    for (name, text) in [
        ("index.html", PAGE),
        (SCRIPT, &script),
        ("assets/my-original.js", "1"),
        ("docs/index.html", "docs"),
        ("caf\u{e9} 100%.txt", "coffee"),
        ("old.cjs", "1"),
        (&APP_LINKS[1..], "{}"),
        ("..2027/config.json", "{}"),
        (".env", "secret"),
        (".git/config", "secret"),
        ("../outside.txt", "secret"),
    ] {
        let path = world.path("dist").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    world.path("dist").to_str().unwrap().to_owned()
}

fn get(peer: &Up, path: &str, headers: &[(&str, &str)]) -> Response {
    let add = |request: Request, (name, value): &(&str, &str)| request.header(name, value);
    let request = headers.iter().fold(Request::get(path), add);
    request.send(peer.http).unwrap()
}

/// Returns the head of the response to a GET of the page.
fn exchange(peer: &Up, host: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(peer.http).unwrap();
    write!(stream, "GET / HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n")
}

fn has_problem(peer: &Up, cause: &str) -> bool {
    let problems = peer.status()["alarms"].to_string();
    problems.contains("refused_site") && problems.contains(cause)
}

#[test]
fn files_have_types_etags_compression_caching_and_the_given_headers() {
    let world = World::new();
    let policy = "default-src 'self', img-src *";
    let mut command = world.command(&["up", "--memory", "--http-site", &build(&world)]);
    command.env(
        "QUORATE_UP_HTTP_SITE_HEADER",
        format!("'Content-Security-Policy: {policy}'\nX-Many: 1\nx-many: 2"),
    );
    let peer = Up::start(command);

    let page = get(&peer, "/", &[]);
    assert_eq!(page.body, PAGE.as_bytes());
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    assert_eq!(page.header("cache-control"), Some("no-cache"));
    assert_eq!(page.header("content-security-policy"), Some(policy));
    let whole = exchange(&peer, "localhost", "Connection: close\r\n");
    assert!(whole.contains("x-many: 1") && whole.contains("x-many: 2"));
    for (range, status) in [
        ("bytes=-5", 206),
        ("bytes=5-1000", 206),
        ("bytes=-1000", 200),
        ("bytes=0-1,5-6", 200),
        ("items=0-5", 200),
        ("bytes=1000-", 416),
    ] {
        let response = get(&peer, "/", &[("Range", range)]);
        let is_whole = response.body == PAGE.as_bytes();
        assert!(
            response.status == status || (status == 200 && is_whole),
            "{range}"
        );
    }
    for (path, kind) in [("/old.cjs", "javascript"), (APP_LINKS, "json")] {
        assert!(
            get(&peer, path, &[])
                .header("content-type")
                .unwrap()
                .contains(kind)
        );
    }
    let etag = page.header("etag").unwrap();
    assert_eq!(get(&peer, "/", &[("If-None-Match", etag)]).status, 304);
    for (condition, status) in [(etag, 206), ("\"other\"", 200)] {
        let part = get(
            &peer,
            "/",
            &[("Range", "bytes=0-1"), ("If-Range", condition)],
        );
        assert_eq!(part.status, status);
    }

    let script = get(&peer, &format!("/{SCRIPT}"), &[("Accept-Encoding", "gzip")]);
    assert_eq!(script.header("content-encoding"), Some("gzip"));
    assert!(script.body.len() < 100 && script.body.starts_with(&[0x1f, 0x8b]));
    assert!(
        script
            .header("content-type")
            .unwrap()
            .contains("javascript")
    );
    // The copy of so young a file may not have ended.
    assert_eq!(script.header("cache-control"), Some("no-cache"));
    let plain = get(&peer, "/assets/my-original.js", &[]);
    assert_eq!(plain.header("cache-control"), Some("no-cache"));
    assert_eq!(get(&peer, "/caf%C3%A9%20100%25.txt", &[]).body, b"coffee");
    let status = get(&peer, "/v1/status", &[]);
    assert_eq!(status.header("cache-control"), Some("no-store"));
    assert_eq!(status.header("content-security-policy"), None);
}

#[test]
fn deep_links_get_the_page_and_nothing_else_leaves_the_directory() {
    let world = World::new();
    let site = build(&world);
    #[cfg(unix)]
    for (target, link) in [
        ("../outside.txt", "out.txt"),
        (".env", "env.txt"),
        (".", "loop"),
        ("..2027", "..data"),
        ("..data/config.json", "config.json"),
    ] {
        std::os::unix::fs::symlink(target, world.path("dist").join(link)).unwrap();
    }
    let peer = world.up(&["--http-site", &site]);
    let html = [("Accept", "text/html")];
    assert_eq!(get(&peer, "/rooms/5", &[]).body, PAGE.as_bytes());
    assert_eq!(get(&peer, "/users/ann.lee", &html).body, PAGE.as_bytes());
    assert_eq!(get(&peer, "/docs/", &[]).body, b"docs");
    #[cfg(unix)]
    assert_eq!(get(&peer, "/config.json", &[]).body, b"{}");
    fs::create_dir(world.path("dist/.well-known/acme-challenge")).unwrap();
    fs::write(world.path("dist/.well-known/acme-challenge/a"), "key").unwrap();
    eventually("the challenge", || {
        (get(&peer, "/.well-known/acme-challenge/a", &[]).body == b"key").then_some(())
    });
    assert_eq!(
        get(&peer, "/docs?a", &[]).header("location"),
        Some("./docs/?a")
    );
    for path in [
        "/assets/gone.js",
        "/out.txt",
        "/env.txt",
        "/loop/index.html",
    ] {
        assert_eq!(
            get(&peer, path, &[]).error(404),
            "no_such_address",
            "{path}"
        );
    }
    for path in [
        "/.env",
        "/..data/config.json",
        "/.well-known/none",
        "/%2egit/config",
        "/../outside.txt",
        "/..%2foutside.txt",
        "/v1/none",
    ] {
        assert_eq!(
            get(&peer, path, &html).error(404),
            "no_such_address",
            "{path}"
        );
    }
    assert_eq!(Request::put("/", "x").send(peer.http).unwrap().status, 405);
}

#[test]
#[ignore = "slow"]
fn a_new_build_replaces_the_old_one_once_it_has_a_page() {
    let world = World::new();
    let peer = world.up(&["--http-site", &build(&world)]);
    let index = world.path("dist/index.html");
    let time = fs::metadata(&index).unwrap().modified().unwrap();
    let etag = get(&peer, "/", &[]).header("etag").unwrap().to_owned();
    fs::remove_file(&index).unwrap();
    eventually("the peer misses the page", || {
        assert_eq!(get(&peer, "/", &[]).body, PAGE.as_bytes());
        has_problem(&peer, "old files").then_some(())
    });
    // A reproducible build gives every version the same time, and here also the same size.
    fs::write(&index, PAGE.replace("one", "two")).unwrap();
    let file = fs::File::options().write(true).open(&index).unwrap();
    file.set_modified(time).unwrap();
    let new = eventually("the new page is served", || {
        Some(get(&peer, "/", &[("If-None-Match", &etag)])).filter(|page| page.status == 200)
    });
    assert_eq!(new.body, PAGE.replace("one", "two").as_bytes());
}

#[test]
#[ignore = "slow"]
fn slow_downloads_keep_only_a_limited_amount_of_replaced_files() {
    // The sockets' buffers hold much less than one file, and the limit less than two.
    const LENGTH: usize = 24 << 20;
    let world = World::new();
    let site = build(&world);
    let peer = Up::start(world.command(&["up", "--memory", "--http-site", &site]));
    let mut downloads = Vec::new();
    for version in 0..3 {
        fs::write(world.path("video"), vec![version; LENGTH]).unwrap();
        fs::rename(world.path("video"), world.path("dist/video.mp4")).unwrap();
        eventually("the new file", || {
            let first = get(&peer, "/video.mp4", &[("Range", "bytes=0-0")]);
            (first.body == [version]).then_some(())
        });
        let mut download = TcpStream::connect(peer.http).unwrap();
        let request = b"GET /video.mp4 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        download.write_all(request).unwrap();
        download.read_exact(&mut [0]).unwrap();
        downloads.push(download);
    }
    let is_complete = |mut download: TcpStream| {
        let mut response = Vec::new();
        download.read_to_end(&mut response).is_ok() && response.len() > LENGTH
    };
    let complete = Vec::from_iter(downloads.into_iter().map(is_complete));
    assert_eq!(complete, [false, true, true]);
}

#[test]
fn a_site_that_contains_a_path_of_the_peer_fails_the_start() {
    let world = World::new();
    let site = build(&world);
    let refuses = |mut command: Command, label: &str| {
        command.current_dir(&site);
        let ran = finish(command, b"").code(2);
        let is_named = ran.err.contains(label) && ran.err.contains("anybody can read");
        assert!(is_named, "{label}: {ran:?}");
    };
    let up = |options: &[&str]| world.command(&[&["up", "--http-site=."], options].concat());
    let write = |name: &str, text: &str| fs::write(format!("{site}/{name}"), text).unwrap();

    write("quorate.toml", "http-site = \".\"");
    refuses(world.command(&["up", "--config=quorate.toml"]), "--config");
    write("peers", "127.0.0.1:1");
    refuses(up(&["--peer=@peers"]), "--peer");
    refuses(up(&["--backup=backups"]), "--backup");
    refuses(up(&[&format!("--backup=file://{site}/b")]), "--backup");
    world
        .run(&["backup", "keygen", &format!("{site}/key")])
        .code(0);
    let encrypted = ["--backup=../backups", "--backup-key-file=key"];
    refuses(up(&encrypted), "--backup-key-file");
    for (variable, value, label) in [
        ("QUORATE_UP_CONFIG", "quorate.toml", "--config"),
        ("QUORATE_UP_AUDIT_LOG", "audit", "--audit-log"),
        ("XDG_DATA_HOME", &site, "the default data directory"),
        ("XDG_RUNTIME_DIR", &site, "the rendezvous directory"),
        ("AWS_CONFIG_FILE", "peers", "AWS_CONFIG_FILE"),
    ] {
        let mut command = up(&[]);
        command.env(variable, value);
        refuses(command, label);
    }

    // A dotfile is never served, so the site may contain it.
    write(".quorate.toml", "http-site = \".\"");
    let peer = world.up(&["--config", &format!("{site}/.quorate.toml")]);
    assert_eq!(get(&peer, "/", &[]).body, PAGE.as_bytes());
    assert_eq!(get(&peer, "/.quorate.toml", &[]).status, 404);
}

#[cfg(unix)]
#[test]
#[ignore = "slow"]
fn a_link_that_is_pointed_at_the_data_later_leaves_the_old_site_in_place() {
    let world = World::new();
    let (site, link) = (build(&world), world.path("current"));
    fs::create_dir(world.path("app")).unwrap();
    fs::write(world.path("app/index.html"), "two").unwrap();
    std::os::unix::fs::symlink(site, &link).unwrap();
    let data = world.path("app/data").display().to_string();
    let options = ["--http-site", link.to_str().unwrap(), "--data-dir", &data];
    let mut peer = world.up(&options);

    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(world.path("app"), &link).unwrap();
    eventually("the refusal", || {
        assert_eq!(get(&peer, "/", &[]).body, PAGE.as_bytes());
        let is_refusal = |line: &String| line.contains("--data-dir is inside the site");
        peer.lines().iter().any(is_refusal).then_some(())
    });
    assert_eq!(get(&peer, "/data/identity", &[]).body, PAGE.as_bytes());

    peer.stop("TERM");
    let peer = world.up(&options);
    assert_eq!(get(&peer, "/data/identity", &[]).body, PAGE.as_bytes());
    assert!(has_problem(&peer, "inside the site"));
}

#[test]
fn the_previous_build_outlasts_a_restart_during_and_after_a_copy() {
    const NEXT: &str = "assets/index-C2yr_8Uw.js";
    let world = World::new();
    let (site, data) = (build(&world), world.path("data").display().to_string());
    let options = ["--http-site", &site, "--data-dir", &data];
    let mut peer = world.up(&options);
    let old_script = get(&peer, &format!("/{SCRIPT}"), &[]).body;
    eventually("the build is stored", || {
        world.path("data/site-cache").exists().then_some(())
    });
    peer.kill();

    let page = format!(r#"<script src="/{NEXT}"></script>"#);
    fs::remove_file(world.path("dist").join(SCRIPT)).unwrap();
    fs::write(world.path("dist/index.html"), &page).unwrap();
    let mut peer = world.up(&options);
    eventually("the refusal", || {
        has_problem(&peer, "old files").then_some(())
    });
    assert_eq!(get(&peer, "/", &[]).body, PAGE.as_bytes());
    peer.kill();

    fs::write(world.path("dist").join(NEXT), "console.log(2);\n").unwrap();
    for _ in 0..2 {
        let mut peer = world.up(&options);
        assert_eq!(get(&peer, "/", &[]).body, page.as_bytes());
        assert_eq!(get(&peer, &format!("/{SCRIPT}"), &[]).body, old_script);
        assert!(!has_problem(&peer, ""));
        peer.kill();
    }
}

#[test]
#[ignore = "slow"]
fn a_refused_build_is_a_problem_and_the_peer_starts() {
    let world = World::new();
    let site = build(&world);
    fs::write(world.path("dist/docs/metrics"), "").unwrap();
    let video = fs::File::create(world.path("dist/video.mp4")).unwrap();
    video.set_len(129 << 20).unwrap();
    let causes = [
        ("/missing", "build it first"),
        ("/assets", "has no index.html"),
        ("/docs", "uses that path"),
        ("", "over 128 MiB"),
    ];
    let [.., peer] = causes.map(|(below, cause)| {
        let options = ["up", "--memory", "--http-site", &format!("{site}{below}")];
        let peer = Up::start(world.command(&options));
        eventually(cause, || has_problem(&peer, cause).then_some(()));
        assert_eq!(get(&peer, "/", &[]).error(503), "no_site");
        peer
    });
    video.set_len(1).unwrap();
    eventually("the page", || {
        (get(&peer, "/", &[]).status == 200).then_some(())
    });
    assert!(!has_problem(&peer, ""));
}

#[test]
fn a_name_of_a_cluster_keeps_its_connection() {
    let world = World::new();
    let token = world.path("token").display().to_string();
    world.run(&["backup", "keygen", &token]).code(0);
    let site = build(&world);
    let options = [
        "up",
        "--memory",
        "--http-site",
        &site,
        "--http-token-file",
        &token,
    ];
    let head = exchange(
        &Up::start(world.command(&options)),
        "a.svc.cluster.local:80",
        "",
    );
    assert!(head.contains(" 200 ") && !head.contains("close"), "{head}");
}

#[test]
fn an_unusable_option_fails_the_start_with_its_cause() {
    let world = World::new();
    let site = build(&world);
    let data = format!("{site}/.well-known/data");
    let refuses = |arguments: &[&str], cause: &str| {
        let ran = world.run(&[&["up"], arguments].concat()).code(2);
        assert!(ran.err.contains(cause), "{ran:?}");
    };
    refuses(
        &["--http-site", &site, "--http-site-header", "'A: b"],
        "quotes",
    );
    refuses(
        &["--http-site", &site, "--data-dir", &data],
        "anybody can read",
    );
    refuses(
        &["--http-site", &site, "--http-site-header", "ETag: 1"],
        "for each file",
    );
    refuses(&["--http-site-header", "A: b"], "but no site");
    refuses(&["--http-advertise", "ftp://a"], "cannot advertise");
    refuses(&["--lan-name", "a.b"], "inner hyphens");
    refuses(&["--lan-name", "Chat.local."], "--lan-name");
}

#[test]
#[ignore = "slow"]
fn members_list_and_admit_each_other_even_after_one_has_stopped() {
    let world = World::new();
    let options = ["--expect", "3", "--http-site", &build(&world)];
    let advertised = [
        &options[..],
        &["--http-advertise", "HTTPS://Shop.example:443/a/"],
    ]
    .concat();
    let mut peers = [
        world.up(&options),
        world.up(&options),
        world.up(&advertised),
    ];
    let origin = format!("http://{}", peers[0].http);
    let admits = |peer: &Up, origin: &str| {
        let response = get(peer, "/v1/status", &[("Origin", origin)]);
        response.header("access-control-allow-origin") == Some(origin)
    };
    let lists = |peer: &Up, url: &str| {
        let urls = get(peer, "/v1/addresses", &[]).json()["urls"].to_string();
        urls.contains(&format!("\"{url}\""))
    };
    eventually("the members know each other", || {
        let is_listed = lists(&peers[1], &origin) && lists(&peers[1], "https://shop.example/a");
        (is_listed && admits(&peers[1], &origin)).then_some(())
    });
    let etag = |peer: &Up| get(peer, "/", &[]).header("etag").unwrap().to_owned();
    assert_eq!(etag(&peers[0]), etag(&peers[1]));
    peers[0].stop("TERM");
    eventually("the URL is gone", || {
        (!lists(&peers[1], &origin)).then_some(())
    });
    assert!(admits(&peers[1], &origin.replace("127.0.0.1", "localhost")));
    for foreign in ["http://127.0.0.1:1", "https://shop.example"] {
        assert!(!admits(&peers[1], foreign), "{foreign}");
    }
}
