package main

import (
	"context"
	"errors"

	"cairn/interop/adapter"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The steps of the transact command.
type transactionSteps struct {
	session *kgo.GroupTransactSession
	topic   string
}

func (franz) Transact(_ context.Context, arguments adapter.Arguments) (adapter.TransactionSteps, error) {
	session, err := kgo.NewGroupTransactSession(withConnection(
		arguments,
		kgo.TransactionalID(arguments.TransactionalID),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(arguments.Group),
		kgo.ConsumeTopics(arguments.Input),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	)...)
	return transactionSteps{session, arguments.Topic}, err
}

func (s transactionSteps) Init(ctx context.Context) error {
	_, _, err := s.session.Client().ProducerID(ctx)
	return err
}

func (s transactionSteps) Begin() error { return s.session.Begin() }

func (s transactionSteps) Send(ctx context.Context, partition int32, value []byte) error {
	return s.session.ProduceSync(ctx, &kgo.Record{Topic: s.topic, Partition: partition, Value: value}).FirstErr()
}

// Offsets only polls: the session sends the offsets of the polled records when it commits.
func (s transactionSteps) Offsets(ctx context.Context) error {
	return s.session.PollRecords(ctx, 1).Err()
}

func (s transactionSteps) Commit(ctx context.Context) error {
	committed, err := s.session.End(ctx, kgo.TryCommit)
	if err == nil && !committed {
		return errors.New("the session aborted the transaction")
	}
	return err
}

func (s transactionSteps) Abort(ctx context.Context) error {
	_, err := s.session.End(ctx, kgo.TryAbort)
	return err
}
