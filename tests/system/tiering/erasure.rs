//! `cairn topic erase` leaves a key's values in no file, and reports success only then.

use super::Tiered;
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Record};
use cairn_tests::{reading::read_all, tree, waiting::eventually};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};
use tokio::task::block_in_place;

const KEY: &str = "customer-4711";
const SECRET: &str = "born-1984-02-29";

/// Returns the relative paths of the files below `directory` that contain `text`.
fn files_with(directory: &Path, text: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for file in tree::files(directory)? {
        match fs::read(directory.join(&file)) {
            Ok(bytes) if String::from_utf8_lossy(&bytes).contains(text) => found.push(file),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(found)
}

fn extensions_with(directory: &Path, text: &str) -> Result<BTreeSet<String>> {
    let extension = |file: PathBuf| file.extension().unwrap_or_default().to_string_lossy().into_owned();
    Ok(files_with(directory, text)?.into_iter().map(extension).collect())
}

/// Runs the command, and returns its result or its error.
fn erase(tiered: &Tiered, arguments: &str, code: i32) -> Result<Value> {
    let line = format!("--output json topic erase --key {KEY} {arguments}");
    let output = block_in_place(|| tiered.cairn().run(line.split(' ')))?.expect_code(code)?;
    ensure!(!output.errors.contains(KEY), "the error has the key: {}", output.errors);
    if code == 0 { output.json() } else { Ok(serde_json::from_str(&output.errors)?) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn erasure_waits_for_a_broker_that_is_down_and_leaves_the_value_in_no_file() -> Result<()> {
    let mut tiered = Tiered::start(3, &[("--offsets-topic-partitions", "1")]).await?;
    let topic = NewTopic::named("t")
        .partitions(2)
        .config("cleanup.policy", "compact")
        .config("min.compaction.lag.ms", "3600000")
        .config("remote.storage.enable", "true");
    tiered.client.admin().create_topic(topic).await?;
    let producer = tiered.client.producer().build().await?;
    for partition in 0..2 {
        for (key, value) in [("other", "old"), (KEY, SECRET), ("other", "latest")] {
            producer.send_and_wait(Record::to("t").partition(partition).key(key).value(value)).await?;
        }
    }
    let [first, second, third] = [1, 2, 3].map(|id| tiered.cluster.data(id));
    let running = [first?, second?, tiered.bucket.clone()];
    let stopped = third?;
    let is_everywhere = async || {
        let objects = files_with(&tiered.bucket, SECRET)?;
        let mut is_found = objects.iter().map(|object| object.parent()).collect::<BTreeSet<_>>().len() == 2;
        for directory in [&running[0], &running[1], &stopped] {
            is_found &= extensions_with(directory, SECRET)? == ["journal".into(), "log".into()].into();
        }
        Ok(is_found.then_some(()))
    };
    eventually("all segments, journals and backups have the value", is_everywhere).await?;
    tiered.cluster.kill(3)?;
    assert!(files_with(tiered.fixture.path(), SECRET)?.len() >= 11, "the final search covers those files");

    erase(&tiered, "t", 2)?;
    let plan = erase(&tiered, "t --dry-run", 0)?;
    assert_eq!((&plan["values"], &plan["partitions"]), (&json!(2), &json!([0, 1])));
    assert_eq!(read_all(&tiered.client, "t").await?.len(), 6);

    // The running brokers continue without the command.
    erase(&tiered, "t --yes --timeout 1ms", 1)?;
    let is_gone = async || {
        let is_gone = |directory: &PathBuf| files_with(directory, SECRET).is_ok_and(|files| files.is_empty());
        Ok(running.iter().all(is_gone).then_some(()))
    };
    eventually("only the stopped broker has the value", is_gone).await?;
    let error = erase(&tiered, "t --yes --timeout 3s", 1)?.to_string();
    assert!(error.contains("broker 3 in 2 partitions (it is down"), "{error}");
    assert_ne!(files_with(&stopped, SECRET)?, [] as [PathBuf; 0]);

    block_in_place(|| tiered.cluster.start_one(3))?;
    let erased = erase(&tiered, "t --yes", 0)?;
    // Nothing may be left for later, so the files are searched as they are at this moment.
    tiered.cluster.kill_all()?;
    assert_eq!(files_with(tiered.fixture.path(), SECRET)?, [] as [PathBuf; 0]);
    assert_eq!(erased["erased"], true);
    assert_eq!(erased["other_copies"][0]["kind"], "object-versions");
    let has_records = |file: &PathBuf| {
        file.iter().any(|part| part == "logs" || part == "journal" || part == "bucket")
            && file.iter().all(|part| part != "metadata")
    };
    let mut with_key = files_with(tiered.fixture.path(), KEY)?;
    with_key.retain(|file| !has_records(file));
    assert_eq!(with_key, [] as [PathBuf; 0], "only tombstones may have the key");

    block_in_place(|| tiered.cluster.start_all())?;
    producer.send_and_wait(Record::to("t").partition(0).key(KEY).value("new")).await?;
    let records = read_all(&tiered.client, "t").await?;
    let mut values: Vec<_> = records.into_iter().filter_map(|record| record.value).collect();
    values.sort();
    assert_eq!(values, ["latest", "latest", "new"]);
    assert_eq!(extensions_with(&tiered.bucket, "latest")?, ["log".into()].into());

    tiered.client.admin().create_topic(NewTopic::named("plain").partitions(1)).await?;
    producer.send_and_wait(Record::to("plain").key(KEY).value("kept")).await?;
    let error = erase(&tiered, "plain --yes", 1)?.to_string();
    assert!(error.contains("reaches retention.ms") && error.contains("--partition 0 --before 1"), "{error}");
    Ok(())
}
