package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// The defaults of a share consumer's max.poll.records and of a share group's limit of locks per partition.
const pullMessages, pendingMax = 500, 2000

// A minimal NATS client with one inbox.
type natsConnection struct {
	*bufio.ReadWriter
	inbox string
}

type natsMessage struct {
	// Replying to this subject acknowledges a delivered message. Other messages have none.
	reply string
	body  string
}

func dialNats(number int) natsConnection {
	addresses := strings.Split(*brokers, ",")
	socket := must(net.Dial("tcp", addresses[number%len(addresses)]))
	check(socket.SetDeadline(time.Now().Add(10 * time.Minute)))
	buffers := bufio.NewReadWriter(bufio.NewReaderSize(socket, 1<<16), bufio.NewWriterSize(socket, 1<<16))
	connection := natsConnection{buffers, fmt.Sprintf("_INBOX.%d.%d", time.Now().UnixNano(), number)}
	fmt.Fprintf(connection, "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\nSUB %s 1\r\n", connection.inbox)
	return connection
}

func (c natsConnection) request(subject, body string) {
	fmt.Fprintf(c, "PUB %s %s %d\r\n%s\r\n", subject, c.inbox, len(body), body)
}

// receive returns the next message. It sends the buffered commands before it waits.
func (c natsConnection) receive() natsMessage {
	for {
		if c.Reader.Buffered() == 0 {
			check(c.Flush())
		}
		words := strings.Fields(must(c.ReadString('\n')))
		switch words[0] {
		case "PING":
			must(c.WriteString("PONG\r\n"))
		case "-ERR":
			log.Fatal(words)
		case "MSG", "HMSG":
			body := make([]byte, must(strconv.Atoi(words[len(words)-1]))+2)
			must(io.ReadFull(c, body))
			if words[0] == "MSG" && len(words) == 5 {
				return natsMessage{reply: words[3]}
			}
			return natsMessage{body: string(body)}
		}
	}
}

// expect fails unless the next message is a successful response with this field.
func (c natsConnection) expect(field string) {
	if body := c.receive().body; !strings.Contains(body, field) || strings.Contains(body, `"error"`) {
		log.Fatal(body)
	}
}

func publish() {
	connection, body := dialNats(0), strings.Repeat("x", *size)
	for number := range *count + pendingMax {
		if number < *count {
			connection.request(fmt.Sprintf("%s.%d", *topic, number%*partitions), body)
		}
		if number >= pendingMax {
			connection.expect(`"seq"`)
		}
	}
}

// pull gives each stream a durable consumer. Every member pulls from the streams in turn, and acknowledges each message.
func pull() {
	admin := dialNats(0)
	consumer := func(partition int) string { return fmt.Sprintf("%s-%d.%s", *topic, partition%*partitions, *group) }
	for partition := range *partitions {
		config := fmt.Sprintf(`{"durable_name":%q,"ack_policy":"explicit","max_ack_pending":%d}`, *group, pendingMax)
		admin.request("$JS.API.CONSUMER.CREATE."+consumer(partition), fmt.Sprintf(`{"stream_name":"%s-%d","config":%s}`, *topic, partition, config))
		admin.expect(`"created"`)
	}
	fmt.Println("started")
	started := time.Now()
	var received atomic.Int64
	var workers sync.WaitGroup
	for number := range *members {
		workers.Go(func() {
			connection := dialNats(number)
			for partition := number; received.Load() < int64(*count); partition++ {
				connection.request("$JS.API.CONSUMER.MSG.NEXT."+consumer(partition), fmt.Sprintf(`{"batch":%d,"no_wait":true}`, pullMessages))
				for range pullMessages {
					// A status message ends a pull early.
					message := connection.receive()
					if message.reply == "" {
						break
					}
					fmt.Fprintf(connection, "PUB %s 0\r\n\r\n", message.reply)
					received.Add(1)
				}
			}
			check(connection.Flush())
		})
	}
	workers.Wait()
	fmt.Println(received.Load(), time.Since(started).Seconds())
}
