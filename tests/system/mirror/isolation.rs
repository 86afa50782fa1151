//! A topic that fails is named and retried, and the other topics are copied meanwhile.

use super::Site;
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, TopicAlteration};
use cairn_tests::{
    mirror::{numbered, write},
    reading::read_all,
    waiting::eventually,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_record_suspends_only_its_topic_until_the_cause_is_removed() -> Result<()> {
    const SETTING: &str = "message.timestamp.before.max.ms";
    let (source, target) = Site::pair(1).await?;
    source.client.admin().create_topic(NewTopic::named("strict")).await?;
    target.client.admin().create_topic(NewTopic::named("strict").config(SETTING, "3600000")).await?;
    write(&source.client, "strict", 0..5, 10).await?;
    source.client.producer().build().await?.send_and_wait(numbered("strict", 5, 10).timestamp_ms(1)).await?;
    write(&source.client, "t", 0..10, 10).await?;
    let once = source.copy_to(&target, "t strict", 1).await?;
    ensure!(once.output().contains("incomplete: copying topic strict failed"), "{}", once.output());
    assert_eq!(read_all(&target.client, "t").await?.len(), 10);

    let mirror = source.mirror_to(&target, "t strict")?;
    assert_eq!(mirror.wait_for("problem", 1).await?[0]["name"], "strict");
    write(&source.client, "t", 10..20, 10).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?, 20);
    assert_eq!(mirror.metric("cairn_mirror_topic_failing").await?, Some(1.0));
    let lagging =
        async || Ok(Some(target.status("")?).filter(|status| status["topics"][0]["lag"].as_i64() > Some(0)));
    let status = eventually("a stored lag", lagging).await?;
    assert_eq!(status["topics"][0]["errors"][0]["activity"], "copy_topic");
    assert_eq!(status["topics"][1]["errors"], serde_json::json!([]));

    target.client.admin().alter_topic(TopicAlteration::of("strict").reset_config(SETTING)).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "strict", &target.client, "strict").await?, 6);
    mirror.wait_for("problem_resolved", 1).await?;
    assert_eq!(mirror.metric("cairn_mirror_topic_failing").await?, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_cannot_be_created_does_not_stop_the_others() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.admin().create_topic(NewTopic::named("n".repeat(248))).await?;
    write(&source.client, "t", 0..10, 10).await?;
    source.copy_to(&target, "--regex .* --prefix east.", 1).await?;
    assert_eq!(read_all(&target.client, "east.t").await?.len(), 10);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn offline_target_partition_does_not_block_the_other_topics() -> Result<()> {
    let source = Site::start(1).await?;
    let mut target = Site::start(3).await?;
    target.client.admin().create_topic(NewTopic::named("single").replication_factor(1)).await?;
    for topic in ["single", "t"] {
        source.client.admin().create_topic(NewTopic::named(topic)).await?;
        write(&source.client, topic, 0..5, 10).await?;
    }
    let mirror = source.mirror_to(&target, "t single")?;
    mirror.wait_for_copy(&source.client, "single", &target.client, "single").await?;
    let broker =
        target.client.admin().describe_topic("single").await?.partitions[0].replicas[0].try_into()?;
    target.cluster.kill(broker)?;
    write(&source.client, "single", 5..10, 10).await?;
    write(&source.client, "t", 5..10, 10).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?, 10);
    target.cluster.start_one(broker)?;
    assert_eq!(mirror.wait_for_copy(&source.client, "single", &target.client, "single").await?, 10);
    ensure!(
        mirror.events("problem").iter().any(|problem| problem["name"] == "single"),
        "{}",
        mirror.output()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_topics_as_failing_while_the_source_is_down() -> Result<()> {
    let (mut source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..10, 10).await?;
    let mirror = source.mirror_to(&target, "t --request-timeout 5s")?;
    mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?;
    let is_failing = || anyhow::Ok(target.status("")?["topics"][0]["errors"] != serde_json::json!([]));
    source.cluster.kill(1)?;
    eventually("a stored error", async || Ok(is_failing()?.then_some(()))).await?;
    source.cluster.start_one(1)?;
    eventually("the end of the error", async || Ok((!is_failing()?).then_some(()))).await
}
