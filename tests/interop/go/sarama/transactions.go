//go:build !sarama_1_27

package main

import (
	"context"
	"fmt"

	"cairn/interop/adapter"

	"github.com/IBM/sarama"
)

// A consumed message and the group membership under which it was consumed.
type consumed struct {
	message *sarama.ConsumerMessage
	group   *sarama.ConsumerGroupMetadata
}

// The steps of the transact command. It also handles the group's sessions.
type transactionSteps struct {
	arguments adapter.Arguments
	producer  sarama.SyncProducer
	consumed  chan consumed
	// Receives the error that ended the group session.
	sessionEnd chan error
}

func (client) Transact(ctx context.Context, arguments adapter.Arguments) (adapter.TransactionSteps, error) {
	config := configuration(arguments)
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	group, err := sarama.NewConsumerGroup([]string{arguments.Bootstrap}, arguments.Group, config)
	if err != nil {
		return nil, err
	}
	steps := &transactionSteps{arguments: arguments, consumed: make(chan consumed), sessionEnd: make(chan error, 1)}
	go func() { steps.sessionEnd <- group.Consume(ctx, []string{arguments.Input}, steps) }()
	return steps, nil
}

func (*transactionSteps) Setup(sarama.ConsumerGroupSession) error { return nil }

func (*transactionSteps) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (s *transactionSteps) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	group := &sarama.ConsumerGroupMetadata{GroupID: s.arguments.Group, GenerationID: session.GenerationID(), MemberID: session.MemberID()}
	for message := range claim.Messages() {
		s.consumed <- consumed{message, group}
	}
	return nil
}

func (s *transactionSteps) Init(context.Context) (err error) {
	config := configuration(s.arguments)
	config.Producer.Transaction.ID = s.arguments.TransactionalID
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Net.MaxOpenRequests = 1
	s.producer, err = sarama.NewSyncProducer([]string{s.arguments.Bootstrap}, config)
	return err
}

func (s *transactionSteps) Begin() error { return s.producer.BeginTxn() }

func (s *transactionSteps) Send(_ context.Context, partition int32, value []byte) error {
	_, _, err := s.producer.SendMessage(&sarama.ProducerMessage{Topic: s.arguments.Topic, Partition: partition, Value: encoder(value)})
	return err
}

func (s *transactionSteps) Offsets(context.Context) error {
	select {
	case next := <-s.consumed:
		return s.producer.AddMessageToTxnWithGroupMetadata(next.message, next.group, nil)
	case err := <-s.sessionEnd:
		return fmt.Errorf("the group session ended: %v", err)
	}
}

func (s *transactionSteps) Commit(context.Context) error { return s.producer.CommitTxn() }

func (s *transactionSteps) Abort(context.Context) error { return s.producer.AbortTxn() }
