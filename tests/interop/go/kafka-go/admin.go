package main

import (
	"context"

	"cairn/interop/adapter"

	"github.com/segmentio/kafka-go"
)

func (client) Admin(ctx context.Context, arguments adapter.Arguments) error {
	admin := connect(arguments)
	cluster, err := admin.Metadata(ctx, &kafka.MetadataRequest{})
	if err != nil {
		return err
	}
	adapter.CallAll(ctx, admin, func(call adapter.Call) {
		topicCalls(call, arguments.Topic)
		clusterCalls(call, arguments.Topic, cluster.Controller.ID)
		groupCalls(call, arguments.Group, arguments.Topic)
		securityCalls(call)
	})
	return nil
}

func topicCalls(call adapter.Call, topic string) {
	kind := kafka.ResourceTypeTopic
	call("CreateTopics", &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{Topic: "made", NumPartitions: 1, ReplicationFactor: 1}}})
	call("CreatePartitions", &kafka.CreatePartitionsRequest{Topics: []kafka.TopicPartitionsConfig{{Name: "made", Count: 3}}})
	call("AlterConfigs", &kafka.AlterConfigsRequest{Resources: []kafka.AlterConfigRequestResource{
		{ResourceType: kind, ResourceName: "made", Configs: []kafka.AlterConfigRequestConfig{{Name: "retention.ms", Value: "-1"}}},
	}})
	call("IncrementalAlterConfigs", &kafka.IncrementalAlterConfigsRequest{Resources: []kafka.IncrementalAlterConfigsRequestResource{
		{ResourceType: kind, ResourceName: "made", Configs: []kafka.IncrementalAlterConfigsRequestConfig{{Name: "retention.ms", Value: "7654321"}}},
	}})
	call("DescribeConfigs", &kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{{ResourceType: kind, ResourceName: "made"}}})
	call("DeleteTopics", &kafka.DeleteTopicsRequest{Topics: []string{"made"}})
	call("ListOffsets", &kafka.ListOffsetsRequest{Topics: map[string][]kafka.OffsetRequest{topic: {kafka.LastOffsetOf(0)}}})
}

func clusterCalls(call adapter.Call, topic string, broker int) {
	call("ApiVersions", &kafka.ApiVersionsRequest{})
	call("Metadata", &kafka.MetadataRequest{})
	assignments := []kafka.AlterPartitionReassignmentsRequestAssignment{{BrokerIDs: []int{broker}}}
	call("AlterPartitionReassignments", &kafka.AlterPartitionReassignmentsRequest{Topic: topic, Assignments: assignments, Timeout: timeout})
	call("ListPartitionReassignments", &kafka.ListPartitionReassignmentsRequest{Timeout: timeout})
	call("ElectLeaders", &kafka.ElectLeadersRequest{Topic: topic, Partitions: []int{0}, Timeout: timeout})
}

func groupCalls(call adapter.Call, group, topic string) {
	partitions := map[string][]int{topic: {0}}
	call("FindCoordinator", &kafka.FindCoordinatorRequest{Key: group})
	for _, name := range []string{group, "second"} {
		call("OffsetCommit", &kafka.OffsetCommitRequest{GroupID: name, GenerationID: -1, Topics: map[string][]kafka.OffsetCommit{topic: {{Offset: 55}}}})
	}
	call("OffsetFetch", &kafka.OffsetFetchRequest{GroupID: group, Topics: partitions})
	call("ConsumerOffsets", kafka.TopicAndGroup{Topic: topic, GroupId: group})
	call("ListGroups", &kafka.ListGroupsRequest{})
	call("DescribeGroups", &kafka.DescribeGroupsRequest{GroupIDs: []string{group}})
	call("LeaveGroup", &kafka.LeaveGroupRequest{GroupID: group, Members: []kafka.LeaveGroupRequestMember{{GroupInstanceID: "absent"}}})
	call("OffsetDelete", &kafka.OffsetDeleteRequest{GroupID: group, Topics: partitions})
	call("DeleteGroups", &kafka.DeleteGroupsRequest{GroupIDs: []string{"second"}})
}

func securityCalls(call adapter.Call) {
	mechanism := kafka.ScramMechanismSha256
	call("AlterUserScramCredentials", &kafka.AlterUserScramCredentialsRequest{Upsertions: []kafka.UserScramCredentialsUpsertion{
		{Name: "shop", Mechanism: mechanism, Iterations: 4096, Salt: []byte("salt"), SaltedPassword: make([]byte, 32)},
	}})
	call("DescribeUserScramCredentials", &kafka.DescribeUserScramCredentialsRequest{})
	call("CreateACLs", &kafka.CreateACLsRequest{ACLs: []kafka.ACLEntry{{
		ResourceType: kafka.ResourceTypeTopic, ResourceName: "orders", ResourcePatternType: kafka.PatternTypeLiteral,
		Principal: "User:shop", Host: "*", Operation: kafka.ACLOperationTypeRead, PermissionType: kafka.ACLPermissionTypeAllow,
	}}})
	filter := kafka.ACLFilter{
		ResourceTypeFilter: kafka.ResourceTypeAny, ResourcePatternTypeFilter: kafka.PatternTypeAny,
		Operation: kafka.ACLOperationTypeAny, PermissionType: kafka.ACLPermissionTypeAny,
	}
	call("DescribeACLs", &kafka.DescribeACLsRequest{Filter: filter})
	call("DeleteACLs", &kafka.DeleteACLsRequest{Filters: []kafka.DeleteACLsFilter{kafka.DeleteACLsFilter(filter)}})
	call("AlterClientQuotas", &kafka.AlterClientQuotasRequest{Entries: []kafka.AlterClientQuotaEntry{{
		Entities: []kafka.AlterClientQuotaEntity{{EntityType: "user", EntityName: "shop"}},
		Ops:      []kafka.AlterClientQuotaOps{{Key: "controller_mutation_rate", Value: 2.5}},
	}}})
	call("DescribeClientQuotas", &kafka.DescribeClientQuotasRequest{})
	call("AlterUserScramCredentials", &kafka.AlterUserScramCredentialsRequest{Deletions: []kafka.UserScramCredentialsDeletion{{Name: "shop", Mechanism: mechanism}}})
}
