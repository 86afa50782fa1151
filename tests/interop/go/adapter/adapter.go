// Package adapter holds the code shared by the Go adapters: the command line, and records as JSON lines. It contains no client code
// and no expectations.
package adapter

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"time"
)

// Settings of every group member.
const (
	SessionTimeout    = 6 * time.Second
	HeartbeatInterval = 1500 * time.Millisecond
)

// Arguments of a command. Absent arguments have their zero value.
type Arguments struct {
	Bootstrap  string
	Topic      string
	Group      string
	Codec      string
	Idempotent bool
	Partitions int
	Count      int
	Security   Security

	ReadCommitted bool
	// ConsumerProtocol selects KIP-848 instead of the classic group protocol.
	ConsumerProtocol bool
	Pattern          string
	Input            string
	TransactionalID  string
	// Idle is the time between connecting and creating a topic.
	Idle time.Duration
}

// About describes an adapter's client, and lists the capabilities that it lacks, with reasons.
type About struct {
	Client   string            `json:"client"`
	Version  string            `json:"version"`
	Language string            `json:"language"`
	Cannot   map[string]string `json:"cannot"`
	// Acknowledgements lists the actions of the client's share consumer, if it has one.
	Acknowledgements []string `json:"acknowledgements,omitempty"`
}

// Header of a record; nil is null.
type Header struct {
	Name  string
	Value []byte
}

// MarshalJSON encodes the header as a pair.
func (h Header) MarshalJSON() ([]byte, error) {
	return json.Marshal([]any{h.Name, h.Value})
}

// UnmarshalJSON decodes the header from a pair.
func (h *Header) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]any{&h.Name, &h.Value})
}

// Record as it is in the JSON lines; nil is null.
type Record struct {
	Partition int      `json:"partition"`
	Offset    int64    `json:"offset"`
	Key       []byte   `json:"key"`
	Value     []byte   `json:"value"`
	Headers   []Header `json:"headers"`
}

// Cluster is a client's view of the brokers and topics.
type Cluster struct {
	Brokers int            `json:"brokers"`
	Topics  map[string]int `json:"topics"`
}

// Client is one client, with a method for each command.
type Client interface {
	About() About
	Metadata(context.Context, Arguments) (Cluster, error)
	Create(context.Context, Arguments) error
	Produce(context.Context, Arguments, []Record) error
	// Consume sends Count records.
	Consume(context.Context, Arguments, *Output) error
	// Group consumes as a member until the output is full or the context ends, and commits the records that it printed.
	Group(context.Context, Arguments, *Output) error
	Groups(context.Context, Arguments) ([]string, error)
	DeleteGroup(context.Context, Arguments) error
	DeleteTopic(context.Context, Arguments) error
	// Admin calls each method of the admin client through CallAll.
	Admin(context.Context, Arguments) error
}

// Output accepts records up to a limit. It is safe for concurrent use.
type Output struct {
	mutex  sync.Mutex
	left   int
	enough context.CancelFunc
}

// Put prints a record. It returns false if the limit was already reached.
func (o *Output) Put(record Record) bool {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	if o.left == 0 {
		return false
	}
	if record.Headers == nil {
		record.Headers = []Header{}
	}
	say(record)
	o.left--
	if o.left == 0 {
		o.enough()
	}
	return true
}

// Left returns how many more records are wanted, or a negative number if there is no limit.
func (o *Output) Left() int {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.left
}

// Prints one line of the result and flushes it.
func say(line any) {
	text, err := json.Marshal(line)
	if err == nil {
		_, err = os.Stdout.Write(append(text, '\n'))
	}
	if err != nil {
		panic(err)
	}
}

func recordsToProduce() ([]Record, error) {
	var records []Record
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var record Record
		if err := json.Unmarshal(lines.Bytes(), &record); err != nil {
			return nil, err
		}
		records = append(records, record)
	}
	return records, lines.Err()
}

// VersionOf returns the version of a linked module.
func VersionOf(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			return dependency.Version
		}
	}
	panic("not built in: " + module)
}

// Run executes the command line with the given client.
func Run(client Client) {
	if err := run(client); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func parse() (string, Arguments, error) {
	var arguments Arguments
	flags := flag.NewFlagSet("adapter", flag.ContinueOnError)
	flags.StringVar(&arguments.Bootstrap, "bootstrap", "", "")
	flags.StringVar(&arguments.Topic, "topic", "", "")
	flags.StringVar(&arguments.Group, "group", "", "")
	flags.StringVar(&arguments.Codec, "codec", "none", "")
	idempotent := flags.String("idempotent", "false", "")
	flags.IntVar(&arguments.Partitions, "partitions", 0, "")
	flags.IntVar(&arguments.Count, "count", -1, "")
	isolation := flags.String("isolation", "read_uncommitted", "")
	protocol := flags.String("protocol", "classic", "")
	flags.StringVar(&arguments.Pattern, "pattern", "", "")
	flags.StringVar(&arguments.Input, "input", "", "")
	flags.StringVar(&arguments.TransactionalID, "transactional-id", "", "")
	idleMs := flags.Int("idle-ms", 0, "")
	if len(os.Args) < 2 {
		return "", arguments, errors.New("no command")
	}
	err := flags.Parse(os.Args[2:])
	arguments.Idempotent = *idempotent == "true"
	arguments.ReadCommitted = *isolation == "read_committed"
	arguments.ConsumerProtocol = *protocol == "consumer"
	arguments.Idle = time.Duration(*idleMs) * time.Millisecond
	return os.Args[1], arguments, err
}

func run(client Client) error {
	command, arguments, err := parse()
	if err != nil {
		return err
	}
	if arguments.Security, err = loadSecurity(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	output := &Output{left: arguments.Count, enough: cancel}
	switch command {
	case "about":
		about := client.About()
		if about.Cannot == nil {
			about.Cannot = map[string]string{}
		}
		say(about)
	case "metadata":
		var cluster Cluster
		if cluster, err = client.Metadata(ctx, arguments); err == nil {
			say(cluster)
		}
	case "create":
		err = client.Create(ctx, arguments)
	case "produce":
		var records []Record
		if records, err = recordsToProduce(); err == nil {
			err = client.Produce(ctx, arguments, records)
		}
	case "consume":
		err = client.Consume(ctx, arguments, output)
	case "group":
		go cancelAtEndOfInput(cancel)
		err = client.Group(ctx, arguments, output)
	case "share":
		go cancelAtEndOfInput(cancel)
		err = share(ctx, client, arguments)
	case "transact":
		err = transact(ctx, client, arguments)
	case "admin":
		err = client.Admin(ctx, arguments)
	case "groups":
		var groups []string
		if groups, err = client.Groups(ctx, arguments); err == nil {
			say(map[string][]string{"groups": groups})
		}
	case "delete-group":
		err = client.DeleteGroup(ctx, arguments)
	case "delete-topic":
		err = client.DeleteTopic(ctx, arguments)
	default:
		err = fmt.Errorf("unknown command: %s", command)
	}
	return err
}
