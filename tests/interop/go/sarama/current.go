//go:build !sarama_1_27

package main

import "github.com/IBM/sarama"

const (
	clientName = "sarama"
	// The broker chooses the replication factor.
	replicationFactor = -1
)

var kafkaVersion = sarama.MaxVersion

// The capabilities that this version lacks besides KIP-848.
var lacks = map[string]string{}
