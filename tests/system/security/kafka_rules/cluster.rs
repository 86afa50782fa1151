//! The rules of the APIs that act on the cluster.

use super::*;

pub(super) fn rules(name: &str) -> Vec<Rule> {
    let cluster = &Pattern::cluster();
    let latest = |request: RequestBody, operation| latest(request, [(operation, cluster)]);
    let filter = m!(acls::DescribeAclsRequest {
        resource_type: 1_i8,
        operation: 1_i8,
        permission_type: 1_i8,
        principal: "User:x".to_owned()
    });
    let deletion = m!(scram_credentials::ScramCredentialDeletion { name: "x", mechanism: 1_i8 });
    let replica = m!(alter_replica_log_dirs::LogDirTopic { name: name, partitions: [0] });
    let directory = m!(alter_replica_log_dirs::LogDir { topics: [replica] });
    vec![
        latest(m!(alter_replica_log_dirs::AlterReplicaLogDirsRequest { dirs: [directory] }).into(), Alter),
        latest(m!(list_config_resources::ListConfigResourcesRequest {}).into(), DescribeConfigs),
        latest(m!(update_features::UpdateFeaturesRequest {}).into(), Alter),
        latest(m!(describe_log_dirs::DescribeLogDirsRequest {}).into(), Describe),
        latest(m!(alter_partition_reassignments::AlterPartitionReassignmentsRequest {}).into(), Alter),
        rule(0, m!(api_versions::ApiVersionsRequest {}), []),
        rule(1, m!(describe_cluster::DescribeClusterRequest {}), []),
        rule(4, m!(describe_log_dirs::DescribeLogDirsRequest {}), [(Describe, cluster)]),
        rule(1, m!(describe_quorum::DescribeQuorumRequest {}), [(Describe, cluster)]),
        rule(
            0,
            m!(list_partition_reassignments::ListPartitionReassignmentsRequest {}),
            [(Describe, cluster)],
        ),
        rule(0, m!(alter_partition_reassignments::AlterPartitionReassignmentsRequest {}), [(Alter, cluster)]),
        rule(2, m!(elect_leaders::ElectLeadersRequest {}), [(Alter, cluster)]),
        latest(filter.clone().into(), Describe),
        latest(m!(acls::CreateAclsRequest { creations: [Default::default()] }).into(), Alter),
        latest(m!(acls::DeleteAclsRequest { filters: [filter] }).into(), Alter),
        latest(m!(client_quotas::DescribeClientQuotasRequest {}).into(), DescribeConfigs),
        latest(
            m!(client_quotas::AlterClientQuotasRequest { entries: [Default::default()] }).into(),
            AlterConfigs,
        ),
        latest(m!(scram_credentials::DescribeUserScramCredentialsRequest {}).into(), Describe),
        latest(
            m!(scram_credentials::AlterUserScramCredentialsRequest { deletions: [deletion] }).into(),
            Alter,
        ),
    ]
}

#[tokio::test]
async fn config_resources_include_only_topics_that_the_user_may_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;
    let mut connection = secured.user_kafka().await?;
    let needs: Needs = [(DescribeConfigs, Pattern::cluster()), (Describe, Pattern::topic(TOPIC))].into();
    let is_hidden = async || {
        let response =
            connection.call_any(1, m!(list_config_resources::ListConfigResourcesRequest {})).await?;
        Ok(!format!("{response:?}").contains(TOPIC))
    };
    secured.check_rule("ListConfigResources", &needs, is_hidden).await
}
