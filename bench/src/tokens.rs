//! The cost of a scoped token: PUTs with one of many stored tokens, beside the administrator's.
//!
//! Both load the same cluster. Each pair of rounds gives one ratio, and the order alternates.

use anyhow::Context as _;
use serde_json::json;

use crate::{
    http::{ROUNDS, System, on_one_thread},
    http_client::{JSON, request},
    programs::QUORATE,
    sample::median,
    servers::Servers,
};

const KEYS: u64 = 10_000;
const CONNECTIONS: usize = 64;

/// Returns the rate of PUTs with one of `tokens` scoped tokens, relative to the administrator's.
pub(crate) async fn put_ratio(tokens: usize) -> anyhow::Result<f64> {
    on_one_thread(async move {
        let servers = Servers::quorate_with_token(&QUORATE.path()?)?;
        let token = create(&servers, tokens).await?;
        let admin = System::start(servers, KEYS).await?;
        let (systems, mut ratios) = ([admin.with_token(&token), admin], Vec::new());
        for round in 0..3 * ROUNDS {
            let mut rates = [0.0; 2];
            for at in [round % 2, 1 - round % 2] {
                rates[at] = systems[at].round(CONNECTIONS).await?;
            }
            ratios.push(rates[0] / rates[1]);
        }
        Ok(median(ratios))
    })
    .await
}

/// Stores `count` tokens that may write the benchmark's keys, and returns the last one.
async fn create(servers: &Servers, count: usize) -> anyhow::Result<String> {
    let mut connection = servers.connect(servers.quorate_leader().await?).await?;
    let grants = json!([{ "right": "write", "collection": "kv", "prefix": "key-" }]);
    let mut created = json!(null);
    for number in 0..count {
        let body = json!({ "name": format!("client-{number}"), "grants": grants }).to_string();
        let create = servers.authorize(request("POST", "/v1/access/tokens", JSON, &body));
        created = connection.json(&create).await?;
    }
    let token = created["token"].as_str();
    Ok(token.context("the response has no token")?.to_owned())
}
