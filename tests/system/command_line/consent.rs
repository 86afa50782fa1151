//! A setting that deletes stored records needs consent through each of Cairn's own interfaces.

use super::{expect_message, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_client::{Client, TopicAlteration};
use cairn_tests::{fixture::stop_cleanly, http::Http, waiting::eventually};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_without_its_unit_changes_nothing_until_it_is_confirmed() -> Result<()> {
    const REJECTION: &str = "would delete up to 3 records of topic 't' (retention.ms)";
    let (_fixture, broker, cairn) = block_in_place(start_broker)?;
    let run = |line| block_in_place(|| text(&cairn, line));
    run("topic create t empty -p 1")?;
    block_in_place(|| run_with_input(&cairn, "produce t", "a\nb\nc\n"))?.expect_code(0)?;
    eventually("the records are 30 ms old", async || {
        Ok(run("topic config t --set retention.ms=30 --dry-run")?.contains(REJECTION).then_some(()))
    })
    .await?;
    let settings = || anyhow::Ok(run("export")? + &run("cluster config")?);
    let before = settings()?;

    for command in ["topic config t --set", "topic alter t -c", "cluster config --set"] {
        block_in_place(|| expect_message(&cairn, &format!("{command} retention.ms=30"), 1, REJECTION))?;
    }
    let file = "topics = [{name = 't', config = {retention.ms = 30}}]";
    let apply = |line| block_in_place(|| run_with_input(&cairn, line, file));
    let errors = apply("apply -f -")?.expect_code(1)?.errors;
    ensure!(errors.contains("--allow-data-loss=t"), "{errors}");
    let http = Http::new(broker.http_address(), None);
    for request in ["PATCH topics/t", "PATCH topic-defaults"] {
        assert_eq!(http.error(request, r#"{"set": {"retention.ms": "30"}}"#).await?, "400 INVALID_CONFIG");
    }
    let client = Client::builder(broker.grpc_address()).build().await?;
    let admin = client.admin();
    for result in [
        admin.alter_topic(TopicAlteration::of("t").config("retention.ms", "30")).await,
        admin.alter_topic_defaults(&[("retention.ms", "30")], &[]).await,
    ] {
        let error = result.expect_err("the change deletes records").to_string();
        ensure!(error.contains(REJECTION), "{error}");
    }
    assert_eq!(settings()?, before);

    // These changes delete nothing.
    run("topic config t --set retention.ms=1d")?;
    run("topic config empty --set retention.ms=30")?;

    let applied = apply("apply -f - --allow-data-loss t")?.expect_code(0)?;
    ensure!(applied.text()?.contains("made 1 change"), "{}", applied.text()?);
    block_in_place(|| stop_cleanly(broker))
}

#[test]
fn restart_with_a_shorter_retention_changes_nothing_until_it_is_confirmed() -> Result<()> {
    const CONFIRM: &str = "cluster config --set retention.ms=30";
    let (fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 1")?;
    run_with_input(&cairn, "produce t", "a\nb\nc\n")?.expect_code(0)?;
    stop_cleanly(broker)?;

    let command = fixture.broker().argument("--topic-defaults=retention.ms=30");
    let broker = command.expecting_warning(CONFIRM).start()?;
    let cairn = fixture.cairn(&broker);
    let shown = text(&cairn, "cluster config")?;
    ensure!(shown.contains(CONFIRM), "{shown}");
    expect_message(&cairn, CONFIRM, 1, "would delete up to 3 records of topic 't' (retention.ms)")?;
    text(&cairn, &format!("{CONFIRM} --allow-data-loss"))?;
    let shown = text(&cairn, "cluster config")?;
    ensure!(!shown.contains(CONFIRM), "{shown}");
    Ok(())
}
