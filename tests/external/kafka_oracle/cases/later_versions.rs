//! The fields that later versions add, and the APIs for features, config resources and the directories of replicas.

use crate::kafka_oracle::side::Side;
use anyhow::Result;
use cairn_proto::kafka::{
    ApiKey, ResponseBody,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    },
    alter_replica_log_dirs::{AlterReplicaLogDirsRequest, LogDir, LogDirTopic},
    api_versions::ApiVersionsRequest,
    delete_groups::DeleteGroupsRequest,
    describe_cluster::DescribeClusterRequest,
    describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest},
    list_config_resources::ListConfigResourcesRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    update_features::{FeatureUpdate, UpdateFeaturesRequest},
};
use cairn_tests::kafka::{common_versions, metadata_request};

pub(crate) async fn added_fields(side: &mut Side) -> Result<()> {
    let topic = "added-fields";
    side.create_topic(topic, 1, &[]).await?;
    for name in [topic, "absent"] {
        side.call_any(name, 13, metadata_request(name, false)).await?;
    }
    for version in 10..=*ApiKey::ListOffsets.served().end() {
        for timestamp in [-1, -5, -6, -7] {
            let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
            let request =
                ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 1000, ..Default::default() };
            side.call_any(&format!("timestamp {timestamp}"), version, request).await?;
        }
    }
    let topics = Some(vec![DescribableLogDirTopic { topic: topic.into(), partitions: vec![0] }]);
    side.call_any("one partition", 5, DescribeLogDirsRequest { topics }).await?;
    side.call_any("an unknown group", 3, DeleteGroupsRequest { groups_names: vec!["never-used".into()] })
        .await?;
    side.call_any(
        "with fenced brokers",
        2,
        DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() },
    )
    .await?;
    for (case, replicas) in [("the same factor", vec![1]), ("another factor", vec![1, 2])] {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas) }];
        let topics = vec![ReassignableTopic { name: topic.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest {
            allow_replication_factor_change: false,
            topics,
            ..Default::default()
        };
        side.call_any(case, 1, request).await?;
    }
    Ok(())
}

pub(crate) async fn expected_broker(side: &mut Side) -> Result<()> {
    let own = side.kafka.call(0, &DescribeClusterRequest::default()).await?.cluster_id;
    for (case, cluster) in [("no", None), ("this", Some(own)), ("another", Some("other".into()))] {
        for node_id in [-1, 1, 2] {
            let request = ApiVersionsRequest {
                client_software_name: "raw".into(),
                client_software_version: "1.0".into(),
                cluster_id: cluster.clone(),
                node_id,
            };
            let only_the_error = |response: &mut ResponseBody| {
                if let ResponseBody::ApiVersions(body) = response {
                    body.error_code = std::mem::take(body).error_code;
                }
            };
            side.call_any_with(&format!("{case} cluster, broker {node_id}"), 5, request, only_the_error)
                .await?;
        }
    }
    Ok(())
}

pub(crate) async fn config_resources(side: &mut Side) -> Result<()> {
    side.create_topic("resource", 1, &[]).await?;
    let without_other_scenarios = |response: &mut ResponseBody| {
        if let ResponseBody::ListConfigResources(body) = response {
            body.config_resources
                .retain(|listed| listed.resource_type != 2 || listed.resource_name == "resource");
            body.config_resources.sort_by_key(|listed| listed.resource_type);
        }
    };
    side.call_any("client metrics", 0, ListConfigResourcesRequest::default()).await?;
    for resource_types in [vec![], vec![2], vec![4, 4], vec![8], vec![16], vec![2, 3]] {
        let case = format!("types {resource_types:?}");
        side.call_any_with(&case, 1, ListConfigResourcesRequest { resource_types }, without_other_scenarios)
            .await?;
    }
    Ok(())
}

pub(crate) async fn updating_features(side: &mut Side) -> Result<()> {
    let request = |name: &str, max_version_level, upgrade_type| {
        let update =
            FeatureUpdate { feature: name.into(), max_version_level, upgrade_type, ..Default::default() };
        UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() }
    };
    for version in ApiKey::UpdateFeatures.served() {
        side.call_any("no features", version, UpdateFeaturesRequest::default()).await?;
        for name in ["transaction.version", "group.version", "unknown"] {
            for level in -1..=3 {
                side.call_any(&format!("{name} {level}"), version, request(name, level, 1)).await?;
            }
        }
    }
    side.call_any("an unknown upgrade type", 2, request("group.version", 1, 9)).await?;
    let mut downgrade = request("transaction.version", 1, 2);
    downgrade.validate_only = true;
    side.call_any("a downgrade", 2, downgrade).await.map(drop)
}

pub(crate) async fn replica_directories(side: &mut Side) -> Result<()> {
    side.create_topic("placed", 1, &[]).await?;
    let own = side.kafka.call(4, &DescribeLogDirsRequest::default()).await?.results.remove(0).log_dir;
    for version in common_versions(ApiKey::AlterReplicaLogDirs) {
        side.call_any("no directories", version, AlterReplicaLogDirsRequest::default()).await?;
        for (case, path, name, index) in [
            ("its directory", own.as_str(), "placed", 0),
            ("an unknown directory", "/absent", "placed", 0),
            ("a relative path", "data", "placed", 0),
            ("an unknown partition", &own, "placed", 7),
            ("an unknown topic", &own, "absent", 0),
        ] {
            let topics = vec![LogDirTopic { name: name.into(), partitions: vec![index] }];
            let dirs = vec![LogDir { path: path.into(), topics }];
            side.call_any(case, version, AlterReplicaLogDirsRequest { dirs }).await?;
        }
    }
    Ok(())
}
