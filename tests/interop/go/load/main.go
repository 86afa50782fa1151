// Load sends small records from many franz-go clients and reports their rate and latency. benches/peers/compare runs it.
//
//	load [flags] create [SETTING=VALUE...]   creates the topic and waits until every partition accepts records
//	load [flags] delete
//	load [flags] produce                     prints "started" after the warm-up, and a JSON object at the end
//	load [flags] read                        reads the topic from its start; prints "started", and a JSON object at the end
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	brokers    = flag.String("brokers", "127.0.0.1:9092", "comma-separated addresses")
	topic      = flag.String("topic", "load", "the topic")
	partitions = flag.Int("partitions", 12, "partitions of the topic; each record goes to a random one")
	replicas   = flag.Int("replicas", 1, "replicas of a new topic")
	clients    = flag.Int("clients", 64, "clients, each with its own connections")
	size       = flag.Int("size", 200, "bytes in a record")
	rate       = flag.Int("rate", 0, "records per second of all clients; 0: each client sends a record when its last one is acknowledged")
	warmUp     = flag.Duration("warm-up", time.Second, "time before the measurement")
	duration   = flag.Duration("duration", 5*time.Second, "time of the measurement; SIGTERM ends it early")
	endToEnd   = flag.Bool("end-to-end", false, "time each record until a consumer at the tail has it, not until it is acknowledged")
	keyed      = flag.Bool("keyed", false, "give each record a random key, which selects its partition")
	linger     = flag.Duration("linger", 0, "time that a producer waits for more records of a batch")
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(more ...kgo.Opt) *kgo.Client {
	partitioner := kgo.ManualPartitioner()
	if *keyed {
		partitioner = kgo.StickyKeyPartitioner(nil)
	}
	client, err := kgo.NewClient(append(more,
		kgo.SeedBrokers(strings.Split(*brokers, ",")...),
		kgo.DefaultProduceTopic(*topic),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(partitioner),
		kgo.ProducerLinger(*linger),
		kgo.MaxBufferedRecords(100_000),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.UnknownTopicRetries(-1),
		kgo.RecordDeliveryTimeout(2*time.Minute),
	)...)
	check(err)
	return client
}

func create(settings []string) {
	client, configs := connect(), map[string]*string{}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		configs[name] = &value
	}
	_, err := kadm.NewClient(client).CreateTopic(context.Background(), int32(*partitions), int16(*replicas), configs, *topic)
	check(err)
	records := make([]*kgo.Record, *partitions)
	for partition := range records {
		records[partition] = &kgo.Record{Partition: int32(partition), Value: make([]byte, *size)}
	}
	check(client.ProduceSync(context.Background(), records...).FirstErr())
}

// send runs one client. It returns the latencies of the records that were due after from, and the longest time between
// two acknowledgements since then. At a fixed rate, a latency counts from the time at which the record was due, so that
// a stall counts for every record that it delays.
// For the consumer, a value begins with that time, in nanoseconds after from.
func send(running context.Context, client *kgo.Client, number int, from time.Time) (latencies []time.Duration, gap time.Duration) {
	lastAcknowledged := from
	var lock sync.Mutex
	value := make([]byte, *size)
	due := time.Now()
	if *rate > 0 {
		due = due.Add(time.Second * time.Duration(number) / time.Duration(*rate))
	}
	acknowledged := make(chan struct{}, 1)
	for running.Err() == nil {
		time.Sleep(time.Until(due))
		sent := due
		if *endToEnd {
			value = make([]byte, *size)
			binary.BigEndian.PutUint64(value, uint64(sent.Sub(from)))
		}
		record := &kgo.Record{Partition: rand.Int32N(int32(*partitions)), Value: value}
		if *keyed {
			record.Key = binary.BigEndian.AppendUint64(nil, rand.Uint64())
		}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			check(err)
			lock.Lock()
			now := time.Now()
			if sent.After(from) {
				latencies = append(latencies, now.Sub(sent))
			}
			if now.After(from) {
				gap = max(gap, now.Sub(lastAcknowledged))
				lastAcknowledged = now
			}
			lock.Unlock()
			if *rate == 0 {
				acknowledged <- struct{}{}
			}
		})
		if *rate == 0 {
			<-acknowledged
			due = time.Now()
		} else {
			due = due.Add(time.Second * time.Duration(*clients) / time.Duration(*rate))
		}
	}
	check(client.Flush(context.Background()))
	lock.Lock()
	defer lock.Unlock()
	return latencies, gap
}

func produce() {
	if *endToEnd && *size < 8 {
		log.Fatal("-end-to-end needs a -size of at least 8")
	}
	var group sync.WaitGroup
	connected := make([]*kgo.Client, *clients)
	for number := range connected {
		connected[number] = connect()
		group.Go(func() {
			check(connected[number].ProduceSync(context.Background(), &kgo.Record{Value: []byte{0}}).FirstErr())
		})
	}
	group.Wait()
	var consumer *tail
	if *endToEnd {
		consumer = newTail(connected[0])
	}
	from := time.Now().Add(*warmUp)
	if *endToEnd {
		go consumer.follow(from)
	}
	timed, cancel := context.WithDeadline(context.Background(), from.Add(*duration))
	defer cancel()
	running, stop := signal.NotifyContext(timed, syscall.SIGTERM)
	defer stop()
	results := make([][]time.Duration, *clients)
	gaps := make([]time.Duration, *clients)
	for number, client := range connected {
		group.Go(func() { results[number], gaps[number] = send(running, client, number, from) })
	}
	time.Sleep(time.Until(from))
	fmt.Println("started")
	group.Wait()
	latencies := slices.Concat(results...)
	if len(latencies) == 0 {
		log.Fatal("no record was sent during the measurement")
	}
	if *endToEnd {
		latencies = consumer.await(len(latencies))
	}
	slices.Sort(latencies)
	percentile := func(share float64) float64 { return latencies[int(share*float64(len(latencies)-1))].Seconds() * 1000 }
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"records": float64(len(latencies)), "p50": percentile(0.5), "p99": percentile(0.99), "p99.9": percentile(0.999),
		"maximum": percentile(1), "longest gap": slices.Max(gaps).Seconds() * 1000,
	}))
}

func main() {
	flag.Parse()
	switch flag.Arg(0) {
	case "create":
		create(flag.Args()[1:])
	case "delete":
		_, err := kadm.NewClient(connect()).DeleteTopic(context.Background(), *topic)
		check(err)
	case "produce":
		produce()
	case "read":
		read()
	default:
		log.Fatal("choose a command: create, delete, produce or read")
	}
}
