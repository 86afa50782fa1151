//! What a planned move takes along: functions, queues, a group's shared topics and schemas.

use super::{GROUP, Pair, TOPIC};
use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, Record, Schema};
use cairn_tests::{mirror::write, reading::read_all, waiting::eventually};
use serde_json::{Value, json};

const FUNCTION_GROUP: &str = "cairn-function-bill";
const EVERYTHING: &str = "--regex .* --groups .*";

async fn create(pair: &Pair, topics: &[&str]) -> Result<()> {
    for topic in topics {
        pair.source.admin().create_topic(NewTopic::named(*topic).partitions(1)).await?;
        write(&pair.source, topic, 0..10, 10).await?;
    }
    Ok(())
}

async fn wait_for_copies(pair: &Pair, topics: &[&str]) -> Result<()> {
    for topic in topics {
        eventually(topic, async || Ok(read_all(&pair.target, topic).await?.pop())).await?;
    }
    Ok(())
}

async fn offsets(client: &Client, group: &str) -> Result<Vec<i64>> {
    Ok(client.admin().describe_group(group).await?.offsets.iter().map(|at| at.offset).collect())
}

async fn queue_start(client: &Client) -> Result<i64> {
    Ok(client.admin().describe_queue("packers").await?.partitions[0].start_offset)
}

fn on_source(pair: &Pair, words: &str) -> String {
    format!("{words} --broker {}", pair.source_broker.grpc_address())
}

fn run(pair: &Pair, words: &str) -> Result<Value> {
    pair.cairn.run(words.split_whitespace().chain(["--output", "json"]))?.expect_code(0)?.json()
}

/// Returns whether the function is paused on the source, and on the target.
fn paused(pair: &Pair) -> Result<[bool; 2]> {
    let describe = "function describe bill";
    Ok([run(pair, &on_source(pair, describe))?, run(pair, describe)?]
        .map(|function| function["state"] == "paused"))
}

/// Stores a record in the default pool, as a newer release or a faulty tool would.
async fn store_definition(client: &Client, key: &str, value: &str) -> Result<()> {
    let record = Record::to("cairn-functions-default").partition(0).key(key.to_owned()).value_copy(value);
    client.producer().build().await?.send_and_wait(record).await?;
    Ok(())
}

fn expect_stop(pair: &Pair, arguments: &str, name: &str) -> Result<()> {
    let output = format!("{:?}", pair.command(arguments, 1)?);
    ensure!(output.contains(name), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_and_queue_move_in_both_directions() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    let at = |offset: i64| [(TOPIC.to_owned(), 0, offset)];
    create(&pair, &[TOPIC, "invoices"]).await?;
    let link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "invoices"]).await?;
    link.kill()?;
    // The standby's function starts at the end, so its own position would skip input.
    let deploy = "function deploy bill --from orders --to invoices --jq . --start end --on-error skip";
    run(&pair, deploy)?;
    run(&pair, &on_source(&pair, deploy))?;
    source.admin().set_group_offsets(FUNCTION_GROUP, at(4)).await?;
    source.admin().reset_queue("packers", at(3)).await?;
    create(&pair, &["late"]).await?;
    source.admin().create_user("shop", "an example").await?;

    expect_stop(&pair, "promote old orders --no-fence", "function:bill")?;
    expect_stop(&pair, "promote old --all --dry-run --no-fence", "topic:late")?;
    expect_stop(&pair, "promote old --all --skip topic:late --no-fence", "user:shop")?;
    run(&pair, &on_source(&pair, "queue config idle --dead-letter-topic late"))?;
    expect_stop(
        &pair,
        "promote old --all --skip topic:late|user:.* --no-fence",
        "its dead-letter topic late",
    )?;
    assert_eq!(paused(&pair)?, [false, false]);
    assert_eq!(
        pair.command("promote old --all --skip topic:late|user:.*|idle --no-fence", 0)?.json()?["moved"],
        json!(["function:bill"])
    );
    assert_eq!(paused(&pair)?, [true, false]);
    assert_eq!(offsets(target, FUNCTION_GROUP).await?, [4]);
    assert_eq!(queue_start(target).await?, 3);

    run(&pair, "function pause bill")?;
    target.admin().set_group_offsets(FUNCTION_GROUP, at(8)).await?;
    target.admin().reset_queue("packers", at(7)).await?;
    pair.command("revert old --all", 0)?;
    assert_eq!(paused(&pair)?, [true, true], "the user's pause moves too");
    assert_eq!(offsets(source, FUNCTION_GROUP).await?, [8]);
    assert_eq!(queue_start(source).await?, 7);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn revert_to_kafka_returns_offsets_in_a_shared_topic_and_names_a_queue() -> Result<()> {
    let pair = Pair::start(true).await?;
    let topics = [TOPIC, "customers"];
    let at = |offset: i64| topics.map(|topic| (topic.to_owned(), 0, offset));
    create(&pair, &topics).await?;
    let link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &topics).await?;
    link.kill()?;
    pair.source.admin().set_group_offsets(GROUP, at(1)).await?;
    pair.command("promote old orders --no-fence", 0)?;
    assert_eq!(offsets(&pair.target, GROUP).await?, [1, 1]);

    pair.target.admin().set_group_offsets(GROUP, at(9)).await?;
    pair.target.admin().reset_queue("packers", at(2)).await?;
    expect_stop(&pair, "revert old orders", "packers")?;
    pair.command("revert old orders --skip packers", 0)?;
    assert_eq!(offsets(&pair.source, GROUP).await?, [9, 9]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn schemas_return_and_the_standby_follows_them_again() -> Result<()> {
    let pair = Pair::start(false).await?;
    let register = async |client: &Client, name: &str| {
        let schema = Schema::new("AVRO", json!({"type": "record", "name": name, "fields": []}).to_string());
        client.schemas().register(name, &schema).await.map(|registered| registered.id)
    };
    create(&pair, &[TOPIC]).await?;
    register(&pair.source, "First").await?;
    let _link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "_schemas"]).await?;
    pair.command("promote old --all --no-fence", 0)?;
    let second = register(&pair.target, "Second").await?;

    expect_stop(&pair, "revert old orders", "topic:_schemas")?;
    pair.command("revert old --all", 0)?;
    assert_eq!(pair.source.schemas().version("Second", None).await?.id, second);
    ensure!(register(&pair.target, "Rejected").await.is_err(), "the standby's registry is writable");
    let third = register(&pair.source, "Third").await?;
    let copied = async || Ok(Some(pair.target.schemas().version("Third", None).await?.id));
    assert_eq!(eventually("the new schema", copied).await?, third);

    pair.command("promote old --all --no-fence", 0)?;
    register(&pair.source, "Late").await?;
    expect_stop(&pair, "revert old --all --replace", "registry has")?;
    pair.source.schemas().version("Late", None).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn replacement_names_the_positions_that_only_the_source_has() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    let at = |offset: i64| [(TOPIC.to_owned(), 0, offset)];
    create(&pair, &[TOPIC, "invoices"]).await?;
    let link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "invoices"]).await?;
    link.kill()?;
    let deploy = "function deploy bill --from orders --to invoices --jq . --start end --on-error skip";
    run(&pair, &on_source(&pair, deploy))?;
    source.admin().reset_queue("packers", at(3)).await?;
    source.admin().set_group_offsets("audit", at(3)).await?;
    write(source, TOPIC, 10..11, 10).await?;
    pair.command("promote old --all --force", 0)?;
    for name in ["function:bill", "packers", "audit"] {
        expect_stop(&pair, "revert old --all --replace", name)?;
    }
    run(&pair, deploy)?;
    target.admin().reset_queue("packers", at(1)).await?;
    pair.command("revert old --all --replace --skip audit|acks:packers", 0)?;
    assert_eq!(queue_start(source).await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn outdated_queue_does_not_rewind_the_other_cluster_without_consent() -> Result<()> {
    let pair = Pair::start(false).await?;
    let at = |offset: i64| [(TOPIC.to_owned(), 0, offset)];
    create(&pair, &[TOPIC]).await?;
    let _link = pair.run_link(EVERYTHING)?;
    pair.wait_for_equal_records().await?;
    pair.source.admin().reset_queue("packers", at(7)).await?;
    pair.target.admin().reset_queue("packers", at(3)).await?;
    let notes = run(&pair, "link promote old orders --force")?["notes"].to_string();
    ensure!(notes.contains("moves no queue"), "{notes}");

    expect_stop(&pair, "revert old orders", "acks:packers")?;
    pair.command("revert old orders --skip acks:packers", 0)?;
    assert_eq!(queue_start(&pair.source).await?, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_without_copies_stop_a_move() -> Result<()> {
    let pair = Pair::start(false).await?;
    create(&pair, &[TOPIC, "dead"]).await?;
    let _link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "dead"]).await?;
    let admin = pair.source.admin();
    admin.reset_queue("packers", [(TOPIC.to_owned(), 0, 3)]).await?;
    run(&pair, &on_source(&pair, "queue config packers --dead-letter-topic dead"))?;
    admin
        .alter_queue_settings("packers", &[("errors.deadletterqueue.copy.record.enable", "false")], &[])
        .await?;
    expect_stop(&pair, "promote old --all --no-fence", "dead-letters:packers")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn dead_jobs_stop_a_move() -> Result<()> {
    let pair = Pair::start(false).await?;
    create(&pair, &[TOPIC]).await?;
    let _link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC]).await?;
    let mut queue = pair.source.queue("packers").topics([TOPIC]).build().await?;
    crate::queues::next(&mut queue).await?.reject().await?;
    queue.close().await;
    expect_stop(&pair, "promote old --all --no-fence", "dead-jobs:packers")?;
    run(&pair, &on_source(&pair, "queue discard packers --yes"))?;
    pair.command("promote old --all --no-fence", 0).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn letters_reopen_no_job_after_a_move_without_dead_jobs() -> Result<()> {
    let pair = Pair::start(false).await?;
    create(&pair, &[TOPIC, "dead"]).await?;
    let _link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "dead"]).await?;
    run(&pair, &on_source(&pair, "queue config packers --dead-letter-topic dead"))?;
    let mut queue = pair.source.queue("packers").topics([TOPIC]).build().await?;
    crate::queues::next(&mut queue).await?.accept().await?;
    queue.close().await;
    pair.command("promote old --all --no-fence", 0)?;
    let moved = pair.target.admin().describe_queue("packers").await?.partitions;
    ensure!(moved.iter().any(|state| state.start_offset > 0 && state.letters_closed), "{moved:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn unreadable_definition_in_either_cluster_stops_a_move() -> Result<()> {
    const NEWER: &str = r#"{"format": 99}"#;
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    create(&pair, &[TOPIC, "invoices"]).await?;
    let _link = pair.run_link(EVERYTHING)?;
    wait_for_copies(&pair, &[TOPIC, "invoices"]).await?;
    let deploy = "function deploy bill --from orders --to invoices --jq . --start end --on-error skip";
    run(&pair, deploy)?;
    run(&pair, &on_source(&pair, deploy))?;
    store_definition(target, "bill", NEWER).await?;
    expect_stop(
        &pair,
        "promote old --all --no-fence",
        "function:bill (in the other cluster, it would replace an unreadable",
    )?;

    store_definition(source, "bill", NEWER).await?;
    store_definition(source, "table:lake", "not JSON").await?;
    for name in ["function:bill (its definition is unreadable", "table:lake (its definition is unreadable"] {
        expect_stop(&pair, "promote old --all --dry-run --no-fence", name)?;
        expect_stop(&pair, "promote old orders --no-fence", name)?;
    }
    let notes =
        pair.command("promote old --all --skip function:bill|table:lake --no-fence", 0)?.json()?["notes"]
            .to_string();
    ensure!(notes.contains("table:lake stays behind"), "{notes}");

    expect_stop(&pair, "revert old --all", "function:bill (its definition is unreadable")?;
    write(source, TOPIC, 10..11, 10).await?;
    expect_stop(&pair, "revert old --all --replace --skip function:bill", "table:lake")
}
