// The workload of tests/interop/rolling_restart.py: one producer, and group consumers of franz-go and sarama that record every error
// their library hands to the application.
//
// Usage: rolling-restart HOST:PORT,HOST:PORT,...
//
// Prints "running" once every group has read from every partition. When standard input ends, it stops producing, lets the groups
// finish, and prints one JSON object with a report per kind of consumer.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	topic      = "rolling"
	partitions = 6
	// Several groups per kind, so that every broker coordinates some.
	groupsPerKind = 4
	sendInterval  = 20 * time.Millisecond
	waitLimit     = 90 * time.Second
)

// Addresses, partition numbers and the like, which would keep equal errors apart.
var numbers = regexp.MustCompile(`[0-9][0-9.:]*`)

// report is what all groups of one kind observed.
type report struct {
	Errors map[string]int `json:"errors"`
	// How often a group was assigned its partitions again.
	Rejoins  int `json:"rejoins"`
	Repeated int `json:"repeated"`
	Missing  int `json:"missing"`
	// The longest time from sending a record to its first delivery.
	DelayMaxMs int64 `json:"delay_max_ms"`
}

// lock guards all reports and groups.
var lock sync.Mutex

type group struct {
	name   string
	report *report
	seen   map[uint64]bool
	joined bool
}

func (g *group) failed(err error) {
	lock.Lock()
	defer lock.Unlock()
	log.Printf("%s: %v", g.name, err)
	g.report.Errors[numbers.ReplaceAllString(err.Error(), "N")]++
}

func (g *group) assigned() {
	lock.Lock()
	defer lock.Unlock()
	if g.joined {
		g.report.Rejoins++
	}
	g.joined = true
}

func (g *group) received(value []byte) {
	lock.Lock()
	defer lock.Unlock()
	number, sent := binary.BigEndian.Uint64(value), int64(binary.BigEndian.Uint64(value[8:]))
	if g.seen[number] {
		g.report.Repeated++
		return
	}
	g.seen[number] = true
	g.report.DelayMaxMs = max(g.report.DelayMaxMs, time.Now().UnixMilli()-sent)
}

func (g *group) Setup(sarama.ConsumerGroupSession) error   { g.assigned(); return nil }
func (g *group) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (g *group) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		g.received(message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func consumeWithSarama(brokers []string, g *group, rack string) {
	config := sarama.NewConfig()
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.RackID = rack
	consumer, err := sarama.NewConsumerGroup(brokers, g.name, config)
	check(err)
	go func() {
		for err := range consumer.Errors() {
			g.failed(err)
		}
	}()
	for {
		if err := consumer.Consume(context.Background(), []string{topic}, g); err != nil {
			g.failed(err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func consumeWithFranz(brokers []string, g *group) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup(g.name),
		kgo.ConsumeTopics(topic),
		kgo.AutoCommitInterval(time.Second),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { g.assigned() }),
	)
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { g.failed(err) })
		fetches.EachRecord(func(record *kgo.Record) { g.received(record.Value) })
	}
}

func startGroups(brokers []string) (map[string]*report, []*group) {
	reports, groups := map[string]*report{}, []*group{}
	for _, kind := range []string{"franz-go", "sarama", "sarama-rack"} {
		reports[kind] = &report{Errors: map[string]int{}}
		for number := range groupsPerKind {
			g := &group{name: fmt.Sprintf("%s-%d", kind, number), report: reports[kind], seen: map[uint64]bool{}}
			groups = append(groups, g)
			switch kind {
			case "franz-go":
				go consumeWithFranz(brokers, g)
			case "sarama":
				go consumeWithSarama(brokers, g, "")
			default:
				go consumeWithSarama(brokers, g, fmt.Sprintf("rack-%d", number%3+1))
			}
		}
	}
	return reports, groups
}

// allRead waits until every group has read count records, and returns false if that takes too long.
func allRead(groups []*group, count uint64) bool {
	for deadline := time.Now().Add(waitLimit); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		done := true
		lock.Lock()
		for _, g := range groups {
			done = done && uint64(len(g.seen)) >= count
		}
		lock.Unlock()
		if done {
			return true
		}
	}
	return false
}

func send(producer *kgo.Client, number uint64) {
	value := binary.BigEndian.AppendUint64(nil, number)
	value = binary.BigEndian.AppendUint64(value, uint64(time.Now().UnixMilli()))
	record := &kgo.Record{Topic: topic, Partition: int32(number % partitions), Value: value}
	producer.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	brokers := strings.Split(os.Args[1], ",")
	producer, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(err)
	configs := map[string]*string{"min.insync.replicas": kadm.StringPtr("2")}
	_, err = kadm.NewClient(producer).CreateTopic(context.Background(), partitions, 3, configs, topic)
	check(err)
	var sent uint64
	for ; sent < partitions; sent++ {
		send(producer, sent)
	}
	check(producer.Flush(context.Background()))
	reports, groups := startGroups(brokers)
	if !allRead(groups, sent) {
		log.Fatal("the groups did not start reading")
	}
	lock.Lock()
	for _, r := range reports {
		*r = report{Errors: map[string]int{}}
	}
	lock.Unlock()
	fmt.Println("running")

	ctx, stop := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	for ; ctx.Err() == nil; sent++ {
		send(producer, sent)
		time.Sleep(sendInterval)
	}
	check(producer.Flush(context.Background()))
	allRead(groups, sent)
	lock.Lock()
	for _, g := range groups {
		g.report.Missing += int(sent) - len(g.seen)
	}
	check(json.NewEncoder(os.Stdout).Encode(reports))
}
