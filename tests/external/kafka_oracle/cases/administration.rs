//! Requests from administration tools: `CreatePartitions`, `DeleteRecords`, `DescribeLogDirs` and `DescribeProducers`.

use super::batches::{batch, idempotent};
use crate::kafka_oracle::side::Side;
use anyhow::Result;
use bytes::Bytes;
use cairn_proto::kafka::{
    ApiKey,
    create_partitions::{CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic},
    delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse},
    describe_producers::{DescribeProducersRequest, TopicRequest},
    produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
};
use cairn_tests::kafka::common_versions;

async fn produce(side: &mut Side, topic: &str, records: Bytes) -> Result<()> {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    side.kafka.call(9, &request).await.map(|_| ())
}

pub(crate) async fn more_partitions(side: &mut Side) -> Result<()> {
    for version in ApiKey::CreatePartitions.served() {
        let name = format!("grown-in-{version}");
        side.create_topic(&name, 2, &[]).await?;
        let assignment = |brokers: &[i32]| CreatePartitionsAssignment { broker_ids: brokers.to_vec() };
        for (case, topic, count, assignments) in [
            ("one less", name.as_str(), 1, None),
            ("as many", &name, 2, None),
            ("none", &name, 0, None),
            ("fewer than none", &name, -1, None),
            ("of an unknown topic", "absent", 3, None),
            ("on an unknown broker", &name, 3, Some(vec![assignment(&[99])])),
            ("on nobody", &name, 3, Some(vec![assignment(&[])])),
            ("on too few", &name, 4, Some(vec![assignment(&[1])])),
            ("one more", &name, 3, Some(vec![assignment(&[1])])),
            ("two more", &name, 5, None),
        ] {
            for (validate_only, suffix) in [(true, ", only to check"), (false, "")] {
                let topics = vec![CreatePartitionsTopic {
                    name: topic.into(),
                    count,
                    assignments: assignments.clone(),
                }];
                let request = CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only };
                side.call(&format!("{case}{suffix}"), version, &request).await?;
            }
        }
        side.wait_until_ready(&name, 5).await?;
        let grow = |name: &str| CreatePartitionsTopic { name: name.into(), count: 6, assignments: None };
        for (case, topics) in [
            ("a topic twice", vec![grow(&name), grow(&name)]),
            ("good and bad together", vec![grow(&name), grow("absent"), grow("a/b")]),
            ("of nothing", vec![]),
        ] {
            let request = CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false };
            side.call(case, version, &request).await?;
        }
    }
    Ok(())
}

pub(crate) async fn deleting_records(side: &mut Side) -> Result<()> {
    for version in ApiKey::DeleteRecords.served() {
        let name = format!("emptied-in-{version}");
        side.create_topic(&name, 1, &[]).await?;
        produce(side, &name, batch(&[b"one", b"two", b"three", b"four"])?).await?;
        for (case, topic, partition_index, offset) in [
            ("nothing", name.as_str(), 0, 0),
            ("before the second", &name, 0, 1),
            ("before the second again", &name, 0, 1),
            ("before the first", &name, 0, 0),
            ("behind the end", &name, 0, 5),
            ("below 0", &name, 0, -2),
            ("of an unknown partition", &name, 9, 0),
            ("of a partition below 0", &name, -1, 0),
            ("of an unknown topic", "absent", 0, 0),
            ("of a bad name", "a/b", 0, 0),
            ("everything", &name, 0, -1),
        ] {
            let partitions = vec![DeleteRecordsPartition { partition_index, offset }];
            let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
            side.call(case, version, &DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await?;
        }
    }
    Ok(())
}

pub(crate) async fn directories_and_producers(side: &mut Side) -> Result<()> {
    side.create_topic("measured", 2, &[]).await?;
    produce(side, "measured", idempotent(4_000, 3, 0, &[b"one", b"two"])?).await?;
    let topic = |name: &str, partitions: &[i32]| DescribableLogDirTopic {
        topic: name.into(),
        partitions: partitions.to_vec(),
    };
    for version in common_versions(ApiKey::DescribeLogDirs) {
        for (case, topics) in [
            ("of one partition", vec![topic("measured", &[0])]),
            ("of an unknown partition", vec![topic("measured", &[9])]),
            ("of an unknown topic", vec![topic("absent", &[0])]),
            ("of good and bad ones", vec![topic("measured", &[0, 1, 9]), topic("absent", &[0])]),
            ("of a partition twice", vec![topic("measured", &[0, 0])]),
            ("of no partition", vec![topic("measured", &[])]),
            ("of nothing", vec![]),
        ] {
            side.call(case, version, &DescribeLogDirsRequest { topics: Some(topics) }).await?;
        }
        let keep_own_topic = |response: &mut DescribeLogDirsResponse| {
            let topics = response.results.iter_mut().map(|directory| &mut directory.topics);
            topics.for_each(|topics| topics.retain(|topic| topic.name == "measured"));
        };
        side.call_with("of all", version, &DescribeLogDirsRequest { topics: None }, keep_own_topic).await?;
    }
    for (case, name, partitions) in [
        ("of a partition", "measured", &[0][..]),
        ("of an empty partition", "measured", &[1]),
        ("of an unknown partition", "measured", &[9]),
        ("of a partition below 0", "measured", &[-1]),
        ("of a partition twice", "measured", &[0, 0]),
        ("of good and bad ones", "measured", &[0, 9]),
        ("of no partition", "measured", &[]),
        ("of an unknown topic", "absent", &[0]),
        ("of a bad name", "a/b", &[0]),
    ] {
        let topics = vec![TopicRequest { name: name.into(), partition_indexes: partitions.to_vec() }];
        side.call(case, 0, &DescribeProducersRequest { topics }).await?;
    }
    Ok(())
}
