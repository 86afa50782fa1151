// Queues is the client of benches/peers/queues.py.
//
//	queues [flags] reset           makes the share group start at the topic's first records
//	queues [flags] latency         prints the latency from a producer to a waiting reader, as a JSON object
//	queues [flags] idle            creates share groups, in each of which a member accepts one record and leaves
//	queues [flags] nats-publish    fills the JetStream subjects TOPIC.PARTITION
//	queues [flags] nats-pull       prints "started", pulls and acknowledges messages, and prints their number and the seconds
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	brokers    = flag.String("brokers", "127.0.0.1:9092", "comma-separated addresses")
	topic      = flag.String("topic", "jobs", "the topic")
	group      = flag.String("group", "", "the share group; without one, latency uses a plain consumer")
	partitions = flag.Int("partitions", 1, "partitions of the topic")
	members    = flag.Int("members", 1, "concurrent clients")
	count      = flag.Int("count", 1000, "records, or groups for idle")
	size       = flag.Int("size", 200, "bytes in a record")
	interval   = flag.Duration("interval", 20*time.Millisecond, "time between the records of latency")
)

var background = context.Background()

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*brokers, ",")...))...))
}

// reset sets a group's start offsets. It retries while the coordinators create their topics.
func reset(client *kgo.Client, name string, offsets kadm.Offsets) {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		responses, err := kadm.NewClient(client).AlterShareGroupOffsets(background, name, offsets)
		if err == nil {
			err = responses.Error()
		}
		if err == nil || time.Now().After(deadline) {
			check(err)
			return
		}
	}
}

func latency() {
	producer := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
	options := []kgo.Opt{kgo.ConsumeTopics(*topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}
	if *group != "" {
		reset(producer, *group, must(kadm.NewClient(producer).ListEndOffsets(background, *topic)).Offsets())
		options = []kgo.Opt{kgo.ConsumeTopics(*topic), kgo.ShareGroup(*group)}
	}
	reader, epoch := connect(options...), time.Now()
	defer reader.Close()
	go func() {
		for range time.Tick(*interval) {
			value := make([]byte, *size)
			binary.BigEndian.PutUint64(value, uint64(time.Since(epoch)))
			check(producer.ProduceSync(background, &kgo.Record{Value: value}).FirstErr())
		}
	}()
	// Only records sent after this time count, because the reader first has to catch up. Each poll accepts the previous one's records.
	var from time.Duration
	var latencies []time.Duration
	for len(latencies) < *count {
		fetches := reader.PollFetches(background)
		now := time.Since(epoch)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			if from == 0 {
				from = now + 300*time.Millisecond
			}
			if sent := time.Duration(binary.BigEndian.Uint64(record.Value)); sent > from {
				latencies = append(latencies, now-sent)
			}
		})
	}
	slices.Sort(latencies)
	percentile := func(share float64) float64 { return latencies[int(share*float64(len(latencies)-1))].Seconds() * 1000 }
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{"p50": percentile(0.5), "p90": percentile(0.9)}))
}

// work joins a group, accepts the topic's first record and leaves. The cluster must have one broker.
func work(client *kgo.Client, name string, topicID [16]byte) {
	reset(client, name, kadm.Offsets{*topic: {0: {Topic: *topic}}})
	member := "worker"
	heartbeat := func(epoch int32, topics []string) {
		request := kmsg.ShareGroupHeartbeatRequest{GroupID: name, MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: topics}
		check(kerr.ErrorForCode(must(request.RequestWith(background, client)).ErrorCode))
	}
	heartbeat(0, []string{*topic})
	broker := client.SeedBrokers()[0]
	fetch := kmsg.ShareFetchRequest{GroupID: &name, MemberID: &member, MaxWaitMillis: 30_000, MaxBytes: 1 << 20, MaxRecords: 1}
	fetch.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}}
	check(kerr.ErrorForCode(must(fetch.RequestWith(background, broker)).ErrorCode))
	accept := []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{AcknowledgeTypes: []int8{int8(kgo.AckAccept)}}}
	closing := kmsg.ShareAcknowledgeRequest{GroupID: &name, MemberID: &member, ShareSessionEpoch: -1}
	closing.Topics = []kmsg.ShareAcknowledgeRequestTopic{
		{TopicID: topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: accept}}},
	}
	closed := must(closing.RequestWith(background, broker))
	check(kerr.ErrorForCode(closed.ErrorCode))
	check(kerr.ErrorForCode(closed.Topics[0].Partitions[0].ErrorCode))
	heartbeat(-1, nil)
}

func idle() {
	topicID := must(kadm.NewClient(connect()).ListTopics(background, *topic))[*topic].ID
	var workers sync.WaitGroup
	for first := range *members {
		workers.Go(func() {
			client := connect()
			defer client.Close()
			for number := first; number < *count; number += *members {
				work(client, fmt.Sprintf("%s-%d", *group, number), topicID)
			}
		})
	}
	workers.Wait()
}

func main() {
	flag.Parse()
	switch flag.Arg(0) {
	case "reset":
		client := connect()
		reset(client, *group, must(kadm.NewClient(client).ListStartOffsets(background, *topic)).Offsets())
	case "latency":
		latency()
	case "idle":
		idle()
	case "nats-publish":
		publish()
	case "nats-pull":
		pull()
	default:
		log.Fatal("choose a command: reset, latency, idle, nats-publish or nats-pull")
	}
}
