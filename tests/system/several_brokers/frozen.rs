//! How the other brokers prompt Kafka clients to refresh their metadata while one broker is frozen.

use super::{
    TIMEOUT, create_replicated, eventually, failover::wait_for_leader, fixture, kafka::connect, start_three,
};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::Record;
use cairn_proto::kafka::{
    ErrorCode, ResponseBody,
    api_versions::ApiVersionsRequest,
    share_group::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse},
};
use cairn_tests::{
    cluster::Cluster,
    kafka::{KafkaConnection, expect_code, metadata_request},
    kafka_share::{ACCEPT, ShareMember, acquired, configure_group},
};
use uuid::Uuid;

const GROUP: &str = "workers";

async fn connect_as_librdkafka(cluster: &Cluster, broker: u8) -> Result<KafkaConnection> {
    let mut connection = connect(cluster, broker.into()).await?;
    let request = ApiVersionsRequest {
        client_software_name: "librdkafka".to_owned(),
        client_software_version: "2.16.0".to_owned(),
        ..Default::default()
    };
    expect_code(connection.call(3, &request).await?.error_code, ErrorCode::NONE, "ApiVersions")?;
    Ok(connection)
}

async fn heartbeat(
    connection: &mut KafkaConnection,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse> {
    let response = connection.call_any(1, request).await?;
    let ResponseBody::ShareGroupHeartbeat(response) = response else { bail!("{response:?}") };
    expect_code(response.error_code, ErrorCode::NONE, "a heartbeat")?;
    Ok(response)
}

fn assigned_topics(response: &ShareGroupHeartbeatResponse) -> Vec<Uuid> {
    let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.map(|topic| topic.topic_id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_prompted_to_refresh_and_keep_their_locks() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    client.producer().build().await?.send_and_wait(Record::to("t").value("job")).await?;
    let leader = wait_for_leader(&client, "t").await?;
    client.close().await;
    let settings = [("share.auto.offset.reset", "earliest"), ("share.record.lock.duration.ms", "600000")];
    eventually("the queue's settings", async || {
        configure_group(&mut connect(&cluster, leader.into()).await?, GROUP, &settings).await.map(Some)
    })
    .await?;
    let mut observer = connect(&cluster, leader.into()).await?;
    let topic_id = observer.call(12, &metadata_request("t", false)).await?.topics[0].topic_id;
    let member = ShareMember::new(GROUP, "a", topic_id);
    let coordinator = eventually("the member joins", async || {
        for broker in cluster.ids() {
            let mut connection = connect(&cluster, broker.into()).await?;
            if heartbeat(&mut connection, member.heartbeat(0, &["t"])).await.is_ok() {
                return Ok(Some(broker));
            }
        }
        Ok(None)
    })
    .await?;
    let (mut holder, mut session) = eventually("a lock", async || {
        let mut connection = connect_as_librdkafka(&cluster, leader).await?;
        let mut session = member.clone();
        let response = connection.call_any(2, session.fetch(1, &[])).await?;
        let ResponseBody::ShareFetch(response) = response else { bail!("{response:?}") };
        Ok((!acquired(&response).is_empty()).then_some((connection, session)))
    })
    .await?;
    let mut idle = connect_as_librdkafka(&cluster, leader).await?;

    let frozen =
        cluster.ids().into_iter().find(|id| *id != leader && *id != coordinator).context("a third broker")?;
    cluster.pause(frozen, true)?;
    eventually("an unknown topic is assigned and taken back", async || {
        let mut connection = connect(&cluster, coordinator.into()).await?;
        let first = heartbeat(&mut connection, member.heartbeat(0, &["t"])).await?;
        let second = heartbeat(&mut connection, member.heartbeat(first.member_epoch, &[])).await?;
        Ok((assigned_topics(&first).len() == 2 && assigned_topics(&second) == [topic_id]).then_some(()))
    })
    .await?;
    idle.wait_for_close(TIMEOUT).await?;
    let listed = observer.call(12, &metadata_request("t", false)).await?.brokers;
    ensure!(listed.iter().all(|broker| broker.node_id != i32::from(frozen)), "{listed:?}");
    let response = holder.call_any(1, session.acknowledge(&[(0, 0, &[ACCEPT])])).await?;
    let ResponseBody::ShareAcknowledge(response) = response else { bail!("{response:?}") };
    expect_code(response.error_code, ErrorCode::NONE, "an acknowledgement in the open session")?;
    cluster.pause(frozen, false)
}
