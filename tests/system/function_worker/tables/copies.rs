//! A table beside copies of its cluster: a clone, disks that were rolled back, and a restored cluster that has taken the table.

use super::{Lake, Site, error_of, losses, wait_for};
use anyhow::{Context as _, Result, ensure};
use cairn_client::Record;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Restarts the broker, and returns a copy of its data from the time when it was stopped.
fn copy_disk(site: &mut Site) -> Result<PathBuf> {
    let data = site.cluster.data(1)?;
    let copy = data.with_extension("copy");
    site.cluster.stop(1)?;
    ensure!(Command::new("cp").arg("-a").args([&data, &copy]).status()?.success());
    site.cluster.start_all()?;
    Ok(copy)
}

/// Restarts the broker from a copy of its data.
fn roll_back(site: &mut Site, copy: &Path) -> Result<()> {
    site.cluster.kill(1)?;
    site.cluster.wipe(1)?;
    fs::rename(copy, site.cluster.data(1)?)?;
    site.cluster.start_all()
}

/// Adds an aborted record and its marker.
async fn abort_one_record(site: &Site) -> Result<()> {
    let client = site.cluster.client().await?;
    let mut producer = client.producer().transactional("aborting").build().await?;
    let mut transaction = producer.begin();
    transaction.send_with_delivery(Record::to("in").partition(0).value("{}")).await?.await?;
    Ok(transaction.abort().await?)
}

/// The broker first runs as a clone that adds three rows, and then returns to the original's data. That gets one transaction.
async fn continue_after_a_clone(original_records: u64) -> Result<()> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 2).await?;
    worker.terminate()?;

    let original = copy_disk(&mut site)?;
    site.run("seq 11 13 | cairn produce in")?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 5).await?;
    worker.terminate()?;

    roll_back(&mut site, &original)?;
    let client = site.cluster.client().await?;
    let mut producer = client.producer().transactional("original").build().await?;
    let mut transaction = producer.begin();
    for _ in 0..original_records {
        transaction.send(Record::to("in").partition(0).value("{}")).await?;
    }
    transaction.commit().await?;
    let worker = lake.worker(&site)?;
    let described = lake.expect_rows(&site, 5 + original_records).await?;
    assert_eq!(losses(&described), [r#""source_truncated" 2 5"#]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_skips_no_record_at_the_offsets_that_a_clone_has_used() -> Result<()> {
    continue_after_a_clone(5).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_skips_no_record_if_a_clone_has_passed_the_end_of_the_topic() -> Result<()> {
    continue_after_a_clone(1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_skips_no_record_if_a_marker_has_the_last_offset_of_a_clone() -> Result<()> {
    continue_after_a_clone(2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_skips_no_record_at_the_offsets_of_a_transaction_that_a_clone_has_aborted() -> Result<()> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 2).await?;
    worker.terminate()?;

    let original = copy_disk(&mut site)?;
    abort_one_record(&site).await?;
    let worker = lake.worker(&site)?;
    wait_for(&site, "/partitions/0/position", 4).await?;
    worker.terminate()?;

    roll_back(&mut site, &original)?;
    site.run("seq 3 | cairn produce in")?;
    let worker = lake.worker(&site)?;
    assert_eq!(losses(&lake.expect_rows(&site, 5).await?), [""; 0]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_gets_a_transaction_that_only_a_clone_has_aborted() -> Result<()> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 1 | cairn produce in")?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 1).await?;
    worker.terminate()?;
    let mut producer = site.client.producer().transactional("open").build().await?;
    let mut transaction = producer.begin();
    transaction.send_with_delivery(Record::to("in").partition(0).value("{}")).await?.await?;
    site.run("seq 1 | cairn produce in")?;

    // A new producer with the same id aborts the transaction. The last row is then the record at offset 2, which both have.
    let original = copy_disk(&mut site)?;
    drop(site.cluster.client().await?.producer().transactional("open").build().await?);
    let worker = lake.worker(&site)?;
    wait_for(&site, "/partitions/0/position", 4).await?;
    worker.terminate()?;

    roll_back(&mut site, &original)?;
    transaction.commit().await?;
    let worker = lake.worker(&site)?;
    assert_eq!(losses(&lake.expect_rows(&site, 4).await?), [r#""source_truncated" 1 4"#]);
    worker.terminate()
}

/// The table has `shared` rows, and then passes `lost` records and an aborted transaction. A rollback under the frozen worker
/// replaces both with `new` records. Returns the table's losses.
async fn continue_after_a_rollback_of_markers(shared: u64, lost: u64, new: u64) -> Result<Vec<String>> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run(&format!("cairn topic create in -p 1 && seq {shared} | cairn produce in"))?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    wait_for(&site, "/partitions/0/position", shared).await?;
    let copy = copy_disk(&mut site)?;
    site.run(&format!("seq 11 {} | cairn produce in", 10 + lost))?;
    abort_one_record(&site).await?;
    wait_for(&site, "/partitions/0/position", shared + lost + 2).await?;

    kill_process(Pid::from_child(&worker.child), Signal::STOP)?;
    roll_back(&mut site, &copy)?;
    site.run(&format!("seq {new} | cairn produce in"))?;
    kill_process(Pid::from_child(&worker.child), Signal::CONT)?;
    let described = lake.expect_rows(&site, shared + lost + new).await?;
    worker.terminate()?;
    Ok(losses(&described))
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_reads_the_records_that_have_replaced_markers() -> Result<()> {
    assert_eq!(continue_after_a_rollback_of_markers(1, 0, 3).await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_without_a_row_reads_the_records_that_have_replaced_markers() -> Result<()> {
    assert_eq!(continue_after_a_rollback_of_markers(0, 0, 3).await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_reads_a_shorter_log_that_has_replaced_markers() -> Result<()> {
    assert_eq!(continue_after_a_rollback_of_markers(1, 0, 1).await?, [r#""source_truncated" 1 3"#]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_reads_a_shorter_log_that_has_replaced_its_last_row() -> Result<()> {
    assert_eq!(continue_after_a_rollback_of_markers(1, 1, 2).await?, [r#""source_truncated" 1 4"#]);
    Ok(())
}

/// The worker is frozen while the broker loses three records that the table has, and gets new ones in the same leader epoch.
async fn continue_after_a_rollback(new_records: u64, session_timeout: &str) -> Result<()> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let folder = lake.0.path().display();
    let worker = site.worker(&format!("--warehouse file://{folder} --session-timeout {session_timeout}"))?;
    lake.expect_rows(&site, 2).await?;
    let copy = copy_disk(&mut site)?;
    site.run("seq 11 13 | cairn produce in")?;
    lake.expect_rows(&site, 5).await?;

    kill_process(Pid::from_child(&worker.child), Signal::STOP)?;
    roll_back(&mut site, &copy)?;
    site.run(&format!("seq {new_records} | cairn produce in"))?;
    kill_process(Pid::from_child(&worker.child), Signal::CONT)?;
    let described = lake.expect_rows(&site, 5 + new_records).await?;
    assert_eq!(losses(&described), [r#""source_truncated" 2 5"#]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_skips_no_record_after_a_rollback() -> Result<()> {
    continue_after_a_rollback(5, "10s").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn writer_whose_session_has_expired_skips_no_record_after_a_rollback() -> Result<()> {
    continue_after_a_rollback(5, "2s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn running_writer_skips_no_record_of_a_shorter_log_after_a_rollback() -> Result<()> {
    continue_after_a_rollback(1, "10s").await
}

/// The table has two shared rows, and then the `lost` rows of each later epoch. A rollback under the frozen worker replaces those
/// with the `new` records of more epochs, so the leader reports a truncation at the end of a reused epoch. With `aborts`, an
/// aborted transaction precedes the lost rows.
async fn continue_after_a_rollback_and_a_leader_change(
    aborts: bool,
    lost: &[u64],
    new: &[u64],
) -> Result<()> {
    let produce_in_epochs = |site: &mut Site, counts: &[u64]| {
        for (index, count) in counts.iter().enumerate() {
            if index > 0 {
                site.cluster.stop(1)?;
                site.cluster.start_all()?;
            }
            site.run(&format!("seq {count} | cairn produce in"))?;
        }
        anyhow::Ok(())
    };
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 2).await?;
    let copy = copy_disk(&mut site)?;
    if aborts {
        abort_one_record(&site).await?;
    }
    produce_in_epochs(&mut site, lost)?;
    let rows = 2 + lost.iter().sum::<u64>();
    lake.expect_rows(&site, rows).await?;

    kill_process(Pid::from_child(&worker.child), Signal::STOP)?;
    roll_back(&mut site, &copy)?;
    produce_in_epochs(&mut site, new)?;
    kill_process(Pid::from_child(&worker.child), Signal::CONT)?;
    let described = lake.expect_rows(&site, rows + new.iter().sum::<u64>()).await?;
    let end = rows + 2 * u64::from(aborts);
    assert_eq!(losses(&described), [format!(r#""source_truncated" 2 {end}"#)]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn leader_change_after_a_rollback_hides_no_record_of_a_reused_epoch() -> Result<()> {
    continue_after_a_rollback_and_a_leader_change(false, &[3], &[2, 4]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn leader_change_after_a_rollback_hides_no_record_before_the_first_row_of_an_epoch() -> Result<()> {
    continue_after_a_rollback_and_a_leader_change(true, &[1], &[1, 4]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn leader_change_after_a_rollback_hides_no_record_of_several_reused_epochs() -> Result<()> {
    continue_after_a_rollback_and_a_leader_change(false, &[3, 3], &[1, 3, 1]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn second_rollback_before_a_new_row_hides_no_record() -> Result<()> {
    let mut site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let older = site.cluster.data(1)?.with_extension("older");
    fs::rename(copy_disk(&mut site)?, &older)?;
    site.run("seq 11 13 | cairn produce in")?;
    let newer = copy_disk(&mut site)?;
    site.run("seq 1 | cairn produce in")?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 6).await?;
    worker.terminate()?;

    // Neither copy has a status, so only the table's digests can show a rollback.
    roll_back(&mut site, &newer)?;
    let worker = lake.worker(&site)?;
    wait_for(&site, "/partitions/0/position", 5).await?;
    worker.terminate()?;
    roll_back(&mut site, &older)?;
    site.run("seq 4 | cairn produce in")?;
    let worker = lake.worker(&site)?;
    let described = lake.expect_rows(&site, 10).await?;
    assert_eq!(losses(&described), [r#""source_truncated" 5 6"#, r#""source_truncated" 2 5"#]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_cluster_stops_and_cannot_start_the_table_again() -> Result<()> {
    let site = Site::start().await?;
    let lake = Lake::new()?;
    site.run("cairn topic create in -p 1 && seq 2 | cairn produce in")?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 2).await?;
    worker.terminate()?;

    // A restored cluster's worker keeps the topic's id, and commits its own cluster's.
    let file = lake.metadata_file()?;
    let mut metadata: Value = serde_json::from_slice(&fs::read(&file)?)?;
    let property = &mut metadata["properties"]["cairn.positions"];
    let mut positions: Value = serde_json::from_str(property.as_str().context("no positions")?)?;
    positions["cluster_id"] = "restored".into();
    *property = positions.to_string().into();
    fs::write(&file, metadata.to_string())?;

    for line in ["seq 3 | cairn produce in", "cairn table resume t --start beginning"] {
        site.run(line)?;
        let worker = lake.worker(&site)?;
        worker.wait_for("stopped").await?;
        let stopped = wait_for(&site, "/state", "stopped").await?;
        let error = error_of(&stopped);
        ensure!(error.contains("has moved to another cluster") && !error.contains("--start"), "{stopped}");
        worker.terminate()?;
        ensure!(lake.metadata_file()? == file, "the replaced cluster has committed");
    }
    Ok(())
}
