//! A real S3 server on loopback; see `.ci/s3`. Without the server, those tests are skipped.

use std::net::TcpListener;

use quorate_backup::{Reader, Role, StoreConfig, StoreError, Target, Writer, testing};
use quorate_core::Index;
use quorate_tests::skip;

use crate::{maintenance::keep_last, model::*};

fn server(test: &str) -> Option<StoreConfig> {
    let config = testing::s3(test);
    if config.is_none() {
        skip("s3", "no S3 server; run the tests through .ci/s3");
    }
    config
}

#[tokio::test]
async fn a_backup_is_written_maintained_and_fenced() {
    let Some(config) = server("lifecycle") else {
        return;
    };
    let undecided = Writer::open(&config, info(HISTORY), "a", TIMEOUT).await;
    assert!(matches!(undecided, Err(StoreError::EncryptionUndecided(_))));
    assert!(matches!(
        Reader::open(&config).await,
        Err(StoreError::NoBackup(_))
    ));
    let config = config.key(key());
    let paused = fill(&config, 50).await;
    let restarted = writer(&config).await;
    append(&restarted, 51..=55).await.unwrap();
    let reader = Reader::open(&config).await.unwrap();
    assert_eq!(
        reader.prune(&keep_last(1), false).await.unwrap().snapshots,
        1
    );
    assert_eq!(reader.compact(false).await.unwrap().merged_segments, 2);
    assert!(matches!(
        append(&paused, 51..=60).await,
        Err(StoreError::Fenced)
    ));
    let reader = assert_all_points_restore(&config).await;
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 55);

    let denied = Reader::open(&config.option("aws_secret_access_key", "wrong")).await;
    assert!(denied.unwrap_err().hint().contains("credentials"));
}

#[tokio::test]
#[ignore = "slow"]
async fn one_of_many_racing_members_gets_the_lease() {
    let Some(config) = server("race") else { return };
    let config = config.plaintext();
    let names = ["a", "b", "c", "d", "e", "f"];
    let writers = futures::future::join_all(names.map(|it| open(&config, HISTORY, it))).await;
    let polls = writers.iter().map(|writer| writer.poll(Index(1)));
    let roles = futures::future::try_join_all(polls).await.unwrap();
    assert_eq!(roles.iter().filter(|it| **it == Role::Writer).count(), 1);
}

#[tokio::test]
async fn each_cloud_client_reports_a_server_that_hangs_up() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let account = format!(
        r#"{{"gcs_base_url": "{endpoint}", "disable_oauth": true, "client_email": "",
            "private_key": "", "private_key_id": ""}}"#
    );
    let s3 = [
        ("aws_endpoint_url_s3", endpoint.as_str()),
        ("aws_access_key_id", "test"),
        ("aws_secret_access_key", "test"),
    ];
    let azure = [
        ("azure_storage_endpoint", endpoint.as_str()),
        ("azure_storage_account_name", "test"),
        ("azure_storage_account_key", "dGVzdA=="),
    ];
    let google = [("google_service_account_key", account.as_str())];
    for (scheme, options) in [("s3", &s3[..]), ("az", &azure), ("gs", &google)] {
        let config = StoreConfig::parse(&format!("{scheme}://bucket/shop")).unwrap();
        let config = config.option("allow_http", "true").retries(0);
        let config = options
            .iter()
            .fold(config, |config, it| config.option(it.0, it.1));
        let error = Reader::open(&config).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("cannot read {scheme}://bucket/shop/backup.json")
        );
        assert!(
            error.is_transient() && format!("{error:?}").contains(&endpoint),
            "{error:?}"
        );
    }
}
