//! A backup in a cloud store: slow links, errors, certificates, credentials and versioning.
//!
//! Every endpoint, including that of each metadata service, is a mock on loopback.

mod mock;

use std::{fs, process::Command, sync::Arc, time::Instant};

use futures::TryStreamExt;
use quorate::{
    backup::store::{Reader, StoreConfig, StoreError, Target},
    with_causes,
};
use quorate_tests::{Ran, Up, World, eventually, finish};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use self::mock::{Mock, Reply};
use crate::command_line::backup_owners::{snapshot, writer};

const URL: &str = "s3://bucket/shop";
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "VARIABLE"),
    ("AWS_SECRET_ACCESS_KEY", "secret"),
];
const STATUS: &[&str] = &["backup", "status", URL, "--no-cache"];
const ONE_MEGABIT: u32 = 125_000;

type Variables<'a> = &'a [(&'a str, &'a str)];

fn config(store: &Mock) -> StoreConfig {
    let config = StoreConfig::parse(URL).unwrap().plaintext();
    let config = KEYS.iter().fold(config, |all, it| all.option(it.0, it.1));
    config.option("aws_endpoint_url_s3", &store.url())
}

/// Returns bytes that do not compress.
fn noise(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let mut stream = blake3::Hasher::new().update(&[seed]).finalize_xof();
    stream.fill(&mut bytes);
    bytes
}

/// A machine without any cloud settings, a store, and a metadata service.
struct Cloud {
    world: World,
    store: Mock,
    metadata: Mock,
}

impl Cloud {
    /// The store has a backup with three snapshots.
    fn new() -> Self {
        let (world, store, metadata) = (World::new(), Mock::start(), Mock::start());
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let writer = writer(&config(&store)).await.unwrap();
            for index in 1..=3 {
                let parts = vec![noise(index, 10)];
                snapshot(&writer, index.into(), parts).await.unwrap();
            }
        });
        Self {
            world,
            store,
            metadata,
        }
    }

    fn command(&self, arguments: &[&str], variables: Variables<'_>) -> Command {
        let mut command = self.world.command(arguments);
        let metadata = format!("127.0.0.1:{}", self.metadata.port);
        command
            .env_clear()
            .env("HOME", self.world.home())
            .env("XDG_RUNTIME_DIR", self.world.runtime())
            .env("AZURE_STORAGE_ACCOUNT_NAME", "test")
            .envs(["AWS_ENDPOINT", "AZURE_ENDPOINT"].map(|it| (it, self.store.url())))
            .env("GOOGLE_BASE_URL", self.store.url())
            .envs(
                ["AWS_METADATA_ENDPOINT", "IDENTITY_ENDPOINT"].map(|it| (it, self.metadata.url())),
            )
            .envs(["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|it| (it, &metadata)))
            .envs(variables.iter().copied());
        command
    }

    fn run(&self, arguments: &[&str], variables: Variables<'_>) -> Ran {
        self.store.take("");
        finish(self.command(arguments, variables), b"")
    }

    fn run_with_keys(&self, arguments: &[&str], variables: Variables<'_>) -> Ran {
        self.run(arguments, &[&KEYS, variables].concat())
    }

    fn write_aws(&self, file: &str, text: &str) {
        let directory = self.world.home().join(".aws");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(file), text).unwrap();
    }

    #[track_caller]
    fn assert_sent(&self, texts: &[&str]) {
        let head = self.store.take("").pop().unwrap();
        assert!(texts.iter().all(|text| head.contains(text)), "{head}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn eight_uploads_at_one_megabit_outlast_the_idle_timeout() {
    let store = Mock::start();
    let config = config(&store).option("read_timeout", "1500ms");
    let writer = writer(&config).await.unwrap();
    store.state().rate = Some(ONE_MEGABIT);
    let parts = (0..8).map(|seed| noise(seed, 100_000)).collect();
    snapshot(&writer, 1, parts).await.unwrap();
    assert_eq!(store.take("PUT /bucket/shop/part/").len(), 8);
}

#[tokio::test]
#[ignore = "slow"]
async fn eight_downloads_at_one_megabit_outlast_the_idle_timeout() {
    let store = Mock::start();
    let parts: Vec<_> = (0..8).map(|seed| noise(seed, 75_000)).collect();
    let writer = writer(&config(&store)).await.unwrap();
    snapshot(&writer, 1, parts.clone()).await.unwrap();
    store.state().rate = Some(ONE_MEGABIT);
    let config = config(&store).option("read_timeout", "1500ms");
    let reader = Reader::open(&config).await.unwrap();
    let plan = reader.plan(None, Target::Latest).await.unwrap();
    let read = reader.parts(plan.snapshot.as_ref().unwrap());
    assert_eq!(read.try_collect::<Vec<_>>().await.unwrap(), parts);
    assert_eq!(store.take("GET /bucket/shop/part/").len(), 8);
}

#[track_caller]
fn assert_stalled(error: &StoreError) {
    let text = with_causes(error);
    assert!(text.contains("no bytes moved"), "{text}");
    assert!(error.is_transient() && error.hint().contains("AWS_READ_TIMEOUT"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_download_that_hangs_is_retried_once() {
    for reply in [Reply::Silence, Reply::Fragment] {
        let store = Mock::start();
        store.state().overrides = vec![("GET", reply)];
        let config = config(&store).option("read_timeout", "500ms");
        assert_stalled(&Reader::open(&config).await.unwrap_err());
        // The client gives up on its own timer, whether or not the mock has read the request.
        let has_both = || (store.state().requests.len() >= 2).then_some(());
        eventually("the retry", has_both);
        assert_eq!(store.take("GET").len(), 2);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "slow"]
async fn an_upload_that_hangs_fails_whatever_its_size() {
    for reply in [Reply::Silence, Reply::NeverReads] {
        let store = Mock::start();
        let config = config(&store).option("read_timeout", "500ms");
        let writer = writer(&config).await.unwrap();
        store.state().overrides = vec![("PUT /bucket/shop/part/", reply)];
        let began = Instant::now();
        let hung = snapshot(&writer, 1, vec![noise(0, 1_000_000)]).await;
        assert_stalled(&hung.unwrap_err());
        assert!(began.elapsed().as_secs() < 25);
    }
}

#[test]
fn a_refusal_names_its_cause_and_is_not_retried() {
    let cloud = Cloud::new();
    let refusals = [
        (
            403,
            "InvalidAccessKeyId",
            "rejected the cred",
            "check the cred",
        ),
        (
            403,
            "SignatureDoesNotMatch",
            "rejected the cred",
            "check the cred",
        ),
        (403, "RequestTimeTooSkewed", "clock differs", "NTP"),
        (
            404,
            "NoSuchBucket",
            "bucket does not exist",
            "create the bucket",
        ),
        (
            400,
            "AuthorizationHeaderMalformed",
            "another region",
            "AWS_REGION",
        ),
        (301, "PermanentRedirect", "region eu-north-1", "AWS_REGION"),
        (
            501,
            "NotImplemented",
            "lacks an operation",
            "conditional writes",
        ),
    ];
    cloud.store.state().headers = "x-amz-bucket-region: eu-north-1\r\n";
    for (status, code, cause, hint) in refusals {
        cloud.store.state().overrides = vec![("", Reply::Fixed(status, code))];
        cloud.run_with_keys(STATUS, &[]).fails(1, cause, hint);
        assert!(cloud.store.take("").len() <= 2, "{code}");
    }
    let half = cloud.run(STATUS, &KEYS[..1]);
    half.fails(2, "cannot use the backup", "set both");
}

#[test]
fn only_https_needs_certificates() {
    let cloud = Cloud::new();
    let none = [
        ("SSL_CERT_DIR", "/dev/null"),
        ("SSL_CERT_FILE", "/dev/null"),
    ];
    let up = [
        "up",
        "--memory",
        "--backup-plaintext",
        "--backup",
        "s3://bucket/new",
    ];
    let up = Up::start(cloud.command(&up, &[&KEYS[..], &none].concat()));
    eventually("a backup", || {
        up.status()["backup"]["restorable_index"].as_u64()
    });
    if cfg!(target_os = "linux") {
        let https = cloud.store.url().replace("http", "https");
        let refused = cloud.run_with_keys(STATUS, &[none[0], none[1], ("AWS_ENDPOINT", &https)]);
        refused.fails(2, "no CA certificates", "ca-certificates");
    }
}

#[test]
fn a_private_ca_is_trusted_through_the_bundle() {
    let cloud = Cloud::new();
    let generate = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (own, other) = (generate(), generate());
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    #[allow(deprecated, reason = "iroh already builds ring")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.unwrap().with_no_client_auth();
    let tls = tls.with_single_cert(vec![own.cert.der().clone()], key.into());
    let secure = Mock::with_tls(Some(Arc::new(tls.unwrap())));
    secure.state().objects = cloud.store.state().objects.clone();
    let endpoint = secure.url().replace("http", "https");
    let run = |pem: &str| {
        let bundle = cloud.world.secret("bundle", pem);
        cloud.run_with_keys(
            STATUS,
            &[("AWS_ENDPOINT", &endpoint), ("AWS_CA_BUNDLE", &bundle)],
        )
    };
    run(&own.cert.pem()).code(0);
    run(&other.cert.pem()).fails(1, "certificate is not trusted", "AWS_CA_BUNDLE");
    run("text").fails(2, "no certificate in PEM format", "AWS_CA_BUNDLE");
}

#[test]
fn a_profile_gives_keys_region_and_endpoint_unless_variables_do() {
    let cloud = Cloud::new();
    let credentials = "[default]\naws_access_key_id = DEFAULT\naws_secret_access_key = a\n\
                       # comment\n[Shop]\naws_access_key_id=SHOP\naws_secret_access_key=b\n\
                       aws_session_token = x;y=\n";
    cloud.write_aws("credentials", credentials);
    let url = cloud.store.url();
    let config = format!(
        "[default]\nregion = first\nendpoint_url = {url}\n\
         [profile Shop]\nregion = second\nendpoint_url = {}\nservices = own\n\
         [services own]\ns3 =\n  endpoint_url = {url}\n",
        cloud.metadata.url()
    );
    cloud.write_aws("config", &config);
    cloud.run(STATUS, &[]).code(0);
    cloud.assert_sent(&["=DEFAULT/", "/first/"]);
    cloud
        .run_with_keys(STATUS, &[("AWS_DEFAULT_REGION", "third")])
        .code(0);
    cloud.assert_sent(&["=VARIABLE/", "/third/"]);

    // If the profile's endpoint were ignored, the proxy would keep the request on this machine.
    let proxy = cloud.metadata.url();
    let mut command = cloud.command(STATUS, &[("AWS_PROFILE", "Shop"), ("HTTPS_PROXY", &proxy)]);
    command.env_remove("AWS_ENDPOINT");
    assert_eq!(finish(command, b"").code(0).err, "");
    cloud.assert_sent(&["=SHOP/", "/second/", "x-amz-security-token: x;y="]);
    assert!(cloud.metadata.take("").is_empty());
}

#[test]
fn settings_are_read_as_the_aws_tools_read_them() {
    let cloud = Cloud::new();
    let sections = [
        ("default", "A"),
        ("profile b", "B"),
        ("profile  'my shop'", "C"),
    ];
    let sections = sections.map(|(name, key)| {
        format!("[{name}]\nregion = first\naws_access_key_id = {key}\naws_secret_access_key = s\n")
    });
    cloud.write_aws("config", &sections.concat());
    let endpoint = format!("{}\n", cloud.store.url());
    let cases: [(Variables<'_>, &str); 6] = [
        (&KEYS.map(|it| (it.0, "")), "=A/"),
        (&[("AWS_REGION", ""), ("AWS_ENDPOINT", &endpoint)], "=A/"),
        (&[("AWS_DEFAULT_PROFILE", "b")], "=B/"),
        (
            &[("AWS_DEFAULT_PROFILE", "b"), ("AWS_PROFILE", "my shop")],
            "=C/",
        ),
        (&[("AWS_ACCESS_KEY_ID", "D\r\n"), KEYS[1]], "=D/"),
        (
            &[KEYS[0], KEYS[1], ("AWS_SECURITY_TOKEN", "T")],
            "security-token: T",
        ),
    ];
    for (variables, sent) in cases {
        cloud.run(STATUS, variables).code(0);
        cloud.assert_sent(&[sent, "/first/"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_setting_that_fits_no_request_is_named_without_its_value() {
    let cloud = Cloud::new();
    let token = cloud.world.secret("token", "hidden\n");
    let key = r#"{"gcs_base_url": "hidden"}"#;
    for (scheme, name, value) in [
        ("s3", "AWS_ENDPOINT", "hidden:9000"),
        ("s3", "AWS_ENDPOINT", "http://127.0.0.1:99999/hidden"),
        ("s3", "AWS_ENDPOINT", "http://127.0.0.1/hidden path"),
        ("s3", "AWS_SESSION_TOKEN", "hidden\nline"),
        ("s3", "AWS_METADATA_ENDPOINT", "hidden"),
        ("s3", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token),
        ("s3", "AWS_HTTP2_MAX_FRAME_SIZE", "1"),
        ("s3", "AWS_POOL_IDLE_TIMEOUT", "18446744073709551615s"),
        ("gs", "GOOGLE_BASE_URL", "hidden"),
        ("gs", "GOOGLE_SERVICE_ACCOUNT_KEY", key),
        ("gs", "GCE_METADATA_HOST", "hidden host"),
        ("az", "AZURE_ENDPOINT", "hidden:10000"),
        ("az", "AZURE_STORAGE_ACCOUNT_NAME", "\"hidden\""),
        ("az", "AZURE_TENANT_ID", "hidden tenant"),
        ("az", "IDENTITY_ENDPOINT", "hidden"),
        ("az", "IDENTITY_HEADER", "hidden\n"),
    ] {
        let url = format!("{scheme}://bucket/shop");
        let ran = cloud.run_with_keys(&["backup", "status", &url], &[(name, value)]);
        let ran = ran.fails(2, name, "correct the setting");
        assert!(!ran.err.contains("hidden"), "{}", ran.err);
    }
    let flag = cloud.run_with_keys(STATUS, &[("AWS_SKIP_SIGNATURE", "perhaps")]);
    flag.fails(2, "perhaps", "correct the setting");
    let wrapped = "[default]\naws_access_key_id = A\n  B\naws_secret_access_key = s\n";
    cloud.write_aws("credentials", wrapped);
    let ran = cloud.run(STATUS, &[("AWS_EC2_METADATA_DISABLED", "true")]);
    ran.fails(1, "invalid aws_access_key_id", "AWS_PROFILE");
}

#[test]
fn federated_google_credentials_are_named_as_unsupported() {
    let cloud = Cloud::new();
    let file = cloud.world.secret("key", r#"{"type": "external_account"}"#);
    let variables = [("GOOGLE_APPLICATION_CREDENTIALS", file.as_str())];
    let ran = cloud.run(&["backup", "status", "gs://bucket/shop"], &variables);
    ran.fails(2, "not supported: `external_account`", "service account");
}

#[test]
#[ignore = "slow"]
fn a_profile_without_a_usable_key_is_explained() {
    let cloud = Cloud::new();
    cloud.write_aws("config", "[profile work]\nsso_session = company\n");
    let run = |name| {
        let variables = [("AWS_PROFILE", name), ("AWS_EC2_METADATA_DISABLED", "true")];
        cloud.run(STATUS, &variables)
    };
    run("work").fails(1, "\"work\" uses SSO", "aws configure export-credentials");
    run("typo").fails(1, "has a profile \"typo\"", "set AWS_ACCESS_KEY_ID");
    assert!(cloud.metadata.take("").is_empty());
}

#[test]
fn an_instance_role_works_and_is_announced_once() {
    let cloud = Cloud::new();
    let role = r#"{"AccessKeyId": "ROLE", "SecretAccessKey": "a", "Token": "b",
                   "Expiration": "2999-01-01T00:00:00Z"}"#;
    cloud.metadata.state().overrides = vec![
        (
            "GET /latest/meta-data/iam/security-credentials/name",
            Reply::Fixed(200, role),
        ),
        ("", Reply::Fixed(200, "name")),
    ];
    let ran = cloud.run(STATUS, &[]).code(0);
    assert_eq!(ran.err.matches("asking the metadata service").count(), 1);
    cloud.assert_sent(&["=ROLE/"]);
    let up = [
        "up",
        "--memory",
        "--backup-plaintext",
        "--backup",
        "s3://bucket/new",
    ];
    let up = Up::start(cloud.command(&up, &[]));
    up.wait_line(|line| line.contains("asking the metadata service"));
}

#[test]
#[ignore = "slow"]
fn each_clouds_metadata_service_is_named_when_it_fails() {
    let cloud = Cloud::new();
    cloud.metadata.state().overrides = vec![("", Reply::Fixed(404, ""))];
    let service = format!("the metadata service at 127.0.0.1:{}", cloud.metadata.port);
    std::thread::scope(|scope| {
        for url in [URL, "gs://bucket/shop", "az://bucket/shop"] {
            let (cloud, service) = (&cloud, &service);
            scope.spawn(move || {
                let ran = cloud.run(&["backup", "status", url], &[]);
                let ran = ran.fails(1, &format!("{service} answered 404"), "this machine a role");
                assert!(ran.err.starts_with("note: no credentials"), "{}", ran.err);
            });
        }
    });
}

#[test]
fn every_upload_has_the_checksum_that_object_lock_demands() {
    let puts = Cloud::new().store.take("PUT");
    assert!(puts.len() > 6 && puts.iter().all(|it| it.contains("content-md5: ")));
}

/// The mock refuses a header that is not signed.
#[tokio::test]
async fn the_signature_covers_the_checksum_and_keeps_the_settings() {
    for (option, value, sent, is_signed) in [
        ("aws_region", "eu-north-1", "/eu-north-1/s3/", true),
        ("aws_session_token", "T", "x-amz-security-token: T", true),
        ("aws_unsigned_payload", "true", ": UNSIGNED-PAYLOAD", true),
        ("aws_request_payer", "true", "payer: requester", true),
        ("aws_server_side_encryption", "AES256", ": AES256", true),
        ("aws_checksum_algorithm", "sha256", "checksum-sha256", false),
        ("aws_skip_signature", "true", "content-md5: ", false),
    ] {
        let store = Mock::start();
        let writer = writer(&config(&store).option(option, value)).await.unwrap();
        snapshot(&writer, 1, vec![noise(1, 10)]).await.unwrap();
        let puts = store.take("PUT");
        assert!(!puts.is_empty());
        for head in puts {
            assert!(head.contains(sent), "{head}");
            assert_eq!(head.contains("content-md5;"), is_signed, "{head}");
        }
    }
}

#[test]
fn a_prune_deletes_in_batches_and_says_if_that_frees_nothing() {
    let cloud = Cloud::new();
    let prune = ["backup", "prune", URL, "--keep-last", "1"];
    let garbage = (0..1500).map(|n| (format!("shop/part/0-{n:048x}"), vec![0]));
    cloud.store.state().objects.extend(garbage);
    cloud.store.state().headers = "x-amz-version-id: null\r\n";
    assert_eq!(cloud.run_with_keys(&prune, &[]).code(0).err, "");
    assert_eq!(cloud.store.take("POST").len(), 2);
    assert!(cloud.store.state().objects.len() < 20);
    cloud.store.state().headers = "x-amz-version-id: 7\r\n";
    let ran = cloud.run_with_keys(&prune, &[]).code(0);
    assert!(ran.err.contains("the bucket is versioned"), "{}", ran.err);
    cloud.store.state().overrides = vec![("POST", Reply::Fixed(501, ""))];
    let refused = cloud.run_with_keys(&prune, &[]);
    refused.fails(1, "no bulk delete", "AWS_DISABLE_BULK_DELETE");
}
