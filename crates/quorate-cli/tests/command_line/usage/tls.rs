//! The HTTP API over TLS.

use std::{io::Write as _, net::TcpStream};

use quorate_tests::{Request, Up, World, finish, settles};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// Returns the parameters of a certificate for `localhost`.
fn parameters(is_ca: bool) -> CertificateParams {
    let mut parameters = CertificateParams::new(["localhost".to_owned()]).unwrap();
    if is_ca {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    parameters
}

/// Writes a self-signed certificate and its key, and returns their paths.
fn self_signed(world: &World, name: &str, parameters: &CertificateParams) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    (
        world.secret(&format!("{name}.crt"), &certificate),
        world.secret(&format!("{name}.key"), &key.serialize_pem()),
    )
}

fn arguments<'a>(cert: &'a str, key: &'a str) -> [&'a str; 6] {
    [
        "up",
        "--memory",
        "--http-tls-cert",
        cert,
        "--http-tls-key",
        key,
    ]
}

fn serve(command: std::process::Command) -> Up {
    let mut peer = Up::spawn(command);
    let line = peer.wait_line(|line| line.starts_with("http "));
    peer.http = line.split_once("https://").unwrap().1.parse().unwrap();
    peer.wait_line(|line| line.contains("ready: "));
    peer
}

#[test]
fn clients_verify_the_issuer_and_the_name() {
    let (world, remote) = (World::new(), World::new());
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut authority = parameters(true);
    (authority.distinguished_name).push(rcgen::DnType::CommonName, "test authority");
    let ca = world.secret("ca", &authority.self_signed(&ca_key).unwrap().pem());
    let issued = parameters(false).signed_by(&key, &Issuer::new(authority, ca_key));
    // One file with both, as Windows saves it.
    let text = format!("\u{feff}{}{}", issued.unwrap().pem(), key.serialize_pem());
    let both = world.secret("both", &text.replace('\n', "\r\n"));
    let peer = serve(world.command(&arguments(&both, &both)));
    let by_name = format!("https://localhost:{}", peer.http.port());
    let by_address = format!("https://{}", peer.http);

    let watch = Up::spawn(world.command(&["watch", "--from", "0/0"]));
    world.run(&["put", "k", "v"]).code(0);
    watch.wait_line(|line| line == "k = v");
    world.run(&["get", "k", "--http", &by_address]).code(0);

    let get = |url: &str, ca: &str| remote.run(&["get", "k", "--http", url, "--http-ca-file", ca]);
    assert_eq!(get(&by_name, &ca).code(0).out, "v");
    get(&by_address, &ca).fails(1, "not valid for name", "subjectAltName");
    let (other, _) = self_signed(&world, "other", &parameters(true));
    get(&by_name, &other).fails(1, "not from a trusted issuer", "--http-ca-file");
    for (roots, code) in [(&ca, 0), (&other, 1)] {
        let mut command = remote.command(&["get", "k", "--http", &by_name]);
        command.env("SSL_CERT_FILE", roots);
        finish(command, b"").code(code);
    }
}

#[test]
fn a_self_signed_certificate_is_its_own_ca_file_until_it_expires() {
    let mut expired = parameters(true);
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    for (parameters, code) in [(parameters(true), 0), (expired, 1)] {
        let world = World::new();
        let (cert, key) = self_signed(&world, "peer", &parameters);
        let peer = serve(world.command(&arguments(&cert, &key)));
        let url = format!("https://localhost:{}", peer.http.port());
        let ran = world.run(&["status", "--http", &url, "--http-ca-file", &cert]);
        assert_eq!(ran.code(code).err.contains("expired"), code == 1);
    }
}

#[test]
fn the_wrong_scheme_is_explained() {
    let (world, other) = (World::new(), World::new());
    let (cert, key) = self_signed(&world, "peer", &parameters(false));
    let secure = serve(world.command(&arguments(&cert, &key)));
    let response = Request::get("/v1/status").send(secure.http).unwrap();
    assert_eq!(response.status, 400);
    assert_eq!(response.json()["error"], "tls_required");
    let ran = world.run(&["status", "--http", &secure.http.to_string()]);
    ran.fails(2, "serves HTTPS", "https://");
    let plain = other.alone();
    let ran = other.run(&["status", "--http", &format!("https://{}", plain.http)]);
    ran.fails(1, "does not serve TLS", "use http://");
}

#[test]
fn unusable_pem_files_are_explained() {
    let world = World::new();
    let (cert, key) = self_signed(&world, "peer", &parameters(false));
    let (_, other_key) = self_signed(&world, "other", &parameters(false));
    let text = std::fs::read_to_string(&key).unwrap();
    let short = world.secret("short", &text[..100]);
    let encrypted = world.secret("locked", &text.replace("PRIVATE", "ENCRYPTED PRIVATE"));
    let missing = world.path("missing").display().to_string();
    for (cert, key, code, says) in [
        (
            &cert,
            &other_key,
            6,
            "is not the key of the first certificate",
        ),
        (&key, &cert, 6, "holds a private key, but no certificate"),
        (&cert, &cert, 6, "holds a certificate, but no private key"),
        (&cert, &short, 6, "cut short"),
        (&cert, &encrypted, 6, "encrypted key"),
        (&missing, &key, 1, "cannot read --http-tls-cert"),
    ] {
        let ran = world.run(&arguments(cert, key)).fails(code, says, "hint: ");
        assert!(!ran.err.contains(&text[40..60]));
    }
    let alone = world.run(&["up", "--http-tls-cert", &cert]);
    alone.fails(2, "required", "--http-tls-key");
}

#[test]
fn unfinished_handshakes_count_towards_the_connection_limit() {
    let world = World::new();
    let (cert, key) = self_signed(&world, "peer", &parameters(false));
    let mut command = std::process::Command::new("sh");
    command.args(["-c", "ulimit -n 128 && exec \"$@\"", "sh"]);
    command.arg(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments(&cert, &key));
    command.env("XDG_DATA_HOME", world.home());
    command.env("XDG_RUNTIME_DIR", world.runtime());
    let peer = serve(command);
    let stall = |_| {
        let mut stream = TcpStream::connect(peer.http).unwrap();
        stream.write_all(&[0x16]).unwrap();
        stream
    };
    settles("a refusal over TLS", || {
        let _stalled: Vec<TcpStream> = (0..16).map(stall).collect();
        let ran = world.run(&["get", "k"]);
        let refused = ran.err.contains("limit of 16 open HTTP connections");
        refused.then_some(()).ok_or(ran.err)
    });
    settles("the slots are free", || world.run(&["status"]).success());
}

#[test]
#[ignore = "slow"]
fn a_renewed_certificate_is_served_and_a_mismatched_one_is_not() {
    let world = World::new();
    let (cert, key) = self_signed(&world, "peer", &parameters(true));
    let old = world.secret("old", &std::fs::read_to_string(&cert).unwrap());
    let peer = serve(world.command(&arguments(&cert, &key)));
    let url = format!("https://localhost:{}", peer.http.port());
    let status = |ca: &str| world.run(&["status", "--http", &url, "--http-ca-file", ca]);
    let (new_cert, new_key) = self_signed(&world, "new", &parameters(true));
    std::fs::rename(new_cert, &cert).unwrap();
    peer.wait_line(|line| line.contains("still serving the previous certificate"));
    status(&old).code(0);
    std::fs::rename(new_key, &key).unwrap();
    peer.signal("HUP");
    peer.wait_line(|line| line.contains("loaded a renewed certificate"));
    status(&cert).code(0);
    status(&old).code(1);
    // A local client still has the fingerprint from the start.
    world.run(&["status"]).code(0);
}
