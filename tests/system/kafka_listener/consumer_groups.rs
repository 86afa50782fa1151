//! KIP-848 groups: assignment, commits, patterns, static members, settings and migration, including across a broker crash.

mod members;
mod share_names;

use super::TestServer;
use anyhow::{Result, bail, ensure};
use cairn_proto::kafka::{
    ErrorCode, ResponseBody,
    alter_configs::{AlterConfigsRequest, AlterConfigsResource},
    consumer_group::ConsumerGroupHeartbeatRequest as Heartbeat,
    describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
    describe_groups::DescribeGroupsRequest,
    incremental_alter_configs::{self as incremental, AlterableConfig, IncrementalAlterConfigsRequest},
    list_groups::ListGroupsRequest,
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
};
use cairn_tests::kafka::{KafkaConnection, expect_code};
use members::{Classic, Consumer, GROUP, TOPIC, assignment, commit, describe};
use std::time::Duration;

const ARGUMENTS: [&str; 4] = ["--group-initial-rebalance-delay-ms", "0", "--offsets-topic-partitions", "1"];
const GROUP_RESOURCE: i8 = 32;
const SESSION: &str = "consumer.session.timeout.ms";
const INTERVAL: &str = "consumer.heartbeat.interval.ms";

/// Starts a broker whose `TOPIC` has four partitions. Also returns its address.
async fn start() -> Result<(TestServer, String)> {
    let mut server = TestServer::start_with(&ARGUMENTS).await?;
    server.kafka.create_topic(TOPIC, 4).await?;
    let address = server.broker.kafka_address().to_owned();
    Ok((server, address))
}

/// Kills the broker, starts it again and reconnects the members.
async fn crash(server: TestServer, members: &mut [&mut KafkaConnection]) -> Result<TestServer> {
    let TestServer { fixture, broker, .. } = server;
    let command =
        ARGUMENTS.iter().fold(fixture.small_broker(), |command, argument| command.argument(*argument));
    let broker = tokio::task::block_in_place(|| broker.kill().and_then(|_| command.start()))?;
    for kafka in members {
        **kafka = KafkaConnection::open(broker.kafka_address()).await?;
    }
    Ok(TestServer { kafka: KafkaConnection::open(broker.kafka_address()).await?, fixture, broker })
}

/// Fetches all of the group's offsets as this member. Returns the error code and the partitions that have one.
async fn fetch_offsets(member: &mut Consumer, member_epoch: i32) -> Result<(ErrorCode, Vec<i32>)> {
    let group_id = GROUP.into();
    let member_id = Some(member.id.clone());
    let groups = vec![OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics: None }];
    let response = member
        .kafka
        .call_any(9, OffsetFetchRequest { groups, require_stable: true, ..Default::default() })
        .await?;
    let ResponseBody::OffsetFetch(response) = response else { bail!("{response:?}") };
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    Ok((response.groups[0].error_code, partitions.map(|partition| partition.partition_index).collect()))
}

async fn group_types(kafka: &mut KafkaConnection) -> Result<Vec<String>> {
    let groups = kafka.call(5, &ListGroupsRequest::default()).await?.groups;
    Ok(groups.into_iter().map(|group| group.group_type).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_released_partitions_move_even_across_a_crash() -> Result<()> {
    let (server, address) = start().await?;
    let mut a = Consumer::joined(&address, "a").await?;
    ensure!(a.poll().await? == [0, 1, 2, 3]);
    let first = a.epoch;
    let mut b = Consumer::joined(&address, "b").await?;
    ensure!(
        a.poll().await? == [0, 1] && a.poll().await? == [0, 1],
        "a keeps the partitions that do not move"
    );
    let mut server = crash(server, &mut [&mut a.kafka, &mut b.kafka]).await?;
    ensure!(b.poll().await?.is_empty(), "a has not released its partitions");
    expect_code(a.commit(first, 3).await?, ErrorCode::NONE, "a revoked partition")?;
    ensure!(describe(&mut server.kafka).await?.group_state == "Reconciling");
    ensure!(a.confirm().await? == [0, 1]);

    let mut server = crash(server, &mut [&mut a.kafka, &mut b.kafka]).await?;
    ensure!(b.poll().await? == [2, 3] && b.confirm().await? == [2, 3], "the confirmation of a is durable");
    expect_code(a.commit(first, 3).await?, ErrorCode::STALE_MEMBER_EPOCH, "a released partition")?;
    let current = b.epoch;
    ensure!(fetch_offsets(&mut b, current).await? == (ErrorCode::NONE, vec![3]));
    ensure!(fetch_offsets(&mut a, first).await? == (ErrorCode::STALE_MEMBER_EPOCH, vec![]));
    let group = describe(&mut server.kafka).await?;
    ensure!(group.group_state == "Stable" && group.assignor_name == "uniform", "{group:?}");
    ensure!(group.members[1].assignment.topic_partitions[0].partitions == [2, 3], "{group:?}");
    b.send(Heartbeat { member_epoch: -1, ..b.echo() }).await?;
    ensure!(a.poll().await? == [0, 1, 2, 3]);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_follows_new_topics_and_skips_internal_ones() -> Result<()> {
    let (mut server, address) = start().await?;
    server.kafka.create_topic("unread", 1).await?;
    let mut member = Consumer::open(&address, "a").await?;
    let with_pattern =
        |pattern: &str, request| Heartbeat { subscribed_topic_regex: Some(pattern.into()), ..request };
    member
        .send(with_pattern("rea.+|__.*", Heartbeat { subscribed_topic_names: None, ..member.join() }))
        .await?;
    ensure!(member.confirm().await? == [0, 1, 2, 3], "a pattern matches whole names");
    let mut server = crash(server, &mut [&mut member.kafka]).await?;
    server.kafka.create_topic("reader", 2).await?;
    ensure!(member.poll().await?.len() == 6 && member.confirm().await?.len() == 6);
    for invalid in ["(", "a)|(b", "(?=a)b", "(a{1000}){1000}", &"a".repeat(9000)] {
        let code = member.call(1, with_pattern(invalid, member.echo())).await?.error_code;
        expect_code(code, ErrorCode::INVALID_REGULAR_EXPRESSION, invalid)?;
    }
    ensure!(member.poll().await?.len() == 6, "a rejected pattern changes nothing");
    ensure!(member.send(with_pattern("", member.echo())).await?.is_empty());
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_topic_is_assigned_to_all_matching_members_together() -> Result<()> {
    let (mut server, address) = start().await?;
    let mut a = Consumer::open(&address, "a").await?;
    let mut b = Consumer::open(&address, "b").await?;
    for (member, pattern) in [(&mut a, r"\Qnew.\E.*"), (&mut b, r"new[\w-.]+")] {
        let subscribed_topic_regex = Some(pattern.into());
        member
            .send(Heartbeat { subscribed_topic_names: None, subscribed_topic_regex, ..member.join() })
            .await?;
    }
    server.kafka.create_topic("new.both", 4).await?;
    ensure!(a.poll().await?.is_empty(), "the topic waits for b");
    ensure!(b.poll().await?.len() == 2 && a.poll().await?.len() == 2);
    server.kafka.create_topic("new-only-b", 1).await?;
    let b = tokio::sync::Mutex::new(b);
    let assigned = async || Ok((b.lock().await.confirm().await?.len() == 3).then_some(()));
    cairn_tests::waiting::eventually("a topic that only one pattern matches", assigned).await?;
    server.stop().await
}

/// librdkafka sends such a join after it has unsubscribed during a revocation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_needs_only_a_subscription_and_keeps_a_static_members_identity() -> Result<()> {
    let (mut server, address) = start().await?;
    let mut member = Consumer::open(&address, "a").await?;
    let incomplete = Heartbeat { rebalance_timeout_ms: -1, topic_partitions: None, ..member.join() };
    for (instance_id, member_epoch) in [(None, -1), (Some("one".to_owned()), -2)] {
        member.send(Heartbeat { instance_id: instance_id.clone(), ..member.join() }).await?;
        member.send(Heartbeat { instance_id: instance_id.clone(), member_epoch, ..member.echo() }).await?;
        ensure!(member.send(incomplete.clone()).await? == [0, 1, 2, 3]);
        assert_eq!(describe(&mut server.kafka).await?.members[0].instance_id, instance_id);
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn static_member_returns_to_its_partitions() -> Result<()> {
    let (server, address) = start().await?;
    let as_instance = |request| Heartbeat { instance_id: Some("one".into()), ..request };
    let mut first = Consumer::open(&address, "a").await?;
    let mut second = Consumer::open(&address, "b").await?;
    first.send(as_instance(first.join())).await?;
    first.confirm().await?;
    let mut other = Consumer::joined(&address, "other").await?;
    ensure!(first.poll().await? == [0, 1] && first.confirm().await? == [0, 1]);
    let code = second.call(1, as_instance(second.join())).await?.error_code;
    expect_code(code, ErrorCode::UNRELEASED_INSTANCE_ID, "a second process")?;
    let running = as_instance(first.echo());
    first.send(as_instance(Heartbeat { member_epoch: -2, ..first.echo() })).await?;
    ensure!(other.poll().await? == [2, 3] && other.confirm().await? == [2, 3]);
    ensure!(second.send(as_instance(second.join())).await? == [0, 1]);
    expect_code(
        first.call(1, running).await?.error_code,
        ErrorCode::FENCED_INSTANCE_ID,
        "the first process",
    )?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn classic_group_migrates_and_rolls_back() -> Result<()> {
    let (mut server, address) = start().await?;
    let mut old = Classic::open(&address).await?;
    let mut new = Consumer::open(&address, "z").await?;
    ensure!(old.join().await?, "the only member of a classic group leads it");
    let code = new.call(1, new.join()).await?.error_code;
    expect_code(code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "during a rebalance")?;
    old.sync(Some(assignment(&[0, 1, 2, 3])?)).await?;
    expect_code(
        describe(&mut server.kafka).await?.error_code,
        ErrorCode::GROUP_ID_NOT_FOUND,
        "a classic group",
    )?;
    ensure!(new.send(new.join()).await?.is_empty(), "the classic member owns everything");

    let mut server = crash(server, &mut [&mut old.kafka, &mut new.kafka]).await?;
    ensure!(new.poll().await?.is_empty() && group_types(&mut server.kafka).await? == ["consumer"]);
    expect_code(old.heartbeat().await?, ErrorCode::REBALANCE_IN_PROGRESS, "after the conversion")?;
    expect_code(
        commit(&mut old.kafka, &old.id, old.generation, 3).await?,
        ErrorCode::NONE,
        "before rejoining",
    )?;
    let earlier = old.generation;
    ensure!(!old.join().await? && old.sync(None).await? == assignment(&[0, 1])?);
    ensure!(new.poll().await? == [2, 3] && new.confirm().await? == [2, 3]);
    expect_code(
        commit(&mut old.kafka, &old.id, earlier, 3).await?,
        ErrorCode::ILLEGAL_GENERATION,
        "released",
    )?;
    let members = describe(&mut server.kafka).await?.members;
    ensure!(members.iter().map(|member| member.member_type).eq([0, 1]), "{members:?}");
    old.leave().await?;
    ensure!(new.poll().await? == [0, 1, 2, 3] && new.confirm().await?.len() == 4);

    // A classic member replaces the consumer. Once the group has been empty, it is a classic group again.
    ensure!(!old.join().await?);
    old.sync(None).await?;
    new.send(Heartbeat { member_epoch: -1, ..new.echo() }).await?;
    expect_code(old.heartbeat().await?, ErrorCode::REBALANCE_IN_PROGRESS, "after the consumer left")?;
    ensure!(!old.join().await? && old.sync(None).await? == assignment(&[0, 1, 2, 3])?);
    old.leave().await?;
    ensure!(old.join().await? && group_types(&mut server.kafka).await? == ["classic"]);
    old.sync(Some("opaque".into())).await?;
    expect_code(
        new.call(1, new.join()).await?.error_code,
        ErrorCode::GROUP_ID_NOT_FOUND,
        "an opaque assignment",
    )?;
    expect_code(old.heartbeat().await?, ErrorCode::NONE, "a failed conversion changes nothing")?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_heartbeats_create_no_group() -> Result<()> {
    let (mut server, address) = start().await?;
    let mut member = Consumer::open(&address, "a").await?;
    let join = member.join();
    let invalid = ErrorCode::INVALID_REQUEST;
    for (request, expected) in [
        (Heartbeat { group_id: String::new(), ..join.clone() }, invalid),
        (Heartbeat { member_id: String::new(), ..join.clone() }, invalid),
        (Heartbeat { member_id: "x".repeat(1025), ..join.clone() }, invalid),
        (Heartbeat { instance_id: Some(String::new()), ..join.clone() }, invalid),
        (Heartbeat { subscribed_topic_names: None, ..join.clone() }, invalid),
        (Heartbeat { subscribed_topic_names: Some(vec!["x".repeat(250)]), ..join.clone() }, invalid),
        (Heartbeat { topic_partitions: Some(vec![Default::default()]), ..join.clone() }, invalid),
        (Heartbeat { member_epoch: -2, ..join.clone() }, invalid),
        (Heartbeat { member_epoch: i32::MIN, ..join.clone() }, invalid),
        (
            Heartbeat { server_assignor: Some("sticky".into()), ..join.clone() },
            ErrorCode::UNSUPPORTED_ASSIGNOR,
        ),
        (Heartbeat { member_epoch: i32::MAX, ..join.clone() }, ErrorCode::GROUP_ID_NOT_FOUND),
    ] {
        let response = member.call(1, request.clone()).await?;
        ensure!(
            response.error_code == expected && response.error_message.is_some(),
            "{request:?}: {response:?}"
        );
    }
    let request = DescribeGroupsRequest { groups: vec![GROUP.into()], ..Default::default() };
    let response = server.kafka.call_any(6, request).await?;
    let ResponseBody::DescribeGroups(response) = response else { bail!("{response:?}") };
    expect_code(response.groups[0].error_code, ErrorCode::GROUP_ID_NOT_FOUND, "DescribeGroups")?;
    let joined = member.call(0, Heartbeat { member_id: String::new(), ..join }).await?;
    ensure!(joined.member_id.is_some_and(|id| !id.is_empty()), "in version 0 the coordinator chooses the id");
    server.stop().await
}

async fn set(kafka: &mut KafkaConnection, values: &[(&str, &str)]) -> Result<ErrorCode> {
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        config_operation: 0,
        value: Some((*value).into()),
    };
    let resource_name = GROUP.into();
    let configs = values.iter().map(config).collect();
    let resources =
        vec![incremental::AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name, configs }];
    Ok(kafka.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?.responses[0]
        .error_code)
}

/// Returns each of the group's settings as its value and source.
async fn settings(kafka: &mut KafkaConnection) -> Result<Vec<String>> {
    let resource = DescribeConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: GROUP.into(),
        configuration_keys: Some(vec![INTERVAL.into(), SESSION.into()]),
    };
    let response =
        kafka.call(4, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() }).await?;
    let configs = response.results.into_iter().flat_map(|result| result.configs);
    Ok(configs
        .map(|config| format!("{} from {}", config.value.unwrap_or_default(), config.config_source))
        .collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_settings_are_durable_and_apply_to_running_members() -> Result<()> {
    let (mut server, address) = start().await?;
    let mut member = Consumer::joined(&address, "a").await?;
    expect_code(set(&mut server.kafka, &[(INTERVAL, "300")]).await?, ErrorCode::NONE, "an interval")?;
    for invalid in [(SESSION, "999"), (SESSION, "soon"), (INTERVAL, "45000"), ("retention.ms", "1")] {
        expect_code(set(&mut server.kafka, &[invalid]).await?, ErrorCode::INVALID_CONFIG, invalid.1)?;
    }
    let mut server = crash(server, &mut [&mut member.kafka]).await?;
    ensure!(settings(&mut server.kafka).await? == ["300 from 8", "45000 from 5"]);
    ensure!(member.call(1, member.echo()).await?.heartbeat_interval_ms == 300);
    expect_code(set(&mut server.kafka, &[(SESSION, "1000")]).await?, ErrorCode::NONE, "a session")?;
    member.poll().await?;
    let expired = async {
        while describe(&mut server.kafka).await?.group_state != "Empty" {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(Duration::from_secs(20), expired).await??;
    let resources = vec![AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: GROUP.into(),
        configs: Vec::new(),
    }];
    server.kafka.call(2, &AlterConfigsRequest { resources, validate_only: false }).await?;
    ensure!(settings(&mut server.kafka).await? == ["1000 from 5", "45000 from 5"]);
    server.stop().await
}
