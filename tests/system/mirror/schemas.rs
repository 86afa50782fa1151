//! A topic stops if its schema ids name other schemas on the target. Raw values and other topics continue.

use super::Site;
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Record, Schema};
use cairn_tests::{command_line::CommandLine, reading::read_all};
use serde_json::json;

/// The id 1, and the number 21 in Avro.
const READING: &[u8] = &[0, 0, 0, 0, 1, 42];

fn schema(field: &str) -> Schema {
    let text = json!({"type": "record", "name": "R", "fields": [{"name": field, "type": "long"}]});
    Schema::new("AVRO", text.to_string())
}

/// Writes these values to the topic `t`.
async fn send<'a>(site: &Site, values: impl IntoIterator<Item = &'a [u8]>) -> Result<()> {
    let producer = site.client.producer().build().await?;
    for value in values {
        producer.send_and_wait(Record::to("t").value(value.to_vec())).await?;
    }
    Ok(())
}

/// Runs a mirror, and expects it to copy nothing of `t` for this reason.
async fn expect_stop(source: &Site, target: &Site, arguments: &str, reason: &str) -> Result<()> {
    let mirror = source.copy_to(target, arguments, 1).await?;
    ensure!(mirror.output().contains(reason), "{}", mirror.output());
    assert_eq!(read_all(&target.client, "t").await?.len(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn topic_whose_ids_name_other_schemas_stops_until_it_has_an_alias() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.schemas().register("t-value", &schema("temperature")).await?;
    source.client.schemas().register("same-value", &schema("shared")).await?;
    source.client.schemas().register("absent-value", &schema("unknown")).await?;
    target.client.schemas().register("refunds-value", &schema("cents")).await?;
    target.client.schemas().register("other-value", &schema("shared")).await?;
    let records = [
        Record::to("t").value(READING),
        Record::to("derived").key(READING),
        Record::to("header").value(&[42_u8][..]).header("__value_schema_id", &READING[..5]),
        Record::to("same").value(&[0_u8, 0, 0, 0, 2, 42][..]),
        Record::to("absent").value(&[0_u8, 0, 0, 0, 3, 42][..]),
        // Big-endian numbers, of which the second would decode.
        Record::to("raw").value(&[0_u8, 0, 0, 0, 1, 0xff, 0xff, 0xff][..]),
        Record::to("raw").value(&[0_u8, 0, 0, 0, 1, 0x80, 0x80, 0x01][..]),
        Record::to("raw").key(&[0_u8; 8][..]).value(&[0_u8, 0xff, 0xff, 0xff, 0xff][..]),
    ];
    let topics = ["t", "derived", "header", "same", "absent", "raw"];
    for topic in &topics[1..] {
        source.client.admin().create_topic(NewTopic::named(*topic).partitions(1)).await?;
    }
    let producer = source.client.producer().build().await?;
    for record in records {
        producer.send_and_wait(record).await?;
    }
    let counts = async || {
        let mut counts = Vec::new();
        for topic in topics {
            counts.push(read_all(&target.client, topic).await?.len());
        }
        anyhow::Ok(counts)
    };
    let mirror = source.copy_to(&target, "--regex .*", 1).await?;
    ensure!(mirror.output().contains("cairn schema config t-value --alias"), "{}", mirror.output());
    assert_eq!(counts().await?, [0, 0, 0, 1, 0, 3]);
    ensure!(mirror.output().contains("schema id 3 is unknown"), "{}", mirror.output());

    let cairn = CommandLine::new(crate::programs::cairn(), target.cluster.addresses().join(","));
    let script = format!(
        "cairn schema config :.site:t-value --mode import && echo '{}' | cairn schema register :.site:t-value - --type avro --id 1 &&
        cairn schema config t-value --alias :.site:t-value",
        schema("temperature").text
    );
    cairn.run_in_shell(&script)?.expect_code(0)?;
    let is_copied = async || {
        source.copy_to(&target, "--regex .*", 1).await?;
        Ok((counts().await? == [1, 0, 0, 1, 0, 3]).then_some(()))
    };
    cairn_tests::waiting::eventually("the copy of t", is_copied).await?;
    let decoded = cairn.run_in_shell("cairn consume t --decode schema --from beginning --exit-at-end")?;
    ensure!(decoded.text()?.contains("temperature"), "{decoded:?}");

    source.copy_to(&target, "--regex .* --ignore-schema-ids", 0).await?;
    assert_eq!(counts().await?, [1, 1, 1, 1, 1, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_precedes_its_schema_only_if_the_mirror_copies_the_registry() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.schemas().register("t-value", &schema("temperature")).await?;
    send(&source, [READING]).await?;
    // The target's empty registry would give the id to its own first schema.
    expect_stop(&source, &target, "--regex .*", "also mirror the topic _schemas").await?;
    source.copy_to(&target, "_schemas --regex .*", 0).await?;
    assert_eq!(read_all(&target.client, "t").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_another_sites_registry_does_not_excuse_a_missing_id() -> Result<()> {
    let (second, hub) = Site::pair(1).await?;
    let first = Site::start(1).await?;
    first.client.schemas().register("readings-value", &schema("temperature")).await?;
    first.copy_to(&hub, "_schemas", 0).await?;
    second.client.schemas().register("other-value", &schema("other")).await?;
    second.client.schemas().register("t-value", &schema("cents")).await?;
    send(&second, [&[0_u8, 0, 0, 0, 2, 42][..]]).await?;
    expect_stop(&second, &hub, "t", "schema id 2 is unknown").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn id_from_a_third_registry_stops_the_topic_if_the_targets_schema_decodes_it() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    target.client.schemas().register("refunds-value", &schema("cents")).await?;
    send(&source, [&[0_u8, 0, 0, 0, 1, 0xff, 0xff, 0xff][..]]).await?;
    source.copy_to(&target, "t", 0).await?;
    send(&source, [READING]).await?;
    let mirror = source.copy_to(&target, "t", 1).await?;
    ensure!(mirror.output().contains("the source's registry lacks"), "{}", mirror.output());
    assert_eq!(read_all(&target.client, "t").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raw_values_do_not_hide_a_later_id() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.schemas().register("com.shop.Reading", &schema("temperature")).await?;
    target.client.schemas().register("refunds-value", &schema("cents")).await?;
    // The mirror looks up only some of these ids singly. The last value has the schema's id, but does not decode.
    let mut values: Vec<Vec<u8>> = (100..140).map(|id| vec![0, 0, 0, 0, id, 42]).collect();
    values.push(vec![0, 0, 0, 0, 1, 0xff, 0xff, 0xff]);
    send(&source, values.iter().map(Vec::as_slice)).await?;
    source.copy_to(&target, "t --name raw --prefix raw.", 0).await?;

    send(&source, [READING]).await?;
    let mirror = source.copy_to(&target, "t", 1).await?;
    let expected = "source offset 41: the record's schema id 1 names another schema";
    ensure!(mirror.output().contains(expected), "{}", mirror.output());
    Ok(())
}
