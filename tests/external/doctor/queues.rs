//! The findings about queues that need a history.

use super::{PARTITIONS, Scenario, TOPIC, options};
use anyhow::{Result, ensure};
use cairn_tests::{doctor::SteadyLoad, http::Http};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

/// A worker that accepts all records but one, which it holds, and rejects some while `rejects` is set.
async fn work(http: Http, rejects: Arc<AtomicBool>) -> Result<()> {
    let request = json!({"topics": [TOPIC], "limit": 1000, "wait_ms": 500}).to_string();
    let mut holds_one = false;
    loop {
        let response = http.ok("POST queues/workers/receive", &request).await?;
        let mut accept: Vec<&Value> =
            response["records"].as_array().into_iter().flatten().map(|record| &record["receipt"]).collect();
        holds_one = holds_one || accept.pop().is_some();
        if !accept.is_empty() {
            let reject = accept.split_off(accept.len() - usize::from(rejects.load(Ordering::Relaxed)));
            http.ok(
                "POST queues/workers/acknowledge",
                &json!({"accept": accept, "reject": reject}).to_string(),
            )
            .await?;
        }
        sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn queue_without_workers_and_its_dead_letters() -> Result<()> {
    let scenario = Scenario::start(&options()).await?;
    let doctor = &scenario.doctor;
    let rejects = Arc::new(AtomicBool::new(false));
    let http = Http::new(scenario.cluster.broker(1)?.http_address(), None);
    let configure = "cairn queue config workers --dead-letter-topic dead --set share.record.lock.duration.ms=1h \
        --set share.session.timeout.ms=10s";
    block_in_place(|| scenario.cairn.run_in_shell(configure))?.expect_code(0)?;
    let _load = SteadyLoad::start(&scenario.client, TOPIC, PARTITIONS, 50).await?;
    http.ok("POST queues/workers/receive", &json!({"topics": [TOPIC]}).to_string()).await?;
    let findings = doctor.names_first("queue-without-workers", &[]).await?;
    ensure!(findings.len() == 1, "{findings:?}");

    let mut workers = JoinSet::new();
    let start_worker = async {
        workers.spawn(work(http, Arc::clone(&rejects)));
        Ok(())
    };
    doctor.resolve("queue-without-workers", start_worker).await?;
    rejects.store(true, Ordering::Relaxed);
    doctor.names_first("dead-letters-growing", &[]).await?;
    scenario.client.admin().delete_topic("dead").await?;
    doctor.follow_advice("dead-letters-blocked").await?;
    let fix_worker = async {
        rejects.store(false, Ordering::Relaxed);
        Ok(())
    };
    doctor.resolve("dead-letters-growing", fix_worker).await?;
    let discard = async {
        block_in_place(|| scenario.cairn.run_in_shell("cairn queue discard workers --yes"))?
            .expect_code(0)
            .map(drop)
    };
    doctor.resolve("dead-jobs", discard).await?;
    // The held record has kept a start offset in place for minutes, which in a consumer group would be a stall.
    doctor.finds_nothing().await?;
    ensure!(workers.try_join_next().transpose()?.transpose()?.is_none(), "the worker has stopped");
    Ok(())
}
