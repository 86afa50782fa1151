// franz-go's workers for the queue oracle. queue_oracle/workers.py describes the input and the output. previous.mod builds
// them with a version that acknowledges on a second connection.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var statuses = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}

func number(text string) int {
	parsed, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return parsed
}

func flush(client *kgo.Client, queue string) {
	if err := client.FlushAcks(context.Background()); err != nil {
		log.Println(queue, err)
	}
}

// Runs the jobs of one poll, and returns false after a crash.
func poll(client *kgo.Client, queue string, isStrict bool) bool {
	// In strict mode, franz-go fetches only during a poll, but may send the next fetch just before that poll returns. The
	// records of this fetch have used up a part of their locks during the previous jobs.
	fetchedAhead := isStrict && client.BufferedFetchRecords() > 0
	fetches := client.PollFetches(context.Background())
	fetches.EachError(func(topic string, _ int32, err error) { log.Println(topic, err) })
	if fetchedAhead {
		client.MarkAcks(kgo.AckRenew)
		flush(client, queue)
	}
	for _, record := range fetches.Records() {
		words := strings.Fields(string(record.Value))
		fmt.Println(record.Topic, words[0])
		time.Sleep(time.Duration(number(words[1])) * time.Millisecond)
		action := words[min(1+int(record.DeliveryCount()), len(words)-1)]
		if action == "crash" {
			return false
		}
		record.Ack(statuses[action])
	}
	return true
}

func work(queue string, recordsMax int) {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ShareGroup(queue), kgo.ConsumeTopics(queue)}
	if recordsMax > 0 {
		options = append(options, kgo.ShareMaxRecords(int32(recordsMax)), kgo.ShareMaxRecordsStrict())
	}
	for {
		client, err := kgo.NewClient(options...)
		if err != nil {
			log.Fatal(err)
		}
		for poll(client, queue, recordsMax > 0) {
			flush(client, queue)
		}
		client.Close()
	}
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		go work(words[0], number(words[1]))
	}
}
