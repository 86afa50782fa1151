package main

import (
	"context"

	"cairn/interop/adapter"

	"github.com/twmb/franz-go/pkg/kadm"
)

func (franz) Admin(ctx context.Context, arguments adapter.Arguments) error {
	return withAdmin(arguments, func(admin *kadm.Client) error {
		cluster, err := admin.Metadata(ctx)
		if err != nil {
			return err
		}
		directories, err := admin.DescribeBrokerLogDirs(ctx, cluster.Controller, nil)
		if err != nil {
			return err
		}
		adapter.CallAll(ctx, admin, func(call adapter.Call) {
			topicCalls(call, arguments.Topic)
			clusterCalls(call, arguments.Topic, cluster.Controller, directories.Sorted()[0].Dir)
			groupCalls(call, arguments.Group, cluster.Topics[arguments.Topic])
			shareGroupCalls(call, arguments.Topic)
			securityCalls(call)
			call("FindTxnCoordinators", arguments.TransactionalID)
			call("DescribeTransactions", arguments.TransactionalID)
			call("ListTransactions", nil, nil)
			call("ListTransactionsByTxPattern", nil, nil, `\Q`+arguments.TransactionalID+`\E`)
		})
		return nil
	})
}

func topicCalls(call adapter.Call, topic string) {
	call("ValidateCreateTopics", int32(1), int16(1), nil, "made")
	call("CreateTopic", int32(1), int16(1), nil, "made")
	call("CreateTopics", int32(1), int16(1), nil, "other")
	call("ValidateCreatePartitions", 1, "made")
	call("CreatePartitions", 1, "made")
	call("ValidateUpdatePartitions", 3, "made")
	call("UpdatePartitions", 3, "made")
	for _, method := range []string{"AlterTopicConfigsState", "AlterTopicConfigs"} {
		configs := []kadm.AlterConfig{{Name: "retention.ms", Value: new("7654321")}}
		call("Validate"+method, configs, "made")
		call(method, configs, "made")
	}
	call("DescribeTopicConfigs", "made")
	call("ListConfigResources", kadm.ConfigResourceTopic)
	call("ListTopics")
	call("ListTopicsWithInternal")
	call("DeleteTopic", "made")
	call("DeleteTopics", "other")
	call("DeleteRecords", kadm.Offsets{topic: {0: {Topic: topic, At: 11}}})
	for _, kind := range []string{"Start", "End", "Committed", "MaxTimestamp", "LocalLogStart", "LatestRemote"} {
		call("List"+kind+"Offsets", topic)
	}
	call("ListOffsetsAfterMilli", int64(1), topic)
	call("OffsetForLeaderEpoch", kadm.OffsetForLeaderEpochRequest{topic: {0: 0}})
}

func clusterCalls(call adapter.Call, topic string, broker int32, directory string) {
	partitions := kadm.TopicsSet{topic: {0: {}}}
	call("ApiVersions")
	call("Metadata")
	call("BrokerMetadata")
	call("ListBrokers")
	for _, method := range []string{"AlterBrokerConfigsState", "AlterBrokerConfigs"} {
		configs := []kadm.AlterConfig{{Name: "log.retention.ms", Value: new("7654321")}}
		call("Validate"+method, configs)
		call(method, configs)
	}
	call("DescribeBrokerConfigs", broker)
	call("DescribeAllLogDirs", nil)
	call("DescribeBrokerLogDirs", broker, partitions)
	call("AlterAllReplicaLogDirs", kadm.AlterReplicaLogDirsReq{directory: partitions})
	call("AlterBrokerReplicaLogDirs", broker, kadm.AlterReplicaLogDirsReq{directory: partitions})
	call("AlterPartitionAssignments", kadm.AlterPartitionAssignmentsReq{topic: {0: {broker}}})
	call("ListPartitionReassignments", partitions)
	call("ElectLeaders", kadm.ElectPreferredReplica, partitions)
	call("DescribeProducers", partitions)
	call("UpdateFeatures", false, kadm.FeatureUpdate{Feature: "group.version", MaxVersionLevel: 1, UpgradeType: 1})
}

func groupCalls(call adapter.Call, group string, topic kadm.TopicDetail) {
	offsets := map[int32]kadm.Offset{0: {Topic: topic.Topic, TopicID: topic.ID, At: 55, LeaderEpoch: -1}}
	call("FindGroupCoordinators", group)
	call("CommitOffsets", group, kadm.Offsets{topic.Topic: offsets})
	call("CommitAllOffsets", "second", kadm.Offsets{topic.Topic: offsets})
	call("CommitOffsetsByID", group, kadm.OffsetsByID{topic.ID: offsets})
	call("CommitAllOffsetsByID", "third", kadm.OffsetsByID{topic.ID: offsets})
	call("FetchOffsets", group)
	call("FetchOffsetsByID", "third")
	call("FetchOffsetsForTopics", group, topic.Topic)
	call("FetchManyOffsets", group, "second")
	call("Lag", group)
	call("ListGroups")
	call("ListGroupsByType", []string{"classic"})
	call("DescribeGroups", group)
	call("DescribeConsumerGroups", group)
	call("LeaveGroup", kadm.LeaveGroup(group).InstanceIDs("absent"))
	call("DeleteOffsets", group, kadm.TopicsSet{topic.Topic: {0: {}}})
	call("DeleteGroup", "second")
	call("DeleteGroups", "third")
}

func shareGroupCalls(call adapter.Call, topic string) {
	call("AlterShareGroupOffsets", "workers", kadm.Offsets{topic: {0: {Topic: topic, At: 33}}})
	call("DescribeShareGroupOffsets", "workers")
	call("DescribeShareGroups", "workers")
	call("DeleteShareGroupOffsets", "workers", topic)
}

func securityCalls(call adapter.Call) {
	call("AlterUserSCRAMs", nil, []kadm.UpsertSCRAM{{User: "shop", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}})
	call("DescribeUserSCRAMs")
	acls := kadm.NewACLs().Allow("User:shop").AllowHosts("*").Topics("orders").Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral)
	call("CreateACLs", acls)
	call("DescribeACLs", acls)
	call("DeleteACLs", acls)
	quotas := []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("shop")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "controller_mutation_rate", Value: 2.5}},
	}}
	call("ValidateAlterClientQuotas", quotas)
	call("AlterClientQuotas", quotas)
	call("DescribeClientQuotas", false, nil)
	call("AlterUserSCRAMs", []kadm.DeleteSCRAM{{User: "shop", Mechanism: kadm.ScramSha256}}, nil)
}
