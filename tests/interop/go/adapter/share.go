package adapter

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
)

// ShareClient is a client that has a share consumer.
type ShareClient interface {
	// Share consumes as a member until the context ends. It reports each delivery once the broker has confirmed its acknowledgement.
	Share(ctx context.Context, arguments Arguments, report func(Delivery)) error
}

// Delivery is one line of the share command's output.
type Delivery struct {
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Count     int32  `json:"count"`
	Action    string `json:"action"`
}

// NewDelivery takes the action for this delivery from the record's value.
func NewDelivery(partition int32, offset int64, count int32, value []byte) Delivery {
	return Delivery{partition, offset, count, strings.Fields(string(value))[count-1]}
}

func cancelAtEndOfInput(cancel context.CancelFunc) {
	_, _ = io.Copy(io.Discard, os.Stdin)
	cancel()
}

func share(ctx context.Context, client Client, arguments Arguments) error {
	member, ok := client.(ShareClient)
	if !ok {
		return errors.New("this client has no share consumer")
	}
	return member.Share(ctx, arguments, func(delivery Delivery) { say(delivery) })
}
