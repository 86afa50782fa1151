//! A table on a link's copy, and through promotions and reverts.

use super::{Lake, Site, error_of, losses, objects, wait_for};
use crate::function_deploy::Background;
use anyhow::{Result, ensure};
use cairn_client::Record;
use cairn_tests::waiting::eventually;
use std::time::Duration;
use tokio::time::sleep;

fn link_command(source: &Site, action: &str) -> String {
    format!("link {action} old in --source {}", source.cluster.addresses()[0])
}

fn start_link(source: &Site, target: &Site) -> Result<Background> {
    Background::start(&target.cairn, &link_command(source, "run"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_skips_no_record_of_a_copy_that_was_promoted_before_it_had_caught_up() -> Result<()> {
    let source = Site::start().await?;
    let target = Site::start().await?;
    let lake = Lake::new()?;
    source.create(&["in"]).await?;
    source.write("in", objects(0..3)).await?;
    let link = start_link(&source, &target)?;
    target.read("in", 3).await?;
    drop(link);
    source.write("in", objects(3..5)).await?;
    lake.create_table(&source)?;
    let old = lake.worker(&source)?;
    lake.expect_rows(&source, 5).await?;

    // These records get the offsets 3 to 5, of which the table has already read two.
    target.run("cairn link promote old in --force")?;
    target.write("in", objects(5..8)).await?;
    lake.create_table(&target)?;
    let new = lake.worker(&target)?;
    target.follow_advice(&wait_for(&target, "/state", "stopped").await?)?;
    assert_eq!(losses(&lake.expect_rows(&target, 8).await?), [r#""source_truncated" 3 5"#]);

    // The old cluster's worker can no longer commit.
    source.write("in", objects(8..9)).await?;
    old.wait_for("stopped").await?;
    lake.expect_rows(&target, 8).await?;
    new.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_reports_a_row_whose_transaction_a_promotion_has_aborted() -> Result<()> {
    let source = Site::start().await?;
    let target = Site::start().await?;
    let lake = Lake::new()?;
    source.create(&["in"]).await?;
    let mut first = source.client.producer().transactional("first").build().await?;
    let mut second = source.client.producer().transactional("second").build().await?;
    let mut committed = first.begin();
    let mut aborted = second.begin();
    committed.send_with_delivery(Record::to("in").partition(0).value("{}")).await?.await?;
    aborted.send_with_delivery(Record::to("in").partition(0).value("{}")).await?.await?;
    committed.commit().await?;

    // The link stops before the open transaction's record, so the copy lacks the first one's marker.
    let link = start_link(&source, &target)?;
    let is_copied =
        "cairn consume in --exit-at-end --from beginning --isolation read-uncommitted | grep -q .";
    eventually("the copied record", async || target.run(is_copied).map(Some)).await?;
    drop(link);
    aborted.abort().await?;
    lake.create_table(&source)?;
    let old = lake.worker(&source)?;
    wait_for(&source, "/partitions/0/position", 4).await?;
    old.terminate()?;

    target.run("cairn link promote old in --force")?;
    target.write("in", objects(0..1)).await?;
    lake.create_table(&target)?;
    let new = lake.worker(&target)?;
    target.follow_advice(&wait_for(&target, "/state", "stopped").await?)?;
    assert_eq!(losses(&lake.expect_rows(&target, 2).await?), [r#""source_truncated" 1 4"#]);
    new.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_that_has_read_the_copy_after_a_revert_repeats_nothing() -> Result<()> {
    let source = Site::start().await?;
    let target = Site::start().await?;
    let lake = Lake::new()?;
    source.create(&["in"]).await?;
    source.write("in", objects(0..2)).await?;
    let _link = start_link(&source, &target)?;
    target.read("in", 2).await?;
    target.run(&format!("cairn {} --no-fence", link_command(&source, "promote")))?;
    target.write("in", objects(2..4)).await?;
    lake.create_table(&target)?;
    let new = lake.worker(&target)?;
    lake.expect_rows(&target, 4).await?;

    target.run(&format!("cairn {}", link_command(&source, "revert")))?;
    source.write("in", objects(4..6)).await?;
    lake.expect_rows(&target, 6).await?;
    new.terminate()?;
    source.write("in", objects(6..7)).await?;
    lake.create_table(&source)?;
    let old = lake.worker(&source)?;
    source.follow_advice(&wait_for(&source, "/state", "stopped").await?)?;
    assert_eq!(losses(&lake.expect_rows(&source, 7).await?), [""; 0]);
    old.terminate()
}

/// The table has five records of the source, of which the copy has two. The copy gets its own, and then replaces the source's topic.
async fn stop_at_a_replaced_topic(own_records: u32) -> Result<()> {
    let source = Site::start().await?;
    let target = Site::start().await?;
    let lake = Lake::new()?;
    source.create(&["in"]).await?;
    source.write("in", objects(0..2)).await?;
    let link = start_link(&source, &target)?;
    target.read("in", 2).await?;
    drop(link);
    source.write("in", objects(2..5)).await?;
    lake.create_table(&source)?;
    let worker = lake.worker(&source)?;
    lake.expect_rows(&source, 5).await?;

    target.run("cairn link promote old in --force")?;
    target.write("in", objects(10..10 + own_records)).await?;
    target.run(&format!("cairn {} --replace --skip table:t", link_command(&source, "revert")))?;
    worker.terminate()?;
    source.run("cairn table resume t --start positions")?;
    let worker = lake.worker(&source)?;
    worker.wait_for("stopped").await?;
    let stopped = wait_for(&source, "/state", "stopped").await?;
    ensure!(error_of(&stopped).contains("lacks the table's last record"), "{stopped}");
    source.follow_advice(&stopped)?;
    lake.expect_rows(&source, 7 + u64::from(own_records)).await?;
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_does_not_continue_at_its_positions_in_a_longer_replacement() -> Result<()> {
    stop_at_a_replaced_topic(4).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_does_not_continue_at_its_positions_in_a_shorter_replacement() -> Result<()> {
    stop_at_a_replaced_topic(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn table_of_a_copy_waits_for_a_schema_that_arrives_after_its_record() -> Result<()> {
    let source = Site::start().await?;
    let target = Site::start().await?;
    let lake = Lake::new()?;
    source.create(&["in"]).await?;
    let schema = tempfile::NamedTempFile::with_suffix(".avsc")?;
    std::fs::write(&schema, r#"{"type":"record","name":"A","fields":[{"name":"id","type":"int"}]}"#)?;
    let register = format!("cairn schema register in-value {}", schema.path().display());
    source.run(&format!(r#"{register} && echo '{{"id":1}}' | cairn produce in --schema latest"#))?;
    let _link = start_link(&source, &target)?;
    target.read("in", 1).await?;
    let folder = lake.0.path().display();
    target.run(&format!(
        "cairn table create t --from in --to file://{folder}/t --format registry --commit-interval 100ms"
    ))?;
    let worker = lake.worker(&target)?;
    wait_for(&target, "/state", "running").await?;
    // Nothing shows that the worker has looked for the schema.
    sleep(Duration::from_secs(2)).await;
    target.run(&register)?;
    let described = lake.expect_rows(&target, 1).await?;
    ensure!(described["counters"]["errors"] == 0, "{described}");
    worker.terminate()
}
