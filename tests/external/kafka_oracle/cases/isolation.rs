//! What consumers see of open, aborted and committed transactions: records, offsets and producer state.

use super::{
    batches::{batch, now_ms},
    group_requests::{commit, join_as_leader, offset_fetch},
    transaction_requests::{Producer, Protocol},
};
use crate::kafka_oracle::side::Side;
use anyhow::{Result, ensure};
use cairn_proto::kafka::{
    ApiKey,
    delete_groups::DeleteGroupsRequest,
    describe_producers::{DescribeProducersRequest, TopicRequest},
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    offset_fetch::OffsetFetchRequest,
    transactions::TxnOffsetCommitRequest,
};
use cairn_tests::kafka::{Fetch, common_versions};
use std::time::Duration;
use uuid::Uuid;

const TOPIC: &str = "isolated";
const ISOLATION_LEVELS: [(&str, i8); 2] = [("read_uncommitted", 0), ("read_committed", 1)];

pub(crate) async fn transaction_isolation(side: &mut Side) -> Result<()> {
    let topic_id = side.create_topic(TOPIC, 1, &[]).await?;
    let partition = (TOPIC, 0);
    let mut first = Producer::init(side, "isolated-first", Protocol::V1).await?;
    let mut second = Producer::init(side, "isolated-second", Protocol::V2).await?;
    // Offsets 0 and 2 are aborted at 3, 1 is committed at 4, and 5 is aborted at 6. 7 stays open, and 8 is plain.
    first.write(side, partition, 0).await?;
    second.write(side, partition, 0).await?;
    first.write(side, partition, 1).await?;
    first.finish(side, false).await?;
    second.finish(side, true).await?;
    second.write(side, partition, 0).await?;
    second.finish(side, false).await?;
    // Only the records from offset 7 on have a timestamp of at least `open_ms`.
    let open_ms = now_ms() + 1;
    while now_ms() < open_ms {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    first.write(side, partition, 2).await?;
    let produced = side.kafka.produce(12, TOPIC, batch(&[b"plain"])?).await?;
    ensure!(produced.error_code.is_none(), "{produced:?}");
    read(side, "open", topic_id, open_ms).await?;
    first.finish(side, true).await?;
    read(side, "ended", topic_id, open_ms).await
}

async fn read(side: &mut Side, state: &str, topic_id: Uuid, open_ms: i64) -> Result<()> {
    for (level, isolation_level) in ISOLATION_LEVELS {
        for version in ApiKey::Fetch.served() {
            for offset in [0, 2, 3, 4, 6, 7, 8, 9, 11] {
                let case = format!("{state}, {level} from {offset}");
                let fetch = Fetch {
                    topic: TOPIC,
                    topic_id,
                    offset,
                    min_bytes: 0,
                    max_wait_ms: 0,
                    max_bytes: 1 << 20,
                };
                let mut request = fetch.request();
                request.isolation_level = isolation_level;
                if let Some(response) = side.call(&case, version, &request).await? {
                    let records = response.responses[0].partitions[0].records.as_ref();
                    side.record_batches(&format!("{case} in version {version}"), records);
                }
            }
        }
        for version in 2..=*common_versions(ApiKey::ListOffsets).end() {
            for (target, timestamp) in [
                ("latest", -1),
                ("earliest", -2),
                ("by time 0", 0),
                ("by the open transaction's time", open_ms),
            ] {
                let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
                let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
                let request =
                    ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
                side.call(&format!("{state}, {level}, {target}"), version, &request).await?;
            }
        }
    }
    let topics = vec![TopicRequest { name: TOPIC.into(), partition_indexes: vec![0] }];
    side.call(state, 0, &DescribeProducersRequest { topics }).await?;
    Ok(())
}

const INPUT: &str = "transaction-input";

async fn fetch_offsets(
    side: &mut Side,
    case: &str,
    version: i16,
    group: &str,
    require_stable: bool,
) -> Result<()> {
    let request = offset_fetch(version, &[group], Some(&[(INPUT, &[0, 1])]));
    side.call(case, version, &OffsetFetchRequest { require_stable, ..request }).await.map(drop)
}

pub(crate) async fn transactional_offsets(side: &mut Side) -> Result<()> {
    side.create_topic(INPUT, 2, &[]).await?;
    for version in common_versions(ApiKey::TxnOffsetCommit) {
        let group = &format!("transactional-offsets-{version}");
        let mut producer = Producer::init_twice(side, group, Protocol::of(version, 5)).await?;
        let unregistered = producer.commit_offset(group, (INPUT, 0), 3);
        side.call_any("without registration", version, unregistered).await?;
        producer.register_group(side, group).await?;
        for (case, partition) in [
            ("an offset", (INPUT, 0)),
            ("an unknown partition", (INPUT, 9)),
            ("an unknown topic", ("absent", 0)),
        ] {
            side.call_any(case, version, producer.commit_offset(group, partition, 5)).await?;
        }
        for length in [4096, 4097] {
            let mut request = producer.commit_offset(group, (INPUT, 1), 6);
            request.topics[0].partitions[0].committed_metadata = Some("m".repeat(length));
            request.topics[0].partitions[0].committed_leader_epoch = 4;
            side.call_any(&format!("metadata of {length} bytes"), version, request).await?;
        }
        let empty =
            TxnOffsetCommitRequest { topics: Vec::new(), ..producer.commit_offset(group, (INPUT, 0), 0) };
        side.call_any("no topics", version, empty).await?;
        for (case, wrong) in producer.wrong_identities() {
            side.call_any(case, version, wrong.commit_offset(group, (INPUT, 0), 5)).await?;
        }
        fetch_offsets(side, &format!("before the commit in version {version}"), 8, group, false).await?;
        producer.finish(side, true).await?;
        fetch_offsets(side, &format!("after the commit in version {version}"), 8, group, true).await?;

        producer.register_group(side, group).await?;
        side.call_any("an offset to abort", version, producer.commit_offset(group, (INPUT, 0), 9)).await?;
        producer.finish(side, false).await?;
        fetch_offsets(side, &format!("after the abort in version {version}"), 8, group, true).await?;
        if version >= 3 {
            commit_as_member(side, version, &producer).await?;
        }
    }
    pending_offsets(side).await
}

/// The group coordinator checks the member that a request names (KIP-447).
async fn commit_as_member(side: &mut Side, version: i16, producer: &Producer) -> Result<()> {
    let group = &format!("transactional-member-{version}");
    let (id, generation) = join_as_leader(side, group).await?;
    for (case, group, member_id, generation_id) in [
        ("a member", group.as_str(), id.as_str(), generation),
        ("an older generation", group, &id, generation - 1),
        ("a later generation", group, &id, generation + 1),
        ("an unknown member", group, "nobody", generation),
        ("no member of a group with members", group, "", -1),
        ("a member of an unknown group", "transactional-unknown", "nobody", 3),
        ("an empty group id", "", "", -1),
    ] {
        producer.register_group(side, group).await?;
        let request = producer.commit_offset(group, (INPUT, 0), 5);
        let request = TxnOffsetCommitRequest { member_id: member_id.into(), generation_id, ..request };
        side.call_any(case, version, request).await?;
    }
    Ok(())
}

async fn pending_offsets(side: &mut Side) -> Result<()> {
    let group = "pending-offsets";
    let mut producer = Producer::init(side, group, Protocol::V2).await?;
    for partition in [0, 1] {
        side.kafka.call(8, &commit(group, ("", -1), (INPUT, partition), 1, None)).await?;
    }
    side.call_any("a pending offset", 5, producer.commit_offset(group, (INPUT, 0), 5)).await?;
    for version in 7..=9 {
        fetch_offsets(side, "pending, any", version, group, false).await?;
        fetch_offsets(side, "pending, require_stable", version, group, true).await?;
    }
    let all = OffsetFetchRequest { require_stable: true, ..offset_fetch(8, &[group], None) };
    side.call("pending, require_stable, all topics", 8, &all).await?;
    side.call("a plain commit after a pending offset", 8, &commit(group, ("", -1), (INPUT, 0), 3, None))
        .await?;
    producer.finish(side, true).await?;
    fetch_offsets(side, "the later write wins", 8, group, true).await?;

    side.call_any("a pending offset before a deletion", 5, producer.commit_offset(group, (INPUT, 0), 7))
        .await?;
    side.call("a group with a pending offset", 2, &DeleteGroupsRequest { groups_names: vec![group.into()] })
        .await?;
    Ok(())
}
