//! A name belongs to a consumer group or to a share group, and a share group's members and settings are durable.

use super::*;
use cairn_proto::kafka::{
    delete_groups::DeleteGroupsRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    share_group::ShareGroupHeartbeatResponse,
};
use cairn_tests::{
    kafka_share::{ShareMember, enable_dead_letters},
    waiting::eventually,
};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

async fn heartbeat(
    kafka: &mut KafkaConnection,
    epoch: i32,
    topic: &str,
) -> Result<ShareGroupHeartbeatResponse> {
    let request = ShareMember::new(GROUP, "worker", uuid::Uuid::nil()).heartbeat(epoch, &[topic]);
    match kafka.call_any(1, request).await? {
        ResponseBody::ShareGroupHeartbeat(response) => Ok(response),
        other => bail!("{other:?}"),
    }
}

async fn delete(kafka: &mut KafkaConnection) -> Result<ErrorCode> {
    Ok(kafka.call(2, &DeleteGroupsRequest { groups_names: vec![GROUP.into()] }).await?.results[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn share_group_keeps_its_name_and_members_until_it_is_deleted() -> Result<()> {
    let (mut server, address) = start().await?;
    let kafka = &mut server.kafka;
    let other_type = ErrorCode::GROUP_ID_NOT_FOUND;
    expect_code(commit(kafka, "", -1, 0).await?, ErrorCode::NONE, "a commit")?;
    expect_code(heartbeat(kafka, 0, TOPIC).await?.error_code, other_type, "a join of a consumer group")?;
    expect_code(delete(kafka).await?, ErrorCode::NONE, "the consumer group's deletion")?;

    let dead_letters = [(DEAD_LETTER_TOPIC, "dead")];
    expect_code(set(kafka, &dead_letters).await?, ErrorCode::NONE, "a topic that is created later")?;
    kafka.create_topic("dead", 1).await?;
    enable_dead_letters(kafka, "dead").await?;
    expect_code(heartbeat(kafka, 0, "dead").await?.error_code, ErrorCode::INVALID_REQUEST, "a loop")?;
    let joined = heartbeat(kafka, 0, TOPIC).await?;
    expect_code(joined.error_code, ErrorCode::NONE, "a join")?;

    let mut consumer = Consumer::open(&address, "a").await?;
    let mut server = crash(server, &mut [&mut consumer.kafka]).await?;
    let kafka = &mut server.kafka;
    let resumed = heartbeat(kafka, joined.member_epoch, TOPIC).await?;
    ensure!(resumed.error_code.is_none() && resumed.assignment == joined.assignment, "{resumed:?}");
    expect_code(commit(kafka, "", -1, 0).await?, other_type, "a commit")?;
    expect_code(consumer.call(1, consumer.join()).await?.error_code, other_type, "a KIP-848 join")?;
    let classic = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    expect_code(
        kafka.call(9, &classic).await?.error_code,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        "JoinGroup",
    )?;
    expect_code(delete(kafka).await?, ErrorCode::NON_EMPTY_GROUP, "a group with a member")?;

    set(kafka, &[("share.session.timeout.ms", "1000"), ("share.heartbeat.interval.ms", "300")]).await?;
    ensure!(heartbeat(kafka, resumed.member_epoch, TOPIC).await?.heartbeat_interval_ms == 300);
    eventually("the session expires", async || {
        let mut kafka = KafkaConnection::open(server.broker.kafka_address()).await?;
        Ok(delete(&mut kafka).await?.is_none().then_some(()))
    })
    .await?;
    consumer.send(consumer.join()).await?;
    server.stop().await
}
