//! `cairn link` between two brokers. The source is read through gRPC, and through its Kafka listener.

mod ages;
mod going_back;
mod handover;
mod quotas;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Acl, AclFilter, AclMode, Client, NewTopic, OffsetAt, Operation, Pattern, PatternType, Record,
    ResourceType, Schema, TopicAlteration,
};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput},
    fixture::Fixture,
    mirror::{MirrorProcess, write},
    process::BrokerProcess,
    reading::read_all,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::process::Stdio;

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

struct Pair {
    source: Client,
    target: Client,
    /// Runs commands against the target.
    cairn: CommandLine,
    /// The options that name the source.
    from: String,
    source_broker: BrokerProcess,
    _target_broker: BrokerProcess,
    _fixture: Fixture,
}

impl Pair {
    async fn start(uses_kafka: bool) -> Result<Self> {
        Self::start_with(uses_kafka, &[]).await
    }

    async fn start_with(uses_kafka: bool, source_flags: &[String]) -> Result<Self> {
        let fixture = crate::fixture()?;
        let start = |name: &str, flags: &[String]| {
            let command = fixture.broker_on(fixture.path().join(name));
            let command = flags.iter().fold(command, |command, flag| command.argument(flag.clone()));
            command.argument("--offsets-topic-partitions=1").expecting_warning("WARN").start()
        };
        let source_broker = start("source", source_flags)?;
        let target_broker = start("target", &[])?;
        let properties = fixture.path().join("client.properties");
        std::fs::write(&properties, format!("bootstrap.servers={}\n", source_broker.kafka_address()))?;
        let from = match uses_kafka {
            true => format!("--source-kafka {}", properties.display()),
            false => format!("--source {}", source_broker.grpc_address()),
        };
        Ok(Self {
            source: Client::connect(source_broker.grpc_address()).await?,
            target: Client::connect(target_broker.grpc_address()).await?,
            cairn: fixture.cairn(&target_broker),
            from,
            source_broker,
            _target_broker: target_broker,
            _fixture: fixture,
        })
    }

    fn run_link(&self, arguments: &str) -> Result<MirrorProcess> {
        self.run_link_with_interval("100ms", arguments)
    }

    fn run_link_with_interval(&self, interval: &str, arguments: &str) -> Result<MirrorProcess> {
        let line = format!("link run old --refresh-interval {interval} {arguments} {}", self.from);
        MirrorProcess::spawn(self.cairn.command(line.split_whitespace()))
    }

    /// Runs a subcommand that reads the source, and expects this exit code.
    fn command(&self, arguments: &str, code: i32) -> Result<CommandOutput> {
        let line = format!("link {arguments} {} --output json", self.from);
        self.cairn.run(line.split_whitespace())?.expect_code(code).context(line)
    }

    /// Returns the result that a successful subcommand reports for its first topic.
    fn result(&self, arguments: &str) -> Result<Value> {
        Ok(self.command(arguments, 0)?.json()?["topics"][0]["result"].clone())
    }

    async fn wait_for_state(&self, state: &str) -> Result<Value> {
        eventually(state, async || {
            let status =
                self.cairn.run(["link", "status", "old", "--output", "json"])?.expect_code(0)?.json()?;
            ensure!(status["topics"][0]["state"] == state, "{status}");
            Ok(Some(status["topics"][0].clone()))
        })
        .await
    }

    /// Waits until both sides have equal records at equal offsets.
    async fn wait_for_equal_records(&self) -> Result<()> {
        eventually("equal records", async || {
            let original = records(&self.source).await?;
            let copy = records(&self.target).await?;
            ensure!(original == copy, "{original:?} was copied as {copy:?}");
            Ok(Some(()))
        })
        .await
    }
}

async fn records(client: &Client) -> Result<Vec<String>> {
    let mut records = read_all(client, TOPIC).await?;
    records.sort_by_key(|record| (record.partition, record.offset));
    Ok(records.iter().map(|record| format!("{record:?}")).collect())
}

async fn group_offset(client: &Client) -> Result<Option<i64>> {
    Ok(client.admin().describe_group(GROUP).await?.offsets.first().map(|committed| committed.offset))
}

async fn commit(client: &Client, offset: i64) -> Result<()> {
    Ok(client.admin().set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, offset)]).await?)
}

/// Lets everyone do everything under enforced ACLs, so that a fence has an effect.
async fn enforce_open_acls(client: &Client) -> Result<()> {
    let transactions = Pattern::new(ResourceType::TransactionalId, "*", PatternType::Literal);
    let patterns = [Pattern::cluster(), Pattern::topic("*"), Pattern::group("*"), transactions];
    client.admin().set_acl_mode(AclMode::Audit).await?;
    client
        .admin()
        .create_acls(&patterns.map(|pattern| Acl::allow("User:*", Operation::All, pattern)))
        .await?;
    Ok(client.admin().set_acl_mode(AclMode::Enforce).await?)
}

async fn write_transactions(client: &Client) -> Result<()> {
    let record = |value: &str| Record::to(TOPIC).partition(0).value_copy(value);
    let mut producer = client.producer().transactional("writer").build().await?;
    let mut aborted = producer.begin();
    aborted.send(record("aborted")).await?;
    aborted.flush().await?;
    aborted.abort().await?;
    let mut transaction = producer.begin();
    transaction.send(record("committed")).await?;
    Ok(transaction.commit().await?)
}

/// Copies, kills the link, verifies, promotes and reverts. Returns the link, which still runs.
async fn cut_over_and_back(pair: &Pair) -> Result<MirrorProcess> {
    let Pair { source, target, .. } = pair;
    enforce_open_acls(source).await?;
    target.admin().set_acl_mode(AclMode::Audit).await?;
    source
        .admin()
        .create_topic(NewTopic::named(TOPIC).partitions(2).config("retention.ms", "99999999"))
        .await?;
    write(source, TOPIC, 0..20, 10).await?;
    write_transactions(source).await?;
    source.admin().delete_records(TOPIC, 0, Some(1)).await?;
    commit(source, 2).await?;
    assert_eq!(pair.result("run old orders --dry-run")?, "would create");

    let options = "--regex ord.* --groups bill.* --acls";
    let link = pair.run_link(options)?;
    pair.wait_for_equal_records().await.with_context(|| link.output())?;
    link.kill()?;
    source
        .admin()
        .alter_topic(TopicAlteration::of(TOPIC).partitions(3).config("retention.ms", "88888888"))
        .await?;
    write(source, TOPIC, 20..40, 10).await?;
    let link = pair.run_link(options)?;
    pair.wait_for_equal_records().await.with_context(|| link.output())?;
    eventually("the group's offset", async || Ok(group_offset(target).await?.filter(|offset| *offset == 2)))
        .await?;
    let configs = target.admin().describe_topic(TOPIC).await?.configs;
    ensure!(configs.iter().any(|entry| entry.name == "retention.ms" && entry.value == "88888888"));
    assert_eq!(pair.result("verify old")?, "verified");
    assert_eq!(pair.wait_for_state("copying").await?["losses"], json!([]));
    ensure!(link.metric("cairn_link_records_total").await? > Some(0.0), "{}", link.output());

    // The promotion needs no running link.
    link.kill()?;
    write(source, TOPIC, 40..50, 10).await?;
    commit(source, 3).await?;
    assert_eq!(pair.result("promote old orders --dry-run")?, "would promote");
    source.admin().set_group_offsets("audit", [(TOPIC.to_owned(), 0, 1)]).await?;
    pair.command("promote old orders", 1)?;
    assert_eq!(pair.result("promote old orders --skip-groups audit")?, "promoted");
    assert_eq!(pair.result("promote old orders")?, "already promoted");
    assert_eq!(records(source).await?, records(target).await?);
    assert_eq!(group_offset(target).await?, Some(3));
    ensure!(write(source, TOPIC, 50..51, 10).await.is_err(), "the source is not fenced");

    let link = pair.run_link(options)?;
    write(target, TOPIC, 50..60, 10).await?;
    let end =
        target.admin().list_offsets(TOPIC, &[0], OffsetAt::Latest).await?[0].offset.context("no end")?;
    commit(target, end).await?;
    assert_eq!(pair.result("revert old orders")?, "reverted");
    assert_eq!(pair.result("revert old orders")?, "already reverted");
    assert_eq!(records(source).await?, records(target).await?);
    assert_eq!(group_offset(source).await?, Some(end));
    ensure!(write(target, TOPIC, 60..61, 10).await.is_err(), "the copy is writable");
    write(source, TOPIC, 60..70, 10).await?;
    let acls = async |client: &Client| {
        client.admin().list_acls(AclFilter::default()).await.map(|list| list.acls.len())
    };
    assert_eq!([acls(source).await?, acls(target).await?], [4, 4], "the fence is gone, and was not copied");
    Ok(link)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn kafka_source_is_copied_promoted_and_reverted_with_equal_offsets() -> Result<()> {
    let pair = Pair::start(true).await?;
    let mut link = cut_over_and_back(&pair).await?;
    pair.wait_for_state("reverted").await?;
    assert_eq!(link.exit_code(true).await?, Some(0), "{}", link.output());
    let listed = pair.cairn.run(["link", "list", "--output", "json"])?.expect_code(0)?.json()?;
    assert_eq!([&listed["name"], &listed["state"]], ["old", "finished"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_continues_after_a_promotion_and_its_revert() -> Result<()> {
    let pair = Pair::start(false).await?;
    let link = cut_over_and_back(&pair).await?;
    pair.wait_for_equal_records().await.with_context(|| link.output())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reverts_return_each_record_once() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    source.admin().create_topic(NewTopic::named(TOPIC).partitions(2)).await?;
    write(source, TOPIC, 0..10, 10).await?;
    let link = pair.run_link(TOPIC)?;
    pair.wait_for_equal_records().await.with_context(|| link.output())?;
    assert_eq!(pair.result("promote old orders --force")?, "promoted");
    write(target, TOPIC, 10..50, 10).await?;
    let line = format!("link revert old orders {}", pair.from);
    let spawn = || {
        let mut command = pair.cairn.command(line.split_whitespace());
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()
    };
    // Each may give way to the other.
    for mut revert in [spawn()?, spawn()?] {
        revert.wait()?;
    }
    pair.command("revert old orders", 0)?;
    assert_eq!(records(source).await?, records(target).await?);
    Ok(())
}

/// Copies ten records of one partition with the group, from a source that enforces ACLs.
async fn copy_under_acls(pair: &Pair) -> Result<()> {
    enforce_open_acls(&pair.source).await?;
    pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    write(&pair.source, TOPIC, 0..10, 10).await?;
    commit(&pair.source, 5).await?;
    let link = pair.run_link("orders --groups billing")?;
    pair.wait_for_equal_records().await.with_context(|| link.output())?;
    link.kill()
}

/// Also promotes the topic behind a fence. Returns the copy's id.
async fn promote_fenced(pair: &Pair) -> Result<String> {
    copy_under_acls(pair).await?;
    assert_eq!(pair.result("promote old orders")?, "promoted");
    Ok(pair.target.admin().describe_topic(TOPIC).await?.summary.topic_id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cutover_whose_metadata_or_position_is_lost_repeats_nothing() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    let id = promote_fenced(&pair).await?;
    // A restore can bring back this metadata.
    target.link("old").link_topic(TOPIC, &id).await?;
    assert_eq!(pair.result("promote old orders")?, "promoted");
    write(target, TOPIC, 10..20, 10).await?;
    commit(target, 12).await?;
    assert_eq!(pair.result("revert old orders")?, "reverted");
    commit(source, 17).await?;

    // It can also bring back this state.
    let cutover =
        json!({"phase": "reverting", "fence": [], "is_forced": false, "ends": [10], "promoted_ms": 0});
    let value = json!({"format": 1, "entry": {"cutover": cutover}}).to_string();
    let entry = |key: &str| Record::to("cairn-link-old").key(format!("{id}/{key}"));
    let producer = target.producer().build().await?;
    producer.send(entry("cutover").value(value)).await?.await?;
    producer.send(entry("returned/0").null_value()).await?.await?;
    assert_eq!(pair.result("revert old orders")?, "reverted");
    assert_eq!(records(source).await?, records(target).await?);
    assert_eq!(group_offset(source).await?, Some(17));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn revert_omits_deleted_records_only_if_the_groups_have_processed_them() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    promote_fenced(&pair).await?;
    write(target, TOPIC, 10..20, 10).await?;
    target.admin().delete_records(TOPIC, 0, Some(15)).await?;
    commit(target, 14).await?;
    pair.command("revert old orders --force", 1)?;
    commit(target, 17).await?;
    assert_eq!(pair.result("revert old orders")?, "reverted");
    assert_eq!(records(source).await?.len(), 15);
    assert_eq!(group_offset(source).await?, Some(12));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_lifts_the_fence_of_a_deleted_copy() -> Result<()> {
    let pair = Pair::start(false).await?;
    promote_fenced(&pair).await?;
    pair.target.admin().delete_topic(TOPIC).await?;
    let link = pair.run_link("orders --replace orders")?;
    link.wait_for("started", 1).await?;
    assert_eq!(pair.result("revert old orders")?, "fence lifted");
    write(&pair.source, TOPIC, 10..11, 10).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn deleted_records_are_reported_and_a_recreated_source_stops_the_copy() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    let create = async |count: u64| {
        source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
        write(source, TOPIC, 0..count, 10).await
    };
    create(5).await?;
    let link = pair.run_link(TOPIC)?;
    pair.wait_for_equal_records().await?;
    link.kill()?;
    write(source, TOPIC, 5..10, 10).await?;
    source.admin().delete_records(TOPIC, 0, Some(8)).await?;
    let link = pair.run_link(TOPIC)?;
    let loss = link.wait_for("loss", 1).await?.remove(0);
    assert_eq!(json!([loss["cause"], loss["from"], loss["to"]]), json!(["deleted", 5, 8]));
    pair.wait_for_equal_records().await?;

    let copied = records(target).await?;
    source.admin().delete_topic(TOPIC).await?;
    create(20).await?;
    assert_eq!(pair.wait_for_state("stopped").await?["stop"]["cause"], "source_recreated");
    pair.command("verify old", 7)?;
    pair.command("promote old orders --no-fence", 7)?;
    assert_eq!(records(target).await?, copied);
    link.kill()?;
    let link = pair.run_link("orders --replace orders")?;
    pair.wait_for_equal_records().await.with_context(|| link.output())?;

    assert_eq!(pair.result("promote old orders --force")?, "promoted");
    write(source, TOPIC, 20..21, 10).await?;
    link.wait_for("source_written", 1).await?;
    pair.wait_for_state("source_written").await?;
    write(target, TOPIC, 30..33, 10).await?;
    pair.command("revert old orders", 1)?;
    assert_eq!(pair.result("revert old orders --replace")?, "reverted");
    assert_eq!(records(source).await?, records(target).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn schemas_of_a_hosted_registry_keep_their_ids() -> Result<()> {
    let pair = Pair::start(true).await?;
    let schema =
        |name: &str| Schema::new("AVRO", format!(r#"{{"type": "record", "name": "{name}", "fields": []}}"#));
    pair.source.schemas().register("z-value", &schema("First")).await?;
    let id = pair.source.schemas().register("a-value", &schema("Second")).await?.id;
    pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let link =
        pair.run_link(&format!("--regex .* --registry http://{}", pair.source_broker.http_address()))?;
    let imported = async || Ok(Some(pair.target.schemas().version("a-value", None).await?.id));
    assert_eq!(eventually("the schema", imported).await.with_context(|| link.output())?, id);
    pair.wait_for_state("copying").await?;
    let id = pair.source.schemas().register("last-value", &schema("Third")).await?.id;
    assert_eq!(pair.result("promote old orders --no-fence")?, "promoted");
    assert_eq!(pair.target.schemas().version("last-value", None).await?.id, id);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitted_options_keep_their_stored_values() -> Result<()> {
    let pair = Pair::start(false).await?;
    pair.source
        .admin()
        .create_topic(NewTopic::named(TOPIC).partitions(1).config("segment.ms", "7777777"))
        .await?;
    write(&pair.source, TOPIC, 0..3, 10).await?;
    pair.source.admin().create_topic(NewTopic::named("ordinals").partitions(1)).await?;
    let link = pair.run_link(
        "--regex ord.* --exclude ordi.* --groups billing -c retention.ms=8888888 -c segment.ms=9999999",
    )?;
    pair.wait_for_equal_records().await?;
    link.kill()?;
    commit(&pair.source, 2).await?;
    for (options, count) in [("", 1), ("--exclude=", 2)] {
        let plan = pair.command(&format!("run old --regex ord.* {options} --dry-run"), 0)?.json()?;
        assert_eq!(plan["topics"].as_array().map(Vec::len), Some(count), "{plan}");
        assert_eq!(plan.to_string().contains("stored --exclude"), options.is_empty(), "{plan}");
    }
    let _link = pair.run_link("--regex ord.* --reset-config segment.ms")?;
    eventually("the stored options", async || {
        let configs = pair.target.admin().describe_topic(TOPIC).await?.configs;
        let has = |value: &str| configs.iter().any(|entry| entry.value == value);
        ensure!(has("7777777") && has("8888888"), "{configs:?}");
        Ok(group_offset(&pair.target).await?.map(drop))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn omitted_acls_regex_and_registry_are_problems_until_they_are_turned_off() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    enforce_open_acls(source).await?;
    target.admin().set_acl_mode(AclMode::Audit).await?;
    source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let registry = format!("http://{}", pair.source_broker.http_address());
    let link = pair.run_link_with_interval("2s", &format!("--regex ord.* --acls --registry {registry}"))?;
    link.wait_for("acls_changed", 1).await?;
    pair.wait_for_state("copying").await?;

    // A second instance reports its omissions only in its own output.
    let mut second = pair.run_link(TOPIC)?;
    second.wait_for("problem", 3).await?;
    assert_eq!(second.exit_code(true).await?, Some(0));
    for record in read_all(target, "cairn-link-old").await? {
        let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        ensure!(!value.contains("the link had"), "{value}");
    }
    link.kill()?;
    source.admin().create_topic(NewTopic::named("ordinals").partitions(1)).await?;
    source.admin().create_acls(&[Acl::allow("User:late", Operation::Read, Pattern::topic(TOPIC))]).await?;
    let notes = pair.command("run old orders --dry-run", 0)?.json()?["notes"].to_string();
    ensure!(["--no-acls", "--no-regex", "--no-registry"].iter().all(|flag| notes.contains(flag)), "{notes}");

    let wait_for = async |state: &str, problems: usize| {
        eventually(state, async || {
            let status = pair.cairn.run(["link", "status", "old", "--output", "json"])?.json()?;
            ensure!(
                status["state"] == state && status["problems"].as_array().map(Vec::len) == Some(problems),
                "{status}"
            );
            Ok(Some(()))
        })
        .await
    };
    let link = pair.run_link(TOPIC)?;
    wait_for("failing", 3).await?;
    pair.wait_for_state("copying").await?;
    ensure!(target.admin().describe_topic("ordinals").await.is_err(), "the state has turned --regex on");
    let failure = pair.command("promote old orders --no-fence", 1)?.errors;
    ensure!(failure.contains("the link had --registry"), "{failure}");
    assert_eq!(
        target.admin().list_acls(AclFilter::default()).await?.acls.len(),
        4,
        "the state has turned --acls on"
    );
    link.kill()?;

    let link = pair.run_link("orders --no-acls --no-regex --no-registry")?;
    wait_for("running", 0).await?;
    link.kill()?;
    let notes = pair.command("run old orders --dry-run", 0)?.json()?["notes"].to_string();
    ensure!(!notes.contains("--no-"), "{notes}");
    pair.command("promote old orders --no-fence", 0).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn promotion_stops_at_a_source_without_enforced_acls_unless_that_is_accepted() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        let Pair { source, target, .. } = &pair;
        source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
        write(source, TOPIC, 0..5, 10).await?;
        let _link = pair.run_link(TOPIC)?;
        pair.wait_for_state("copying").await?;
        for command in ["promote old orders --dry-run", "promote old orders"] {
            let failure = pair.command(command, 1)?.errors;
            ensure!(failure.contains("cannot fence") && failure.contains("--no-fence"), "{failure}");
        }
        ensure!(write(target, TOPIC, 5..6, 10).await.is_err(), "the copy is writable");
        write(source, TOPIC, 5..6, 10).await?;
        assert_eq!(pair.result("promote old orders --no-fence")?, "promoted");
        assert_eq!(records(source).await?, records(target).await?);
    }
    Ok(())
}
