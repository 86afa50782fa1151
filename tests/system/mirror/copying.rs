//! What arrives on the target, in one direction and in both, and how the command rejects bad input.

use super::Site;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Compression, ConfigSource, NewTopic, Record, TopicAlteration};
use cairn_proto::record::BatchOptions;
use cairn_tests::{
    command_line::CommandLine,
    mirror::{ORIGIN_HEADER, compare, numbered, numbers, write},
    reading::read_all,
    waiting::eventually,
    wire,
};

async fn own_setting(site: &Site, topic: &str, name: &str) -> Result<Option<String>> {
    let mut configs = site.client.admin().describe_topic(topic).await?.configs.into_iter();
    Ok(configs
        .find(|entry| entry.name == name && entry.source == ConfigSource::Topic)
        .map(|entry| entry.value))
}

async fn write_unusual_records(source: &Site) -> Result<()> {
    let producer = source.client.producer().compression(Compression::Zstd).build().await?;
    for record in [
        Record::to("t").partition(0),
        Record::to("t").partition(2).key("").value("").timestamp_ms(0),
        Record::to("t").partition(2).key("tombstone").timestamp_ms(-1),
        Record::to("t").value(vec![0xff, 0]).header("a", "1").null_header("b").header("a", ""),
        // The source stores it compressed, below its limit of 1 MiB.
        Record::to("t").partition(1).value(vec![0; 1_200_000]),
    ] {
        producer.send_and_wait(record).await?;
    }
    let mut producer = source.client.producer().transactional("app").build().await?;
    for number in 0..6 {
        let mut transaction = producer.begin();
        transaction.send(numbered("t", number, 10)).await?;
        transaction.flush().await?;
        if number % 2 == 0 { transaction.commit().await? } else { transaction.abort().await? }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_records_settings_and_later_partitions_and_topics_are_copied() -> Result<()> {
    let (source, target) = Site::pair(3).await?;
    let admin = source.client.admin();
    admin
        .alter_topic(TopicAlteration::of("t").config("retention.ms", "-1").config("segment.ms", "60000"))
        .await?;
    write_unusual_records(&source).await?;
    let arguments = "t --regex new.* --exclude .*-tmp --prefix east. --config segment.ms=2h";
    let mut mirror = source.mirror_to(&target, arguments)?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "east.t").await?, 8);
    assert_eq!(own_setting(&target, "east.t", "retention.ms").await?.as_deref(), Some("-1"));
    assert_eq!(own_setting(&target, "east.t", "segment.ms").await?.as_deref(), Some("7200000"));

    admin.alter_topic(TopicAlteration::of("t").partitions(5).reset_config("retention.ms")).await?;
    admin.create_topic(NewTopic::named("new-tmp")).await?;
    admin.create_topic(NewTopic::named("new").config("message.timestamp.type", "LogAppendTime")).await?;
    write(&source.client, "t", 10..1010, 100).await?;
    write(&source.client, "new", 0..10, 100).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "east.t").await?, 1008);
    assert_eq!(mirror.wait_for_copy(&source.client, "new", &target.client, "east.new").await?, 10);
    assert_eq!(own_setting(&target, "east.t", "retention.ms").await?, None);
    ensure!(target.client.admin().describe_topic("east.new-tmp").await.is_err());

    let no_lag = async || Ok(mirror.metric("cairn_mirror_lag_offsets").await?.filter(|lag| *lag == 0.0));
    eventually("no lag", no_lag).await?;
    ensure!(mirror.metric("cairn_mirror_caught_up_timestamp_seconds").await? > Some(0.0));
    assert_eq!(mirror.exit_code(true).await?, Some(0));
    assert_eq!(mirror.events("stopped")[0]["totals"]["records"], 1018);
    assert!(mirror.events("loss").is_empty() && target.client.admin().open_transactions().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_mirrors_in_opposite_directions_copy_each_record_once() -> Result<()> {
    let (east, west) = Site::pair(1).await?;
    west.client.admin().create_topic(NewTopic::named("t")).await?;
    west.client.admin().create_topic(NewTopic::named("derived")).await?;
    let mirrors = [east.mirror_to(&west, "--regex .*")?, west.mirror_to(&east, "--regex .*")?];
    tokio::try_join!(write(&east.client, "t", 0..300, 10), write(&west.client, "t", 300..500, 10))?;
    for (mirror, returned) in mirrors.iter().zip([200.0, 300.0]) {
        let seen = async || {
            Ok(mirror.metric("cairn_mirror_returned_records_total").await?.filter(|n| *n >= returned))
        };
        eventually("records that came back", seen).await.with_context(|| mirror.output())?;
    }
    for site in [&east, &west] {
        let mut numbers = numbers(&read_all(&site.client, "t").await?);
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..500));
    }

    // An application in the west passes the headers of a record from the east on to its own record.
    let records = read_all(&west.client, "t").await?;
    let origin =
        records.iter().find_map(|record| record.headers.last(ORIGIN_HEADER)?.value).context("a copy")?;
    let derived = numbered("derived", 0, 10).header(ORIGIN_HEADER, origin);
    west.client.producer().build().await?.send_and_wait(derived).await?;
    assert_eq!(mirrors[1].wait_for_copy(&west.client, "derived", &east.client, "derived").await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_mirrors_with_prefixes_create_a_bounded_number_of_topics() -> Result<()> {
    let (east, west) = Site::pair(1).await?;
    let eastern = east.mirror_to(&west, "--regex .* --prefix e.")?;
    let _western = west.mirror_to(&east, "--regex .* --prefix w.")?;
    assert_eq!(eastern.wait_for("topic_skipped", 1).await?[0]["topic"], "w.e.t");
    ensure!(west.client.admin().describe_topic("e.w.e.t").await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn header_key_that_is_not_utf8_is_copied_unchanged() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    let mut builder = cairn_proto::record::BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"value"), &[("k?", None)])?;
    let mut batch = builder.finish()?.to_vec();
    let at = batch.iter().rposition(|byte| *byte == b'?').context("the header's key")?;
    batch[at] = 0xff;
    wire::repair_checksum(&mut batch);
    let channel = wire::channel(&source.cluster.addresses()[0]).await?;
    wire::produce(&channel, wire::produce_request(1, wire::topic_id(&channel, "t").await?, batch.into()))
        .await?;
    source.copy_to(&target, "t --no-origin-header", 0).await?;
    let copy = read_all(&target.client, "t").await?;
    assert_eq!(Vec::from_iter(copy[0].headers.iter().map(|header| header.key)), [&b"k\xff"[..]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn comparison_rejects_a_missing_repeated_or_reordered_record() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..3, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    let records = read_all(&source.client, "t").await?;
    let copy = read_all(&target.client, "t").await?;
    compare(&records, &copy)?;
    for order in [&[0, 1][..], &[0, 2], &[0, 1, 2, 2], &[0, 2, 1]] {
        let changed: Vec<_> = order.iter().map(|index| copy[*index].clone()).collect();
        ensure!(compare(&records, &changed).is_err(), "{order:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_gets_an_exit_code_and_advice() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    let [from, to] = [&source, &target].map(|site| site.cluster.addresses().join(","));
    for (line, code, text) in [
        (format!("t --source {from}"), 2, "--target"),
        (format!("--source {from} --target {to}"), 2, "<TOPIC>"),
        (format!("--regex ( --source {from} --target {to}"), 2, "--regex"),
        (format!("t --source {from} --target {to} --rate-limit 5"), 2, "expected a size from 1000"),
        (format!("t --source {from} --target {to} --broker {to}"), 2, "use --source and --target"),
        (format!("t --source {from} --target 127.0.0.1:1 -e"), 3, "target: no broker reachable"),
        (format!("typo --source {from} --target {to}"), 4, "'typo' does not exist on the source"),
        (format!("t --source {from} --target {from}"), 1, "rename the copies with --prefix"),
        (format!("t --source {from} --target {to} -c no.such=1"), 1, "no.such"),
    ] {
        let output = CommandLine::new(crate::programs::cairn(), &from)
            .run(["mirror"].into_iter().chain(line.split(' ')))?;
        let errors = output.expect_code(code).with_context(|| line.clone())?.errors;
        ensure!(errors.contains(text), "{line}: {errors}");
    }
    Ok(())
}
