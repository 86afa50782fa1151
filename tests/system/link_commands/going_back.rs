//! A revert deletes nothing without consent, and every unfinished cutover has a way out.

use super::{
    GROUP, Pair, TOPIC, commit, copy_under_acls, enforce_open_acls, group_offset, promote_fenced, records,
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    AccessChange, Acl, AclFilter, AclMode, Change, Client, GroupConsumer, NewTopic, OffsetAt, Operation,
    Pattern, Record, SettingsChange, TopicAlteration,
};
use cairn_tests::{mirror::write, waiting::eventually};

async fn member(client: &Client, topic: &str) -> Result<GroupConsumer> {
    let mut member = Box::pin(client.consumer().group(GROUP).topics([topic]).manual_commit().build()).await?;
    member.next_event().await.transpose()?;
    Ok(member)
}

async fn set(client: &Client, key: &str, value: &str) -> Result<()> {
    Ok(client
        .admin()
        .change_settings(
            SettingsChange::topic(TopicAlteration::of(TOPIC).config(key, value)).allow_data_loss(true),
        )
        .await
        .map(drop)?)
}

async fn retention(client: &Client) -> Result<String> {
    let configs = client.admin().describe_topic(TOPIC).await?.configs;
    Ok(configs.into_iter().find(|entry| entry.name == "retention.ms").context("no retention")?.value)
}

/// Expects that a command and its dry run fail with this text.
fn expect_rejection(pair: &Pair, arguments: &str, text: &str) -> Result<()> {
    for option in ["--dry-run", ""] {
        let output = pair.command(&format!("{arguments} {option}"), 1)?;
        ensure!(output.errors.contains(text), "{}", output.errors);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn each_side_keeps_its_history_and_its_settings() -> Result<()> {
    // The copy starts before the promotion's end, or after it.
    for (start, count) in [(7, 20), (15, 15)] {
        let pair = Pair::start(false).await?;
        let Pair { source, target, .. } = &pair;
        promote_fenced(&pair).await?;
        write(target, TOPIC, 10..20, 10).await?;
        set(target, "retention.ms", "77777777777").await?;
        target.admin().delete_records(TOPIC, 0, Some(start)).await?;
        assert_eq!(pair.result("revert old orders")?, "reverted");
        assert_eq!(records(source).await?.len(), count);
        let _link = pair.run_link(TOPIC)?;
        write(source, TOPIC, 20..21, 10).await?;
        let last = records(source).await?.pop();
        eventually("the next record", async || Ok((records(target).await?.pop() == last).then_some(())))
            .await?;
        assert_eq!(retention(target).await?, "77777777777");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn deletion_on_either_side_needs_consent() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    source.admin().create_topic(NewTopic::named(TOPIC).partitions(1).config("retention.ms", "-1")).await?;
    write(source, TOPIC, 0..10, 10).await?;
    let link = pair.run_link("orders --config retention.ms=7777777777777")?;
    pair.wait_for_equal_records().await?;
    link.kill()?;
    pair.command("promote old orders --force", 0)?;
    source.admin().delete_records(TOPIC, 0, Some(2)).await?;
    expect_rejection(&pair, "revert old orders", "deletes 2 offsets")?;
    target.admin().delete_records(TOPIC, 0, Some(7)).await?;
    write(source, TOPIC, 10..11, 10).await?;
    expect_rejection(&pair, "revert old orders --replace", "deletes 5 older offsets")?;
    assert_eq!(pair.result("revert old orders --replace --accept-data-loss")?, "reverted");
    assert_eq!(retention(source).await?, "-1");
    pair.command("promote old orders --force", 0)?;
    set(source, "retention.ms", "1").await?;
    expect_rejection(&pair, "revert old orders", "retention.ms of the source")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn forced_promotion_abandons_a_revert_and_the_next_one_repeats_nothing() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        let Pair { source, target, .. } = &pair;
        promote_fenced(&pair).await?;
        write(target, TOPIC, 10..20, 10).await?;
        let forgotten = member(target, TOPIC).await?;
        let failure = pair.command("revert old orders --timeout 2s", 1)?.errors;
        ensure!(failure.contains("promote --force"), "{failure}");
        forgotten.close().await?;
        // The second round reopens a completed revert.
        for first in [20, 30] {
            assert_eq!(pair.result("promote old orders --force")?, "promoted");
            assert_eq!(pair.wait_for_state("promoted").await?["fenced"], false);
            assert_eq!(pair.result("promote old orders")?, "already promoted");
            assert_eq!(pair.wait_for_state("promoted").await?["fenced"], true);
            ensure!(write(source, TOPIC, 0..1, 10).await.is_err(), "the source is not fenced");
            write(target, TOPIC, first..first + 10, 10).await?;
            let offset = i64::try_from(first)? - 3;
            commit(target, offset).await?;
            assert_eq!(pair.result("revert old orders")?, "reverted");
            assert_eq!(records(source).await?, records(target).await?);
            assert_eq!(group_offset(source).await?, Some(offset));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn obstacle_on_the_other_side_fails_a_cutover_before_it_stops_producers() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    enforce_open_acls(source).await?;
    for (client, topic) in [(source, TOPIC), (source, "other"), (target, "other")] {
        client.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
    }
    write(source, TOPIC, 0..10, 10).await?;
    let link = pair.run_link("orders --groups billing")?;
    pair.wait_for_equal_records().await?;
    link.kill()?;
    commit(source, 5).await?;
    let moved = member(target, "other").await?;
    expect_rejection(&pair, "promote old orders", "members on the target")?;
    write(source, TOPIC, 10..11, 10).await?;
    moved.close().await?;
    pair.command("promote old orders", 0)?;

    write(target, TOPIC, 11..12, 10).await?;
    set(source, "max.message.bytes", "64").await?;
    expect_rejection(&pair, "revert old orders", "would reject offset 11")?;
    commit(target, 7).await?;
    let _staying = member(source, "other").await?;
    expect_rejection(&pair, "revert old orders", "members on the source")?;
    write(target, TOPIC, 12..13, 10).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_counts_records_after_an_open_transaction_and_verify_passes_a_deleted_topic() -> Result<()> {
    let pair = Pair::start(false).await?;
    let source = &pair.source;
    for topic in [TOPIC, "scratch"] {
        source.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
    }
    let mut producer = source.producer().transactional("slow").build().await?;
    let mut open = producer.begin();
    open.send(Record::to(TOPIC).value_copy("open")).await?;
    open.flush().await?;
    write(source, TOPIC, 0..10, 10).await?;
    let link = pair.run_link("orders scratch")?;
    link.wait_for("copying", 2).await?;
    assert_eq!(pair.wait_for_state("copying").await?["lag"], 11);
    source.admin().delete_topic("scratch").await?;
    assert_eq!(pair.result("verify old")?, "verified");
    pair.command("verify old scratch", 1).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn denied_commit_fails_a_revert_before_it_stops_producers() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        let Pair { source, target, .. } = &pair;
        promote_fenced(&pair).await?;
        commit(target, 7).await?;
        source.admin().create_acls(&[Acl::deny("User:*", Operation::Read, Pattern::group(GROUP))]).await?;
        expect_rejection(&pair, "revert old orders", GROUP)?;
        write(target, TOPIC, 10..11, 10).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_among_the_records_of_an_earlier_revert_repeats_none() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    promote_fenced(&pair).await?;
    super::write_transactions(target).await?;
    write(target, TOPIC, 10..20, 10).await?;
    pair.command("revert old orders", 0)?;
    pair.command("promote old orders --force", 0)?;
    let end = async |client: &Client| {
        let ends = client.admin().list_offsets(TOPIC, &[0], OffsetAt::Latest).await?;
        ends[0].offset.context("no end")
    };
    commit(target, end(target).await? - 3).await?;
    pair.command("revert old orders", 0)?;
    assert_eq!(group_offset(source).await?, Some(end(source).await? - 3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn missing_write_permission_fails_a_revert_to_kafka_before_it_stops_producers() -> Result<()> {
    for option in ["--fence", "--no-fence"] {
        let pair = Pair::start(true).await?;
        let Pair { source, target, .. } = &pair;
        copy_under_acls(&pair).await?;
        pair.command(&format!("promote old orders {option}"), 0)?;
        write(target, TOPIC, 10..11, 10).await?;
        let allow = |operation, topic: &str| Acl::allow("User:*", operation, Pattern::topic(topic));
        // `Write` on another topic is enough for a producer id.
        let others = [
            allow(Operation::Read, "*"),
            allow(Operation::DescribeConfigs, "*"),
            allow(Operation::Write, "other"),
        ];
        source.admin().create_acls(&others).await?;
        source.admin().make_change(&Change::DeleteAcl(allow(Operation::All, "*"))).await?;
        expect_rejection(&pair, "revert old orders", "may not write these topics on Kafka: orders")?;
        write(target, TOPIC, 11..12, 10).await?;

        source.admin().create_acls(&[allow(Operation::Write, TOPIC)]).await?;
        let report = pair.command("revert old orders", 0)?.json()?;
        ensure!(!report["notes"].to_string().contains("write"), "{report}");
        assert_eq!(records(source).await?, records(target).await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn user_that_may_not_change_acls_fails_a_cutover_and_its_dry_run() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        promote_fenced(&pair).await?;
        let denial = [Acl::deny("User:*", Operation::Alter, Pattern::cluster())];
        pair.source.admin().change_access(AccessChange::CreateAcls(&denial), true).await?;
        for command in ["promote old orders", "revert old orders"] {
            expect_rejection(&pair, command, "cannot change the ACLs of the fence")?;
        }
        write(&pair.target, TOPIC, 10..11, 10).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_promotion_can_open_either_side() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    copy_under_acls(&pair).await?;
    let _forgotten = member(source, TOPIC).await?;
    for (way_out, opened, closed) in
        [("revert old orders", source, target), ("promote old orders --force", target, source)]
    {
        let failure = pair.command("promote old orders --timeout 1s", 1)?.errors;
        ensure!(failure.contains("timed out"), "{failure}");
        ensure!(write(opened, TOPIC, 10..11, 10).await.is_err(), "a side is still writable");
        pair.command(way_out, 0)?;
        write(opened, TOPIC, 10..11, 10).await?;
        ensure!(write(closed, TOPIC, 11..12, 10).await.is_err(), "both sides are writable");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn cleanup_of_the_source_does_not_reach_a_promoted_topic() -> Result<()> {
    let pair = Pair::start(true).await?;
    let Pair { source, target, .. } = &pair;
    let access = |user: &str, topic: &str| Acl::allow(user, Operation::Read, Pattern::topic(topic));
    copy_under_acls(&pair).await?;
    target.admin().set_acl_mode(AclMode::Audit).await?;
    source.admin().create_topic(NewTopic::named("other").partitions(1)).await?;
    source.admin().create_acls(&[access("User:shop", TOPIC)]).await?;
    let link = pair.run_link("other --acls")?;
    link.wait_for("acls_changed", 1).await?;
    pair.command("promote old orders", 0)?;
    let retention_before = retention(target).await?;

    source.admin().make_change(&Change::DeleteAcl(access("User:shop", TOPIC))).await?;
    set(source, "retention.ms", "77777777777").await?;
    commit(source, 9).await?;
    source.admin().delete_records(TOPIC, 0, Some(8)).await?;
    // Once these later changes of a copied topic have arrived, the link has seen the cleanup.
    source.admin().alter_topic(TopicAlteration::of("other").config("retention.ms", "88888888")).await?;
    source.admin().set_group_offsets(GROUP, [("other".to_owned(), 0, 0)]).await?;
    link.wait_for("settings_changed", 1).await?;
    link.wait_for("acl_differs", 1).await?;
    let offsets = eventually("the group's offset in the copied topic", async || {
        let offsets = target.admin().describe_group(GROUP).await?.offsets;
        Ok(offsets.iter().any(|at| at.topic == "other").then_some(offsets))
    })
    .await?;
    ensure!(offsets.iter().any(|at| at.topic == TOPIC && at.offset == 5), "{offsets:?}");
    ensure!(target.admin().list_acls(AclFilter::default()).await?.acls.contains(&access("User:shop", TOPIC)));
    assert_eq!(retention(target).await?, retention_before);
    assert_eq!(records(target).await?.len(), 10);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn missing_permission_to_link_a_topic_fails_a_revert_and_its_dry_run() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    promote_fenced(&pair).await?;
    enforce_open_acls(target).await?;
    for (client, operation, topic) in [
        (target, Operation::Delete, TOPIC),
        (source, Operation::Delete, TOPIC),
        (source, Operation::Create, "cairn-link-old-revert"),
    ] {
        let denial = Acl::deny("User:*", operation, Pattern::topic(topic));
        // `Create` on the cluster allows creating any topic.
        let denials = [denial, Acl::deny("User:*", Operation::Create, Pattern::cluster())];
        client.admin().create_acls(&denials).await?;
        expect_rejection(&pair, "revert old orders", "not authorized")?;
        for denial in denials {
            client.admin().make_change(&Change::DeleteAcl(denial)).await?;
        }
    }
    pair.wait_for_state("promoted").await?;
    pair.command("revert old orders", 0).map(drop)
}
