//! A new job wakes one of the requests that wait for it.

use serde_json::{Value, json};
use tokio::{sync::mpsc, task::JoinSet};

use crate::peer::{ADMIN, Client, alone};

const QUEUE: &str = "/v1/collections/queue/jobs";
const WORKERS: u64 = 50;
const JOBS: u64 = 20;

/// Waits for a job as the clients do, or with a claim that waits.
async fn claim(client: &Client, polls: bool) -> Value {
    let mut arguments = json!({ "ttl": "1h" });
    if polls {
        client
            .ok(&format!("GET {QUEUE}/available?wait=5m"), "")
            .await;
    } else {
        arguments["wait"] = "5m".into();
    }
    let line = format!("POST {QUEUE}/claim?timeout_ms=60000");
    client.ok(&line, &arguments.to_string()).await["result"].take()
}

#[tokio::test]
#[ignore = "slow"]
async fn idle_workers_cost_no_entries_per_job() {
    for polls in [true, false] {
        let (cluster, peer) = alone().await;
        let ((done, mut claimed), mut workers) = (mpsc::channel(1), JoinSet::new());
        for _ in 0..WORKERS {
            let (client, done) = (peer.client(Some(ADMIN)), done.clone());
            workers.spawn(async move {
                loop {
                    if let Some(job) = claim(&client, polls).await["value"].as_u64() {
                        done.send(job).await.unwrap();
                    }
                }
            });
        }
        let index = || cluster.peer(0).group.status().applied.index.0;
        let (admin, before) = (peer.client(Some(ADMIN)), index());
        for job in 0..JOBS {
            let line = format!("POST {QUEUE}/push?timeout_ms=60000");
            admin.ok(&line, &json!({ "value": job }).to_string()).await;
            assert_eq!(claimed.recv().await, Some(job));
        }
        // A push and a claim. On a busy machine, turns time out and wake further workers.
        let entries = index() - before;
        assert!(entries < JOBS * WORKERS / 5, "{entries} for {JOBS} jobs");
        workers.shutdown().await;
    }
}
