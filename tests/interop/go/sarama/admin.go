//go:build !sarama_1_27

package main

import (
	"context"

	"cairn/interop/adapter"

	"github.com/IBM/sarama"
)

func (client) Admin(ctx context.Context, arguments adapter.Arguments) error {
	return withAdmin(arguments, func(admin sarama.ClusterAdmin) error {
		controller, err := admin.Controller()
		if err != nil {
			return err
		}
		adapter.CallAll(ctx, admin, func(call adapter.Call) {
			topicCalls(call, arguments.Topic)
			clusterCalls(call, arguments.Topic, controller.ID())
			groupCalls(call, arguments.Group, arguments.Topic)
			securityCalls(call)
			call("DescribeTransactions", []string{arguments.TransactionalID})
			call("ListTransactions", nil, nil, int64(-1))
		})
		return nil
	})
}

func topicCalls(call adapter.Call, topic string) {
	call("CreateTopic", "made", &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false)
	call("CreatePartitions", "made", int32(3), nil, false)
	call("AlterConfig", sarama.TopicResource, "made", map[string]*string{"retention.ms": new("-1")}, false)
	call("IncrementalAlterConfig", sarama.TopicResource, "made", map[string]sarama.IncrementalAlterConfigsEntry{"retention.ms": {Value: new("7654321")}}, false)
	resource := sarama.ConfigResource{Type: sarama.TopicResource, Name: "made"}
	call("DescribeConfig", resource)
	call("DescribeConfigs", []*sarama.ConfigResource{&resource}, nil)
	call("DescribeTopics", []string{"made"})
	call("ListTopics")
	call("DeleteTopic", "made")
	call("DeleteRecords", topic, map[int32]int64{0: 11})
	call("ListOffsets", map[string]map[int32]int64{topic: {0: sarama.OffsetOldest}}, nil)
}

func clusterCalls(call adapter.Call, topic string, broker int32) {
	partitions := map[string][]int32{topic: {0}}
	call("Controller")
	call("DescribeCluster")
	call("DescribeLogDirs", []int32{broker})
	call("AlterPartitionReassignments", topic, [][]int32{{broker}})
	call("ListPartitionReassignments", topic, []int32{0})
	call("ElectLeaders", sarama.PreferredElection, partitions)
	call("DescribeProducers", partitions)
	call("UpdateFeatures", []sarama.FeatureUpdate{{Feature: "group.version", MaxVersionLevel: 1}})
}

func groupCalls(call adapter.Call, group, topic string) {
	call("Coordinator", group)
	for _, name := range []string{group, "second"} {
		call("AlterConsumerGroupOffsets", name, map[string]map[int32]sarama.OffsetAndMetadata{topic: {0: {Offset: 55, LeaderEpoch: -1}}}, nil)
	}
	call("ListConsumerGroupOffsets", group, nil)
	call("ListConsumerGroupOffsetsBatch", map[string]map[string][]int32{group: {topic: {0}}})
	call("ListConsumerGroups")
	call("DescribeConsumerGroups", []string{group})
	call("RemoveMemberFromConsumerGroup", group, []string{"absent"})
	call("DeleteConsumerGroupOffset", group, topic, int32(0))
	call("DeleteConsumerGroup", "second")
}

func securityCalls(call adapter.Call) {
	mechanism := sarama.SCRAM_MECHANISM_SHA_256
	users := []sarama.AlterUserScramCredentialsUpsert{{Name: "shop", Mechanism: mechanism, Iterations: 4096, Salt: []byte("salt"), Password: []byte("secret")}}
	call("UpsertUserScramCredentials", users)
	call("AlterUserScramCredentials", users, nil)
	call("DescribeUserScramCredentials", nil)
	resource := sarama.Resource{ResourceType: sarama.AclResourceTopic, ResourceName: "orders", ResourcePatternType: sarama.AclPatternLiteral}
	acl := sarama.Acl{Principal: "User:shop", Host: "*", Operation: sarama.AclOperationRead, PermissionType: sarama.AclPermissionAllow}
	call("CreateACL", resource, acl)
	call("CreateACLs", []*sarama.ResourceAcls{{Resource: resource, Acls: []*sarama.Acl{&acl}}})
	filter := sarama.AclFilter{
		ResourceType: sarama.AclResourceAny, ResourcePatternTypeFilter: sarama.AclPatternAny,
		Operation: sarama.AclOperationAny, PermissionType: sarama.AclPermissionAny,
	}
	call("ListAcls", filter)
	call("DeleteACL", filter, false)
	entity := []sarama.QuotaEntityComponent{{EntityType: sarama.QuotaEntityUser, Name: "shop"}}
	call("AlterClientQuotas", entity, sarama.ClientQuotasOp{Key: "controller_mutation_rate", Value: 2.5}, false)
	call("DescribeClientQuotas", nil, false)
	call("DeleteUserScramCredentials", []sarama.AlterUserScramCredentialsDelete{{Name: "shop", Mechanism: mechanism}})
}
