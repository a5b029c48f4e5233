//! The file of a mirror, which later releases must still read.

use redb::{Database, TableDefinition};

use super::rig::{EVERYTHING, MAP, Rig, text};

const HEADER: &str = r#"{"format":1,"cursor":"0123456789abcdef0123456789abcdef/2/90",
    "current":{"secs_since_epoch":1000000000,"nanos_since_epoch":0}}"#;

const ITEMS: [(&str, &str); 2] = [
    ("a", r#"{"key":"a","value":1,"modified":"2.80.0"}"#),
    ("b", r#"{"key":"b","value":2}"#),
];

fn write(rig: &Rig, header: &str) {
    let hash = blake3::hash(b"/v1/collections/map/stock/").to_hex();
    let path = format!("device/mirror-{}.redb", &hash[..32]);
    let database = Database::create(rig.data.path().join(path)).unwrap();
    let transaction = database.begin_write().unwrap();
    {
        let table = TableDefinition::<(), &[u8]>::new("header");
        let mut table = transaction.open_table(table).unwrap();
        table.insert((), header.as_bytes()).unwrap();
        let table = TableDefinition::<&[u8], &[u8]>::new("items");
        let mut table = transaction.open_table(table).unwrap();
        for (key, item) in ITEMS {
            table.insert(key.as_bytes(), item.as_bytes()).unwrap();
        }
    }
    transaction.commit().unwrap();
}

#[tokio::test]
async fn format_1_is_read_and_a_later_one_is_refused() {
    let rig = Rig::start().await;
    rig.block(EVERYTHING);
    let (offline, map) = (rig.open().await, rig.admin.map::<i64>(MAP));
    write(&rig, r#"{"format":2}"#);
    let error = map.mirror(&offline).await.unwrap_err().to_string();
    assert!(error.contains("a newer release"), "{error}");

    write(&rig, HEADER);
    let stored = map.mirror(&offline).await.unwrap().stored().unwrap();
    assert_eq!(text(&stored), "a=1 b=2");
    assert!(stored.cursor().to_string().ends_with("/2/90"));
    assert!(stored.age().unwrap().as_secs() > 20 * 365 * 86_400);
}
