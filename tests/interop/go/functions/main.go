// Functions is the client of benches/peers/functions.py. It uses the topics NAME-input and NAME-output.
//
//	functions [flags] create    creates both topics
//	functions [flags] backlog   writes records in a transaction, and prints "filled". After a line on standard input, it commits,
//	                            and prints the seconds until the group has committed all offsets. Then it checks the outputs.
//	functions [flags] latency   for each line on standard input, writes one record and prints the seconds until its output is committed
package main

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	recordBytes = 100
	partitions  = 4
	timeout     = 5 * time.Minute
	idPrefix    = `{"id":`
)

var (
	brokers  = flag.String("brokers", "127.0.0.1:9092", "comma-separated addresses")
	name     = flag.String("name", "filter", "the prefix of the topics")
	group    = flag.String("group", "", "the group that reads the input")
	replicas = flag.Int("replicas", 1, "replicas of a new topic")
	count    = flag.Int("count", 1000, "records in the backlog")
)

var (
	background = context.Background()
	commands   = bufio.NewScanner(os.Stdin)
	padding    = strings.Repeat("x", recordBytes)
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func input() string  { return *name + "-input" }
func output() string { return *name + "-output" }

func connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*brokers, ",")...), kgo.DefaultProduceTopic(input()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.UnknownTopicRetries(-1))...))
}

// isKept selects every second record of each partition.
func isKept(id int) bool { return id/partitions%2 == 0 }

func value(id int) []byte {
	region := "us"
	if isKept(id) {
		region = "eu"
	}
	text := fmt.Appendf(make([]byte, 0, recordBytes), `%s%d,"region":"%s","amount":%d,"note":"`, idPrefix, id, region, id%1000)
	return append(append(text, padding[:recordBytes-len(text)-2]...), `"}`...)
}

// outputEnd returns the output's high watermarks. It retries until a new topic has its leaders.
func outputEnd(admin *kadm.Client) kadm.Offsets {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		ends, err := admin.ListEndOffsets(background, output())
		if err == nil {
			err = ends.Error()
		}
		if err == nil || time.Now().After(deadline) {
			check(err)
			return ends.Offsets()
		}
	}
}

func readOutput(from kadm.Offsets, options ...kgo.Opt) *kgo.Client {
	return connect(append(options, kgo.ConsumePartitions(from.KOffsets()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
}

func poll(reader *kgo.Client) kgo.Fetches {
	limited, cancel := context.WithTimeout(background, timeout)
	defer cancel()
	fetches := reader.PollFetches(limited)
	check(fetches.Err())
	return fetches
}

func backlog() {
	producer := connect(kgo.TransactionalID(*name+"-backlog"), kgo.TransactionTimeout(timeout), kgo.MaxBufferedRecords(100_000))
	admin := kadm.NewClient(producer)
	from := outputEnd(admin)
	var ends [partitions]int64
	check(producer.BeginTransaction())
	for id := range *count {
		producer.Produce(background, &kgo.Record{Partition: int32(id % partitions), Value: value(id)}, func(record *kgo.Record, err error) {
			check(err)
			ends[record.Partition] = record.Offset + 1
		})
	}
	check(producer.Flush(background))
	fmt.Println("filled")
	commands.Scan()

	started := time.Now()
	check(producer.EndTransaction(background, kgo.TryCommit))
	for !hasCommitted(admin, ends) {
		if time.Since(started) > timeout {
			log.Fatalf("the group %s did not finish in %s", *group, timeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println(time.Since(started).Seconds())
	commands.Scan()
	checkOutputs(from, outputEnd(admin))
}

func hasCommitted(admin *kadm.Client, ends [partitions]int64) bool {
	offsets, err := admin.FetchOffsets(background, *group)
	for partition, end := range ends {
		if committed, ok := offsets.Lookup(input(), int32(partition)); err != nil || end > 0 && (!ok || committed.At < end) {
			return false
		}
	}
	return true
}

// checkOutputs requires each kept record exactly once and unchanged, and the records of an input partition in order.
func checkOutputs(from, to kadm.Offsets) {
	reader, unfinished := readOutput(from, kgo.KeepControlRecords()), map[int32]int64{}
	for partition, end := range to[output()] {
		if end.At > from[output()][partition].At {
			unfinished[partition] = end.At
		}
	}
	seen := make([]bool, *count)
	var next [partitions][partitions]int
	for len(unfinished) > 0 {
		poll(reader).EachRecord(func(record *kgo.Record) {
			if record.Offset+1 >= unfinished[record.Partition] {
				delete(unfinished, record.Partition)
			}
			if record.Attrs.IsControl() {
				return
			}
			digits, _, _ := bytes.Cut(bytes.TrimPrefix(record.Value, []byte(idPrefix)), []byte(","))
			id := must(strconv.Atoi(string(digits)))
			if id >= *count || seen[id] || id < next[record.Partition][id%partitions] || !bytes.Equal(record.Value, value(id)) {
				log.Fatalf("this output is repeated, out of order or changed: %s", record.Value)
			}
			seen[id], next[record.Partition][id%partitions] = true, id+1
		})
	}
	for id, isSeen := range seen {
		if isSeen != isKept(id) {
			log.Fatalf("record %d: in the output %t, expected %t", id, isSeen, isKept(id))
		}
	}
}

func latency() {
	producer := connect(kgo.ProducerLinger(0))
	reader := readOutput(outputEnd(kadm.NewClient(producer)))
	for commands.Scan() {
		started := time.Now()
		check(producer.ProduceSync(background, &kgo.Record{Value: value(0)}).FirstErr())
		for poll(reader).NumRecords() == 0 {
		}
		fmt.Println(time.Since(started).Seconds())
	}
}

func main() {
	flag.Parse()
	switch flag.Arg(0) {
	case "create":
		settings := map[string]*string{"min.insync.replicas": kadm.StringPtr(strconv.Itoa(min(*replicas, 2)))}
		check(must(kadm.NewClient(connect()).CreateTopics(background, partitions, int16(*replicas), settings, input(), output())).Error())
	case "backlog":
		backlog()
	case "latency":
		latency()
	default:
		log.Fatal("choose a command: create, backlog or latency")
	}
}
