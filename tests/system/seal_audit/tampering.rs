//! An administrator edits segments or the evidence, and `verify` names what changed.

use super::{MISMATCH, findings, record, start, write};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_proto::record::{Batch, HEADER_BYTES, crc32c};
use cairn_tests::{tree, waiting::eventually};
use serde_json::json;
use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// Positions in a batch.
const CRC: std::ops::Range<usize> = 17..21;
const ATTRIBUTES_LOW_BYTE: usize = 22;
const PRODUCER: std::ops::Range<usize> = 43..53;
const TRANSACTIONAL: u8 = 0x10;

/// Edits the stored batch that contains `text` and corrects its checksum. `edit` gets the batch and the position of the text.
/// Returns the segment, and the text's position in it.
fn edit_batch(data: &Path, text: &str, edit: impl FnOnce(&mut [u8], usize)) -> Result<(PathBuf, u64)> {
    let find = |bytes: &[u8]| bytes.windows(text.len()).position(|window| window == text.as_bytes());
    let files =
        tree::files(&data.join("data/logs"))?.into_iter().map(|file| data.join("data/logs").join(file));
    for segment in files.filter(|file| file.extension().is_some_and(|extension| extension == "log")) {
        let mut rest = fs::read(&segment)?.into();
        let mut position = 0;
        while let Ok(Some(batch)) = Batch::split_first(&mut rest) {
            if let Some(at) = find(batch.bytes()) {
                let mut bytes = batch.bytes().to_vec();
                edit(&mut bytes, at);
                let crc = crc32c(&bytes[CRC.end..]);
                bytes[CRC].copy_from_slice(&crc.to_be_bytes());
                fs::File::options().write(true).open(&segment)?.write_all_at(&bytes, position)?;
                return Ok((segment, position + at as u64));
            }
            position += batch.total_bytes() as u64;
        }
    }
    anyhow::bail!("no batch contains {text}")
}

/// Appends an aborted record, a plain one, the abort marker, a committed record and its marker to partition 0, at offsets 600 to 604.
async fn write_transactions(client: &Client) -> Result<()> {
    let mut producer = client.producer().transactional("app").build().await?;
    let mut transaction = producer.begin();
    transaction.send(record(0, "was aborted")).await?;
    transaction.flush().await?;
    write(client, [record(0, "was plain")]).await?;
    transaction.abort().await?;
    let mut transaction = producer.begin();
    transaction.send(record(0, "was committed")).await?;
    transaction.commit().await?;
    let end =
        async || Ok(client.admin().last_stable_offsets("t", &[0]).await?[0].offset.filter(|end| *end == 605));
    eventually("the commit marker", end).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_edited_with_correct_checksums_fail_at_the_edited_offsets() -> Result<()> {
    let (_fixture, mut cluster, client, auditor) = start(1).await?;
    client.admin().create_topic(NewTopic::named("t").partitions(4)).await?;
    write(&client, (0..600).map(|number| record(0, format!("pay {number:03}")))).await?;
    write_transactions(&client).await?;
    write(&client, [record(1, "reordered")]).await?;
    write(&client, [record(1, "a\n\u{1b}[2J\u{202e}\"é").header("h", vec![0xff])]).await?;
    for value in ["before", "bit rot", "afterwards"] {
        write(&client, [record(3, value)]).await?;
    }
    auditor.seal()?;
    let mut producer = client.producer().transactional("open").build().await?;
    let mut transaction = producer.begin();
    transaction.send(record(2, "delays sealing")).await?;
    transaction.flush().await?;
    write(&client, [record(2, "not sealed yet")]).await?;
    let report = auditor.verify("", 0)?;
    transaction.abort().await?;
    assert_eq!((&report["records"], &report["partitions"][2]["not_sealed"]), (&json!(607), &json!(2)));
    assert_eq!(findings(&report, 0), json!([]));

    auditor.prove("t/1@1")?;
    let printed = auditor.run("check proof --public-key KEY", 0)?;
    let expected = "value      \"a\\n\\u{1b}[2J\\u{202e}\\\"é\"\nheader     \"h\" = \"\\xff\"\n";
    ensure!(printed.text()?.ends_with(expected), "{}", printed.text()?);
    for unsealed in ["t/0@600", "t/0@602", "t/2@0", "t/9@0"] {
        auditor.run(&format!("prove {unsealed} --dir evidence"), 4)?;
    }
    auditor.prove("t/0@421")?;

    cluster.stop(1)?;
    let data = cluster.data(1)?;
    let mut producer = Vec::new();
    edit_batch(&data, "pay 421", |batch, at| batch[at + 4] = b'9')?;
    edit_batch(&data, "was aborted", |batch, _| {
        batch[ATTRIBUTES_LOW_BYTE] &= !TRANSACTIONAL;
        producer = batch[PRODUCER].to_vec();
    })?;
    edit_batch(&data, "was plain", |batch, _| {
        batch[ATTRIBUTES_LOW_BYTE] |= TRANSACTIONAL;
        batch[PRODUCER].copy_from_slice(&producer);
    })?;
    // The record's offset delta becomes -1.
    edit_batch(&data, "reordered", |batch, _| batch[HEADER_BYTES + 3] = 1)?;
    let (segment, position) = edit_batch(&data, "bit rot", |_, _| {})?;
    tree::flip_bit(&segment, position, 0)?;
    edit_batch(&data, "afterwards", |batch, at| batch[at] = b'A')?;
    assert_eq!(auditor.check()?["value"], "cGF5IDQyMQ==", "a proof needs no broker");
    cluster.set_command(1, cluster.command_of(1)?.expecting_warning("damaged batches are quarantined"))?;
    cluster.start_one(1)?;

    let report = auditor.verify("--compacted --accept-loss", MISMATCH)?;
    assert_eq!(
        findings(&report, 0),
        json!([["changed", 421, 422], ["inserted", 600, 601], ["missing", 601, 602]])
    );
    assert_eq!(findings(&report, 1), json!([["unchecked", 0, 2]]));
    assert_eq!(findings(&report, 3), json!([["unchecked", 1, 2], ["changed", 2, 3]]));
    let printed = auditor.run("verify t --dir evidence --public-key KEY --save saved", MISMATCH)?;
    ensure!(printed.text()?.contains("t/0: FAIL offset 421: changed after sealing"), "{}", printed.text()?);
    ensure!(!auditor.directory.join("saved").exists(), "a failed audit saved its checkpoints");
    for edited in ["t/0@421", "t/0@601"] {
        ensure!(auditor.run(&format!("prove {edited} --dir evidence"), MISMATCH)?.output.is_empty());
    }
    auditor.prove("t/0@420")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_swapped_or_old_evidence_fails_and_a_running_sealer_does_not() -> Result<()> {
    let (fixture, _cluster, client, auditor) = start(1).await?;
    let path = |name: &str| fixture.path().join(name);
    client.admin().create_topic(NewTopic::named("t").partitions(2)).await?;
    write(&client, [record(0, "same"), record(1, "same")]).await?;
    auditor.run("verify t --dir evidence --public-key KEY", 1)?;
    fs::create_dir(path("evidence"))?;
    auditor.verify("", MISMATCH).context("with an empty directory")?;
    auditor.seal()?;
    tree::copy(&path("evidence"), &path("old"))?;
    auditor.run("verify t --dir evidence --public-key KEY --since saved", 1)?;
    let secret = fs::read_to_string(path("seal.key"))?;
    ensure!(
        !auditor
            .run(&format!("verify t --dir evidence --public-key {secret}"), 2)?
            .errors
            .contains(secret.trim())
    );

    let mut sealer =
        auditor.cairn.command("seal run t --key seal.key --dir evidence --interval 1ms".split(' '));
    let sealer = KilledOnDrop(sealer.current_dir(fixture.path()).spawn()?);
    for _ in 0..5 {
        write(&client, (0..300).map(|number| record(number % 2, number))).await?;
        auditor.verify("--save saved", 0)?;
    }
    let all = async || Ok((auditor.verify("--save saved", 0)?["records"] == 1502).then_some(()));
    eventually("all records are sealed", all).await?;
    drop(sealer);

    fs::rename(path("evidence/t/1"), path("partition"))?;
    auditor.verify("--accept-loss", MISMATCH).context("without a partition")?;
    tree::copy(&path("evidence/t/0"), &path("evidence/t/1"))?;
    let problem = auditor.verify("--accept-loss", MISMATCH)?["partitions"][1]["problems"][0].to_string();
    ensure!(problem.contains("belongs to example.com/t/0/"), "{problem}");

    fs::remove_dir_all(path("evidence"))?;
    fs::rename(path("old"), path("evidence"))?;
    assert_eq!(auditor.verify("", 0)?["partitions"][0]["not_sealed"], 750);
    let problem = auditor.verify("--since saved", MISMATCH)?["partitions"][0]["problems"][0].to_string();
    ensure!(problem.contains("but the saved checkpoint has 751"), "{problem}");
    Ok(())
}

struct KilledOnDrop(std::process::Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
