//! Fetch sessions (KIP-227): a client adds a partition once, and responses include it only when it has changed, until
//! the client removes it.

use super::batches::batch;
use crate::kafka_oracle::side::Side;
use anyhow::{Context as _, Result};
use cairn_proto::kafka::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use uuid::Uuid;

fn partition(partition: i32, fetch_offset: i64) -> FetchPartition {
    FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }
}

fn topic(name: &str, topic_id: Uuid, partitions: Vec<FetchPartition>) -> FetchTopic {
    FetchTopic { topic: name.into(), topic_id, partitions }
}

fn in_session(session_id: i32, session_epoch: i32, topics: Vec<FetchTopic>) -> FetchRequest {
    FetchRequest { min_bytes: 0, max_wait_ms: 0, session_id, session_epoch, topics, ..Default::default() }
}

pub(crate) async fn fetch_sessions(side: &mut Side) -> Result<()> {
    for version in 7..=16 {
        let name = format!("session-{version}");
        let id = side.create_topic(&name, 3, &[]).await?;
        side.kafka.produce(11, &name, batch(&[b"x"])?).await?;
        session_lifecycle(side, version, &name, id).await?;
        side.forget_ids();
        invalid_sessions(side, version, &name, id).await?;
    }
    Ok(())
}

/// Opens, uses and closes one session.
async fn session_lifecycle(side: &mut Side, version: i16, name: &str, id: Uuid) -> Result<()> {
    let all = vec![partition(0, 0), partition(1, 0), partition(2, 0)];
    let first = in_session(0, 0, vec![topic(name, id, all)]);
    let opened = side.call("a full request", version, &first).await?.context("a session")?;
    let session = opened.session_id;
    let next = |epoch, topics| in_session(session, epoch, topics);
    side.call("nothing new, offset 0 again", version, &next(1, Vec::new())).await?;
    side.call("partition 0 read", version, &next(2, vec![topic(name, id, vec![partition(0, 1)])])).await?;
    side.call("nothing new", version, &next(3, Vec::new())).await?;
    side.kafka.produce(11, name, batch(&[b"y"])?).await?;
    side.call("a new record", version, &next(4, Vec::new())).await?;
    let beyond = vec![topic(name, id, vec![partition(1, 99)])];
    side.call("out of range", version, &next(5, beyond)).await?;
    side.call("out of range still", version, &next(6, Vec::new())).await?;
    let unknown = vec![topic(name, id, vec![partition(8, 0)])];
    side.call("an unknown partition joins", version, &next(7, unknown)).await?;
    side.call("an unknown partition stays", version, &next(8, Vec::new())).await?;
    let forgotten = ForgottenTopic { topic: name.into(), topic_id: id, partitions: vec![0, 1, 8] };
    let request = FetchRequest { forgotten_topics_data: vec![forgotten], ..next(9, Vec::new()) };
    side.call("partitions are forgotten", version, &request).await?;
    let foreign =
        ForgottenTopic { topic: "absent".into(), topic_id: Uuid::from_u128(7), partitions: vec![3] };
    let request = FetchRequest { forgotten_topics_data: vec![foreign], ..next(10, Vec::new()) };
    side.call("what was never there is forgotten", version, &request).await?;
    side.call("an epoch again", version, &next(10, Vec::new())).await?;
    side.call("an epoch too far", version, &next(12, Vec::new())).await?;
    side.call("the right epoch", version, &next(11, Vec::new())).await?;
    let last = in_session(session, -1, vec![topic(name, id, vec![partition(0, 0)])]);
    side.call("the last request", version, &last).await?;
    side.call("after the last request", version, &next(12, Vec::new())).await?;
    Ok(())
}

async fn invalid_sessions(side: &mut Side, version: i16, name: &str, id: Uuid) -> Result<()> {
    let topics_at = |offset| vec![topic(name, id, vec![partition(0, offset)])];
    side.call("an unknown session", version, &in_session(123_456, 1, topics_at(0))).await?;
    side.call("no session, epoch 1", version, &in_session(0, 1, topics_at(0))).await?;
    side.call("a session below 0", version, &in_session(-5, 1, topics_at(0))).await?;
    side.call("an unknown session begins", version, &in_session(123_456, 0, topics_at(0))).await?;
    side.call("an unknown session ends", version, &in_session(123_456, -1, topics_at(0))).await?;
    side.call("an empty session begins", version, &in_session(0, 0, Vec::new())).await?;
    side.forget_ids();
    let opened =
        side.call("a session", version, &in_session(0, 0, topics_at(0))).await?.context("a session")?;
    let again =
        side.call("it begins again", version, &in_session(opened.session_id, 0, topics_at(0))).await?;
    let again = again.context("a session")?;
    side.call("the one before", version, &in_session(opened.session_id, 1, Vec::new())).await?;
    let forgotten = ForgottenTopic { topic: name.into(), topic_id: id, partitions: vec![0] };
    let request = FetchRequest {
        forgotten_topics_data: vec![forgotten],
        ..in_session(again.session_id, 1, Vec::new())
    };
    side.call("all is forgotten", version, &request).await?;
    side.call("after all was forgotten", version, &in_session(again.session_id, 2, topics_at(0))).await?;
    if version == 12 || version == 13 {
        let opened = side
            .call("a session of this kind", version, &in_session(0, 0, topics_at(0)))
            .await?
            .context("a session")?;
        let other = if version == 12 { 13 } else { 12 };
        let case = format!("a session of version {version}");
        side.call(&case, other, &in_session(opened.session_id, 1, topics_at(0))).await?;
    }
    Ok(())
}
