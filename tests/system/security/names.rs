//! Names inside other responses: which callers see them, and how the command line prints them.

use super::{Secured, TOPIC, cairn};
use anyhow::{Context as _, Result};
use cairn_client::{Client, NewTopic, Operation, Pattern};
use cairn_proto::kafka::{
    ErrorCode,
    consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest},
    delete_topics::{DeleteTopicState, DeleteTopicsRequest},
    describe_groups::DescribeGroupsRequest,
};

const SECRET: &str = "top.secret";

#[tokio::test]
async fn group_descriptions_omit_topics_that_the_caller_may_not_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let needs = [Pattern::group("g"), Pattern::topic(TOPIC), Pattern::topic(SECRET)]
        .map(|pattern| (Operation::Read, pattern));
    secured.grant(&needs).await?;
    let mut kafka = secured.user_kafka().await?;
    let user = secured.user_client().await?.admin();
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec![TOPIC.into(), SECRET.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // The topic is first only subscribed to, and then also assigned.
    for is_assigned in [false, true] {
        if is_assigned {
            secured.admin.create_topic(NewTopic::named(SECRET)).await?;
        }
        kafka.call_any(1, join.clone()).await?;
        for is_allowed in [false, true] {
            secured.grant(&needs[..2 + usize::from(is_allowed)]).await?;
            let classic = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
            let modern = ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
            let responses = [
                format!("{:?}", user.describe_group("g").await?),
                format!("{:?}", kafka.call(5, &classic).await?),
                format!("{:?}", kafka.call_any(0, modern).await?),
            ];
            assert!(responses[..2].iter().all(|response| response.contains(TOPIC)), "{responses:#?}");
            let [grpc, classic, modern] = responses.each_ref().map(|response| response.contains(SECRET));
            assert_eq!([grpc, modern], [is_allowed; 2], "{responses:#?}");
            // DescribeGroups shows no subscriptions to anyone while the group reconciles.
            assert!(is_allowed || !classic, "{responses:#?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn errors_hide_topics_that_the_caller_may_not_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let topic = NewTopic::named(SECRET)
        .config("deletion.protection", "true")
        .config("min.compaction.lag.ms", "900000");
    let topic_id = secured.admin.create_topic(topic).await?.topic_id.parse()?;
    let delete = DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: None, topic_id }],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let mut kafka = secured.user_kafka().await?;
    let user = secured.user_client().await?.admin();
    let mut needs = [Operation::Create, Operation::Delete, Operation::AlterConfigs]
        .map(|operation| (operation, Pattern::cluster()))
        .to_vec();
    for is_allowed in [false, true] {
        needs.extend(is_allowed.then(|| (Operation::Describe, Pattern::topic(SECRET))));
        secured.grant(&needs).await?;
        for error in [
            format!("{:?}", user.create_topic(NewTopic::named("top_secret")).await),
            format!("{:?}", user.alter_topic_defaults(&[("max.compaction.lag.ms", "600000")], &[]).await),
            format!("{:?}", kafka.call(6, &delete).await?),
        ] {
            assert_eq!(
                (error.contains(SECRET), error.contains("<hidden>")),
                (is_allowed, !is_allowed),
                "{error}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn suggested_command_is_printable_and_a_shell_restores_its_operand() -> Result<()> {
    const GROUP: &str = "-a b; echo '$HOME' \\ \x1b[31m\u{9b}\nforged";
    let fixture = crate::fixture()?;
    let broker = fixture.broker().argument("--offsets-topic-partitions=1").start()?;
    let admin = Client::connect(broker.grpc_address()).await?.admin();
    let cairn = cairn(broker.grpc_address());
    admin.create_topic(NewTopic::named(TOPIC)).await?;
    admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;

    let errors = cairn.run(["group", "delete-offsets", "--topic", "other", "--", GROUP])?.errors;
    let (_, arguments) = errors.split_once("cairn group describe ").context(errors.clone())?;
    let shell =
        std::process::Command::new("bash").args(["-c", &format!("printf '%s|' {arguments}")]).output()?;
    assert_eq!(String::from_utf8(shell.stdout)?, format!("--|{GROUP}|"));

    for command in [
        &["group", "list"][..],
        &["--output", "json", "group", "list"],
        &["group", "describe", "--", GROUP],
        &["group", "reset-offsets", "--all-topics", "--to", "end", "--", GROUP],
        &["group", "delete", "--", GROUP],
        &["transaction", "describe", "--", GROUP],
    ] {
        let output = cairn.run(command)?;
        let shown = format!("{}{}", output.text()?, output.errors);
        assert!(
            shown.contains("forged") && !shown.contains(['\x1b', '\u{9b}']) && !shown.contains("\nforged"),
            "{shown:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn denied_deletion_reports_a_missing_topic_only_to_a_user_who_may_describe_it() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.grant(&[TOPIC, "missing"].map(|name| (Operation::Describe, Pattern::topic(name)))).await?;
    let mut kafka = secured.user_kafka().await?;
    for (name, expected) in [
        ("missing", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ("hidden-and-missing", ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        (TOPIC, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    ] {
        let request =
            DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 30_000, ..Default::default() };
        assert_eq!(kafka.call(5, &request).await?.responses[0].error_code, expected, "{name}");
    }
    Ok(())
}
