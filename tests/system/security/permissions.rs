//! What ACLs do to lists, to streams that are already open, and in the audit mode.

mod other_teams;

use super::{Secured, TOPIC, USER, code};
use anyhow::{Context as _, Result};
use cairn_client::{Acl, AclMode, NewTopic, Operation, Pattern, PatternType, Record, ResourceType, StartAt};
use cairn_proto::kafka::{
    ResponseBody, consumer_group::ConsumerGroupHeartbeatRequest, list_groups::ListGroupsRequest,
    metadata::MetadataRequest,
};
use cairn_tests::waiting::eventually;
use serde_json::Value;

#[tokio::test]
async fn lists_show_only_what_the_client_may_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    for name in ["team-a", "team-secret"] {
        secured.admin.create_topic(NewTopic::named(name)).await?;
        secured.admin.set_group_offsets(name, [(name.to_owned(), 0, 0), (TOPIC.to_owned(), 0, 0)]).await?;
    }
    secured
        .grant(&[
            (Operation::Read, Pattern::topic("team-").prefixed()),
            (Operation::Read, Pattern::group("team-a")),
        ])
        .await?;
    secured.admin.create_acls(&[Acl::deny("User:*", Operation::All, Pattern::topic("team-secret"))]).await?;
    let admin = secured.user_client().await?.admin();
    let mut kafka = secured.user_kafka().await?;
    assert_eq!(admin.list_topics().await?.iter().map(|topic| &topic.name).collect::<Vec<_>>(), ["team-a"]);
    assert_eq!(admin.list_groups().await?.len(), 1);
    assert_eq!(admin.describe_group("team-a").await?.offsets.len(), 1);
    assert!(admin.describe_topic("team-a").await?.configs.is_empty());
    assert_eq!(code(admin.cluster_status().await), "NOT_AUTHORIZED");
    let all =
        MetadataRequest { topics: None, include_topic_authorized_operations: true, ..Default::default() };
    let topics: Vec<_> = kafka
        .call(12, &all)
        .await?
        .topics
        .into_iter()
        .map(|topic| (topic.name, topic.topic_authorized_operations))
        .collect();
    assert_eq!(
        topics,
        [(Some("team-a".into()), 1 << Operation::Read.code() | 1 << Operation::Describe.code())]
    );
    let groups = kafka.call(4, &ListGroupsRequest::default()).await?.groups;
    assert_eq!(groups.iter().map(|group| &group.group_id).collect::<Vec<_>>(), ["team-a"]);
    Ok(())
}

#[tokio::test]
async fn pattern_subscription_skips_topics_that_the_member_may_not_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    for name in ["team-a", "team-secret"] {
        secured.admin.create_topic(NewTopic::named(name)).await?;
    }
    secured.admin.set_group_offsets("other", [(TOPIC.to_owned(), 0, 0)]).await?;
    secured
        .grant(&[(Operation::Read, Pattern::topic("team-a")), (Operation::Read, Pattern::group("g"))])
        .await?;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_regex: Some("team-.*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = secured.user_kafka().await?.call_any(1, join).await?;
    let ResponseBody::ConsumerGroupHeartbeat(response) = response else { anyhow::bail!("{response:?}") };
    let assigned =
        response.assignment.with_context(|| format!("{:?}", response.error_code))?.topic_partitions;
    let allowed: uuid::Uuid = secured.admin.describe_topic("team-a").await?.summary.topic_id.parse()?;
    assert_eq!(assigned.iter().map(|topic| topic.topic_id).collect::<Vec<_>>(), [allowed]);
    Ok(())
}

#[tokio::test]
async fn transactions_need_their_id_and_are_listed_only_with_it() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let id = |name| Pattern::new(ResourceType::TransactionalId, name, PatternType::Literal);
    let topic = (Operation::Write, Pattern::topic(TOPIC));
    secured.grant(&[(Operation::Write, id("mine")), (Operation::Write, id("other")), topic.clone()]).await?;
    let client = secured.user_client().await?;
    let mut mine = client.producer().transactional("mine").build().await?;
    let mut other = client.producer().transactional("other").build().await?;
    let mut open = mine.begin();
    open.send(Record::to(TOPIC).value("open")).await?;
    open.flush().await?;

    secured.grant(&[(Operation::Write, id("mine")), topic]).await?;
    let mut denied = other.begin();
    denied.send(Record::to(TOPIC).value("denied")).await?;
    let error = denied.flush().await.err().context("the batch was accepted")?;
    assert!(format!("{error:?}").contains("not authorized"), "{error:?}");
    assert_eq!(client.admin().open_transactions().await?.len(), 1);

    secured.grant(&[(Operation::Describe, id("mine"))]).await?;
    let listed = client.admin().list_transactions().await?;
    let listed: Vec<_> =
        listed.iter().map(|found| (&*found.transactional_id, found.partitions.len())).collect();
    assert_eq!((listed, client.admin().open_transactions().await?.len()), (vec![("mine", 0)], 0));
    Ok(())
}

#[tokio::test]
async fn revoked_permission_stops_open_streams_with_the_reason() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let client = secured.user_client().await?;
    assert_eq!(code(client.consumer().assign_all(TOPIC).build().await), "NOT_AUTHORIZED");
    let both = [(Operation::Read, Pattern::topic(TOPIC)), (Operation::Write, Pattern::topic(TOPIC))];
    secured.grant(&both).await?;
    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    let producer = client.producer().build().await?;
    producer.send_and_wait(Record::to(TOPIC).value("allowed")).await?;
    assert_eq!(consumer.next_record().await.context("a record")??.offset, 0);

    secured.grant(&[]).await?;
    let denied = producer.send_and_wait(Record::to(TOPIC).value("denied")).await.expect_err("no ACL");
    assert!(denied.to_string().contains("User:app the operation write on topic"), "{denied}");
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value("secret")).await?;
    let denied = consumer.next_record().await.context("an error")?;
    let expected = format!("read on topic {TOPIC:?}");
    assert!(denied.as_ref().is_err_and(|error| error.to_string().contains(&expected)), "{denied:?}");
    assert_eq!(code(denied), "NOT_AUTHORIZED");

    secured.grant(&both).await?;
    assert_eq!(producer.send_and_wait(Record::to(TOPIC).value("allowed again")).await?.offset, 2);
    Ok(())
}

#[tokio::test]
async fn audit_mode_allows_and_records_what_it_would_deny() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let admin = secured.user_client().await?.admin();
    assert_eq!(code(admin.delete_topic(TOPIC).await), "NOT_AUTHORIZED");
    secured.admin.set_acl_mode(AclMode::Audit).await?;
    assert!(
        code(admin.set_acl_mode(AclMode::Enforce).await).contains("INVALID_REQUEST"),
        "it would lock itself out"
    );
    admin.delete_topic(TOPIC).await?;
    let lines = eventually("the deletion is in the audit log", async || {
        let lines = secured
            .files
            .read("audit.jsonl")?
            .lines()
            .map(serde_json::from_str)
            .collect::<Result<Vec<Value>, _>>()?;
        Ok(lines.iter().any(|line| line["action"] == "delete_topic").then_some(lines))
    });
    let lines = lines.await?;
    let own = lines
        .iter()
        .filter(|line| line["principal"] == format!("User:{USER}") && line["address"] == "127.0.0.1");
    let own: Vec<_> = own
        .map(|line| format!("{} {} {}", line["action"], line["resource"], line["outcome"]).replace('"', ""))
        .collect();
    let expected = [
        "login method:plain succeeded",
        "delete topic:present denied",
        "alter cluster:kafka-cluster would_deny",
        "delete topic:present would_deny",
        "delete_topic topic:present succeeded",
    ];
    assert_eq!(own, expected);
    Ok(())
}
