//! Defaults, warnings and messages of the most common commands.

use super::{expect_message, json, run, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_client::Client;
use cairn_tests::fixture::stop_cleanly;
use tokio::task::block_in_place;

#[test]
fn description_has_changed_settings_and_throttles() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 3 -c retention.ms=1h")?;
    let described = text(&cairn, "topic describe t")?;
    ensure!(
        described.contains("retention.ms")
            && !described.contains("segment.ms")
            && !described.contains("THROTTLE"),
        "{described}"
    );
    for complete in ["topic describe t --all", "topic describe t --output json"] {
        ensure!(text(&cairn, complete)?.contains("segment.ms"), "{complete}");
    }
    text(&cairn, "topic alter t -c leader.replication.throttled.replicas=0:1,1:7,2:1")?;
    let described = text(&cairn, "topic describe t")?;
    ensure!(described.ends_with(" 1  unlimited  0,2\n"), "{described}");
    stop_cleanly(broker)
}

#[test]
fn messages_state_version_limit_and_timestamp_unit() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    assert_eq!(text(&cairn, "version")?, text(&cairn, "--version")?);
    text(&cairn, "topic create t -p 3")?;
    expect_message(&cairn, "topic alter t -p 2", 1, "up to 10000 (partitions-per-topic-max)")?;
    assert_eq!(run(&cairn, "cluster log-level x=y")?.errors.matches("debug").count(), 1);
    for (timestamp, warnings) in [(1_600_000_000_000_i64, 0), (1_600_000_000, 1)] {
        let lines = format!("{{\"value\":null,\"timestamp\":{timestamp}}}\n").repeat(2);
        let errors =
            run_with_input(&cairn, "produce t --input json --encoding text", lines)?.expect_code(0)?.errors;
        assert_eq!(errors.matches("looks like seconds").count(), warnings, "{errors}");
    }
    stop_cleanly(broker)
}

#[test]
fn group_exits_at_the_end_and_resumes_there() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t empty -p 2")?;
    run_with_input(&cairn, "produce t -p 1", "1\n2\n")?.expect_code(0)?;
    let read = |options: &str| text(&cairn, &format!("consume t empty -e -f %v -g {options}"));
    assert_eq!([read("all -n 1")?, read("all")?, read("all")?, read("new --from end")?], ["1", "2", "", ""]);
    run_with_input(&cairn, "produce t -p 0", "3\n")?.expect_code(0)?;
    assert_eq!([read("all")?, read("new --from end")?], ["3", "3"]);
    ensure!(json(&cairn, "group ls --lag")?.iter().all(|group| group["lag_records"] == 0));
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_partitions_exits_with_a_note() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 1")?;
    let client = Client::connect(broker.grpc_address()).await?;
    let mut owner = client.consumer().group("g").topics(["t"]).build().await?;
    owner.next_event().await.transpose()?;
    block_in_place(|| expect_message(&cairn, "consume t -g g -e", 0, "read 0 of 1 partitions"))?;
    Ok(owner.close().await?)
}
