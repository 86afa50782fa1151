//go:build sarama_1_27

package main

import (
	"context"
	"errors"

	"cairn/interop/adapter"

	"github.com/IBM/sarama"
)

const (
	clientName = "sarama 1.27"
	// This version's CreateTopics request cannot leave the replication factor to the broker.
	replicationFactor = 1
	noTransactions    = "it has no transactional producer"
)

// The oldest setting that has zstd. From 2.3, the consumer may fetch from a follower, so it would stay with a former leader
// and never meet the new one.
var kafkaVersion = sarama.V2_1_0_0

// The capabilities that this version lacks besides KIP-848.
var lacks = map[string]string{
	"commit a transaction":            noTransactions,
	"abort a transaction":             noTransactions,
	"commit offsets in a transaction": noTransactions,
	"fence a producer":                noTransactions,
}

func (client) Admin(context.Context, adapter.Arguments) error {
	return errors.New("the admin command needs the current version of sarama")
}
