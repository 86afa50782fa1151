//! Every route counts the records that a change of settings deletes, and such a change needs consent.

use super::{Tiered, expect_records, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_client::{
    NewTopic,
    link::{Import, Partition, SourceBatches},
};
use cairn_proto::kafka::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
use cairn_proto::record::{Batch, BatchBuilder, BatchOptions};
use cairn_tests::{http::Http, kafka::KafkaConnection, waiting::eventually};
use serde_json::{Value, json};
use tokio::task::block_in_place;

const ENABLE: &str = "remote.storage.enable";

/// Returns the JSON result, or the JSON error if `code` is not 0.
fn run(tiered: &Tiered, line: &str, input: &str, code: i32) -> Result<Value> {
    let words = line.split(' ').chain(["--output", "json"]);
    let output =
        block_in_place(|| tiered.cairn().run_with_input(words, input.as_bytes()))?.expect_code(code)?;
    if code == 0 { output.json() } else { Ok(serde_json::from_str(&output.errors)?) }
}

fn deletion(topic: &str, records: i64, settings: &[&str], needs_consent: bool) -> Value {
    json!([{
        "topic": topic, "records": records, "uncounted_partitions": 0, "settings": settings, "needs_consent": needs_consent,
    }])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitted_line_or_reset_does_not_turn_tiering_off() -> Result<()> {
    let tiered = Tiered::start(1, &[]).await?;
    let admin = tiered.client.admin();
    admin.create_topic(tiered_topic("t").config("remote.log.delete.on.disable", "true")).await?;
    produce(&tiered.client, "t", 0, 0..80).await?;
    let local_start = tiered.wait_remote_only("t", 0, 64).await?;
    let expected = deletion("t", local_start, &[ENABLE], true);

    let file = "topics = [{name = 't', config = {remote.log.delete.on.disable = true}}]";
    let planned = run(&tiered, "apply -f - --prune --dry-run", file, 0)?;
    assert_eq!((&planned["data_loss"], &planned["deletions"]), (&json!(["t"]), &expected));
    run(&tiered, "apply -f - --prune", file, 1)?;
    let amount = format!("up to {local_start} records");
    let rejected = run(&tiered, "topic alter t -c remote.storage.enable=", "", 1)?;
    ensure!(rejected.to_string().contains(&amount), "{rejected}");
    let http = Http::new(tiered.cluster.broker(1)?.http_address(), None);
    let reset = |dry_run| json!({"reset": [ENABLE], "dry_run": dry_run}).to_string();
    assert_eq!(http.error("PATCH topics/t", &reset(false)).await?, "400 INVALID_CONFIG");
    assert_eq!(http.ok("PATCH topics/t", &reset(true)).await?, expected);
    expect_records(&tiered.client, "t", 0..80).await?;

    assert_eq!(run(&tiered, "apply -f - --prune --allow-data-loss t", file, 0)?["deletions"], expected);
    expect_records(&tiered.client, "t", local_start..80).await
}

/// Creates a topic without a time limit. Each of its three partitions has two records from 2001, and then a new one.
/// Only a link's copies can be older than the cluster.
async fn create_aged(tiered: &Tiered, name: &str) -> Result<()> {
    let link = tiered.client.link("old");
    link.create_topic(NewTopic::named(name).partitions(3).config("retention.ms", "-1")).await?;
    let topic_id = tiered.client.admin().describe_topic(name).await?.summary.topic_id;
    link.ends(name, &topic_id).await?;
    let now_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut batches = Vec::new();
    for (offset, timestamp_ms) in (0..).zip([1_000_000_000_000, 1_000_000_000_000, now_ms]) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp_ms, None, Some(b"v"), &[])?;
        batches.push(Batch::parse(builder.finish()?)?.stamp(offset, 0, None).to_bytes());
    }
    let source = SourceBatches::new(batches.concat().into(), Vec::new());
    let imports = [0, 1, 2]
        .map(|partition| Import::new(Partition::new(name, &topic_id, partition), 0, 0, source.clone()));
    for imported in link.import(&imports).await {
        imported?;
    }
    link.promote(name, &topic_id).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn leaders_count_what_a_shorter_retention_or_a_deletion_removes() -> Result<()> {
    let tiered = Tiered::start(3, &[]).await?;
    create_aged(&tiered, "t").await?;
    let deletions = |line| anyhow::Ok(run(&tiered, line, "", 0)?["deletions"].clone());
    let expired = |needs_consent| deletion("t", 6, &["retention.ms"], needs_consent);

    assert_eq!(deletions("topic alter t -c retention.ms= --dry-run")?, expired(true));
    run(&tiered, "topic alter t -c retention.ms=", "", 1)?;
    let compacted = deletion("t", 9, &["cleanup.policy"], true);
    assert_eq!(deletions("topic alter t -c cleanup.policy=compact --dry-run")?, compacted);
    let limited = deletion("t", 9, &["retention.bytes"], true);
    assert_eq!(deletions("topic alter t -c retention.bytes=1 --dry-run")?, limited);
    assert_eq!(deletions("topic purge t --dry-run")?, deletion("t", 9, &[], false));
    assert_eq!(deletions("topic delete t --dry-run")?, deletion("t", 9, &[], false));
    assert_eq!(deletions("topic delete-records t -p 1 --before 2 --dry-run")?, deletion("t", 2, &[], false));

    // The default is then the only reason for keeping the records.
    assert_eq!(deletions("cluster config set retention.ms=-1")?, json!([]));
    eventually("the broker has the default", async || {
        Ok((deletions("topic alter t -c retention.ms= --dry-run")? == json!([])).then_some(()))
    })
    .await?;
    assert_eq!(deletions("topic alter t -c retention.ms=")?, json!([]));
    run(&tiered, "cluster config reset retention.ms", "", 1)?;
    assert_eq!(deletions("cluster config reset retention.ms --dry-run")?[0]["topic"], "t");
    assert_eq!(deletions("cluster config set retention.ms=2d --allow-data-loss")?, expired(true));
    // Each partition's only segment has a new record, so retention has deleted nothing yet.
    assert_eq!(deletions("topic alter t -c retention.ms=1d --allow-data-loss")?, expired(true));
    assert_eq!(deletions("topic delete t")?, deletion("t", 9, &[], false));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_request_that_omits_the_retention_succeeds_and_is_logged() -> Result<()> {
    let tiered = Tiered::start(1, &[]).await?;
    create_aged(&tiered, "t").await?;
    let broker = tiered.cluster.broker(1)?;
    let resources =
        vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs: Vec::new() }];
    let request = AlterConfigsRequest { resources, validate_only: false };
    let response = KafkaConnection::open(broker.kafka_address()).await?.call(2, &request).await?;
    ensure!(response.responses[0].error_code.is_none(), "{response:?}");
    let line = "deletes up to 6 records of topic 't' (retention.ms)";
    eventually("the count is logged", async || Ok(broker.output().contains(line).then_some(()))).await
}
