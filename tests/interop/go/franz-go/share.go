package main

import (
	"context"
	"errors"
	"log"
	"time"

	"cairn/interop/adapter"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The final status of each action. A renewed record is accepted afterwards.
var statuses = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckAccept}

func (franz) Share(ctx context.Context, arguments adapter.Arguments, report func(adapter.Delivery)) error {
	client, err := connect(arguments,
		kgo.ShareGroup(arguments.Group),
		kgo.ConsumeTopics(arguments.Topic),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				log.Fatal(err)
			}
		}),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
		deliveries, err := acknowledge(client, fetches.Records())
		if err != nil {
			return err
		}
		for _, delivery := range deliveries {
			report(delivery)
		}
	}
	return nil
}

// Acknowledges the records as their values direct, and waits for the broker's responses.
func acknowledge(client *kgo.Client, records []*kgo.Record) ([]adapter.Delivery, error) {
	deliveries := make([]adapter.Delivery, len(records))
	for index, record := range records {
		deliveries[index] = adapter.NewDelivery(record.Partition, record.Offset, record.DeliveryCount(), record.Value)
		if deliveries[index].Action == "renew" {
			record.Ack(kgo.AckRenew)
		}
	}
	if err := client.FlushAcks(context.Background()); err != nil {
		return nil, err
	}
	for index, record := range records {
		record.Ack(statuses[deliveries[index].Action])
	}
	return deliveries, client.FlushAcks(context.Background())
}
