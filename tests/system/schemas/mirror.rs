//! The mirror copies the registry to a standby cluster, which serves it and can take it over.

use super::{avro, framed, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Record, TopicAlteration};
use cairn_tests::{command_line::CommandLine, mirror::MirrorProcess, waiting::eventually};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_follows_the_registry_and_reuses_no_id_after_adoption() -> Result<()> {
    let fixtures = [fixture()?, fixture()?];
    let (source, [primary]) = start(&fixtures[0], &[]).await?;
    let (target, [standby]) = start(&fixtures[1], &[]).await?;
    let from = source.client().await?;
    let to = target.client().await?;
    let first = primary.register("t-value", &avro("Value", &[])).await?;
    from.admin().create_topic(NewTopic::named("t")).await?;
    let producer = from.producer().build().await?;
    producer.send_and_wait(Record::to("t").value("written before validation")).await?;
    from.admin()
        .alter_topic(TopicAlteration::of("t").config("confluent.value.schema.validation", "true"))
        .await?;
    producer.send_and_wait(Record::to("t").value(framed(first, b""))).await?;

    let arguments = "t _schemas --commit-interval 10ms";
    let mut mirror =
        MirrorProcess::start(crate::programs::cairn(), &source.addresses(), &target.addresses(), arguments)?;
    assert_eq!(mirror.wait_for_copy(&from, "t", &to, "t").await?, 2);
    let has_versions = async |versions: Value| {
        let is_copied =
            async || Ok((standby.get("/subjects/t-value/versions").await? == versions).then_some(()));
        eventually("the copied versions", is_copied).await
    };
    has_versions(json!([1])).await?;
    let mut ruled = avro("Ruled", &[]);
    ruled["ruleSet"] = json!({"domainRules": [{"name": "positive", "kind": "CONDITION", "type": "CEL"}]});
    primary.register(":.x:ruled", &ruled).await?;
    let second = primary.register("t-value", &avro("Value", &["a"])).await?;
    primary.ok("DELETE /subjects/t-value/versions/1", &Value::Null).await?;
    has_versions(json!([2])).await?;
    for path in [first, second].map(|id| format!("/schemas/ids/{id}")) {
        assert_eq!(standby.get(&path).await?, primary.get(&path).await?);
    }
    let everything = "/schemas?subjectPrefix=:*:";
    assert_eq!(standby.get(everything).await?, primary.get(everything).await?);
    assert_eq!(standby.register("t-value", &avro("Value", &["a"])).await?, second);
    let new = avro("Value", &["c"]);
    assert_eq!(standby.error("POST /subjects/t-value/versions", &new).await?.0, 42205);

    assert_eq!(mirror.exit_code(true).await?, Some(0), "{}", mirror.output());
    let uncopied = primary.register("t-value", &avro("Value", &["b"])).await?;
    CommandLine::new(crate::programs::cairn(), &target.addresses()[0])
        .run(["schema", "adopt"])?
        .expect_code(0)?;
    ensure!(standby.register("t-value", &new).await? > uncopied);

    producer.send_and_wait(Record::to("t").value(framed(uncopied, &[0]))).await?;
    // The adopted registry lacks that id, which would stop the topic.
    let arguments = format!("{arguments} --ignore-schema-ids");
    let mirror =
        MirrorProcess::start(crate::programs::cairn(), &source.addresses(), &target.addresses(), &arguments)?;
    assert_eq!(mirror.wait_for_copy(&from, "t", &to, "t").await?, 3);
    mirror.wait_for("problem", 1).await?;
    ensure!(mirror.output().contains("has its own schema registry"), "{}", mirror.output());
    Ok(())
}
