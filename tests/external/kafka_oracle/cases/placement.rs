//! Leader elections, reassignments, paginated partition descriptions and the metadata quorum.

use crate::kafka_oracle::side::Side;
use anyhow::Result;
use cairn_proto::kafka::{
    ApiKey,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    },
    describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, TopicData},
    describe_topic_partitions::{Cursor, DescribeTopicPartitionsRequest, TopicRequest},
    elect_leaders::{ElectLeadersRequest, TopicPartitions},
    list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics},
};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The preferred replica already leads and is in sync, so no request here causes an election.
pub(crate) async fn electing_leaders(side: &mut Side) -> Result<()> {
    side.create_topic("elected", 2, &[]).await?;
    let select = |topic: &str, partitions: &[i32]| TopicPartitions {
        topic: topic.into(),
        partitions: partitions.to_vec(),
    };
    for version in ApiKey::ElectLeaders.served() {
        let kinds = [(PREFERRED, "the preferred leader"), (UNCLEAN, "any leader"), (9, "an unknown kind")];
        for (election_type, kind) in kinds.into_iter().filter(|(number, _)| version >= 1 || *number == 0) {
            for (case, topic_partitions) in [
                ("of partitions", Some(vec![select("elected", &[0, 1])])),
                ("of an unknown partition", Some(vec![select("elected", &[9])])),
                ("of a partition below 0", Some(vec![select("elected", &[-1])])),
                ("of an unknown topic", Some(vec![select("absent", &[0])])),
                ("of a bad name", Some(vec![select("a/b", &[0])])),
                ("of good and bad ones", Some(vec![select("elected", &[0, 9]), select("absent", &[0])])),
                ("of a partition twice", Some(vec![select("elected", &[0, 0])])),
                ("of a topic's no partitions", Some(vec![select("elected", &[])])),
                ("of no topics", Some(vec![])),
                ("of all", None),
            ] {
                let request = ElectLeadersRequest { election_type, topic_partitions, timeout_ms: 30_000 };
                side.call(&format!("{kind} {case}"), version, &request).await?;
            }
        }
    }
    Ok(())
}

/// The cluster has one broker, which holds every replica.
pub(crate) async fn moving_partitions(side: &mut Side) -> Result<()> {
    side.create_topic("moved", 2, &[]).await?;
    for (case, name, partition_index, replicas) in [
        ("to where it is", "moved", 0, Some(vec![1])),
        ("to an unknown broker", "moved", 0, Some(vec![99])),
        ("to a broker below 0", "moved", 0, Some(vec![-1])),
        ("to a broker twice", "moved", 0, Some(vec![1, 1])),
        ("to nobody", "moved", 0, Some(vec![])),
        ("back, though it does not move", "moved", 0, None),
        ("an unknown partition", "moved", 9, Some(vec![1])),
        ("a partition below 0", "moved", -1, Some(vec![1])),
        ("an unknown topic", "absent", 0, Some(vec![1])),
        ("an unknown topic back", "absent", 0, None),
        ("a bad name", "a/b", 0, Some(vec![1])),
    ] {
        let partitions = vec![ReassignablePartition { partition_index, replicas }];
        let topics = vec![ReassignableTopic { name: name.into(), partitions }];
        side.call(
            case,
            0,
            &AlterPartitionReassignmentsRequest { topics, timeout_ms: 30_000, ..Default::default() },
        )
        .await?;
    }
    let nothing =
        AlterPartitionReassignmentsRequest { topics: Vec::new(), timeout_ms: 30_000, ..Default::default() };
    side.call("nothing", 0, &nothing).await?;
    let select = |name: &str, indexes: &[i32]| {
        let partition_indexes = indexes.to_vec();
        Some(vec![ListPartitionReassignmentsTopics { name: name.into(), partition_indexes }])
    };
    for (case, topics) in [
        ("all", None),
        ("none", Some(vec![])),
        ("of a topic", select("moved", &[0, 1])),
        ("of an unknown partition", select("moved", &[9])),
        ("of an unknown topic", select("absent", &[0])),
        ("of a bad name", select("a/b", &[0])),
    ] {
        side.call(case, 0, &ListPartitionReassignmentsRequest { topics, timeout_ms: 30_000 }).await?;
    }
    Ok(())
}

/// These topics' names sort after those of all other scenarios, so that a page of all topics can start with them.
pub(crate) async fn pages_of_partitions(side: &mut Side) -> Result<()> {
    side.create_topic("zz-one", 3, &[]).await?;
    side.create_topic("zz-two", 2, &[]).await?;
    let both = &["zz-two", "zz-one"][..];
    for (case, names, limit, cursor) in [
        ("two topics", both, 2000, None),
        ("a topic twice", &["zz-one", "zz-one"], 2000, None),
        ("an unknown topic", &["absent"], 2000, None),
        ("a bad name", &["a/b"], 2000, None),
        ("an empty name", &[""], 2000, None),
        ("good and bad ones", &["zz-one", "absent", "a/b"], 2000, None),
        ("the first page", both, 2, None),
        ("the second page", both, 2, Some(("zz-one", 2))),
        ("the last page", both, 2, Some(("zz-two", 1))),
        ("a page of a whole topic", both, 3, None),
        ("behind the last partition", both, 2, Some(("zz-two", 2))),
        ("behind the last topic", both, 2, Some(("zz-z", 0))),
        ("from a topic that is not asked for", &["zz-two"], 2, Some(("zz-one", 1))),
        ("from a topic that is gone", &["zz-one", "zz-p", "zz-two"], 2, Some(("zz-p", 0))),
        ("from below 0", both, 2, Some(("zz-one", -1))),
        ("all from one on", &[], 2000, Some(("zz-one", 0))),
        ("all from an unknown one on", &[], 4, Some(("zz-a", 0))),
        ("a page of none", both, 0, None),
        ("a page of fewer than none", both, -1, None),
    ] {
        let cursor =
            cursor.map(|(topic, partition_index)| Cursor { topic_name: topic.into(), partition_index });
        let topics = names.iter().map(|name| TopicRequest { name: (*name).into() }).collect();
        let request = DescribeTopicPartitionsRequest { topics, response_partition_limit: limit, cursor };
        side.call(case, 0, &request).await?;
    }
    Ok(())
}

/// Masks replication progress, which changes constantly. Only whether a value is known is compared.
fn mask_progress(response: &mut DescribeQuorumResponse) {
    for quorum in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        quorum.leader_epoch = quorum.leader_epoch.min(1);
        quorum.high_watermark = quorum.high_watermark.min(1);
        for replica in quorum.current_voters.iter_mut().chain(&mut quorum.observers) {
            replica.log_end_offset = replica.log_end_offset.min(1);
        }
    }
}

pub(crate) async fn the_quorum(side: &mut Side) -> Result<()> {
    for version in ApiKey::DescribeQuorum.served() {
        for (case, topic, partitions) in [
            ("of the metadata", "__cluster_metadata", &[0][..]),
            ("of an unknown partition", "__cluster_metadata", &[1]),
            ("of another topic", "absent", &[0]),
            ("of no partition", "__cluster_metadata", &[]),
        ] {
            let entry = |index: &i32| PartitionData { partition_index: *index };
            let partitions = partitions.iter().map(entry).collect();
            let topics = vec![TopicData { topic_name: topic.into(), partitions }];
            side.call_with(case, version, &DescribeQuorumRequest { topics }, mask_progress).await?;
        }
        side.call("of nothing", version, &DescribeQuorumRequest { topics: Vec::new() }).await?;
    }
    Ok(())
}
