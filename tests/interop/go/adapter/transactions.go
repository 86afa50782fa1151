package adapter

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// TransactionalClient is a client that has transactions.
type TransactionalClient interface {
	Transact(context.Context, Arguments) (TransactionSteps, error)
}

// TransactionSteps has a method for each step of the transact command.
type TransactionSteps interface {
	Init(context.Context) error
	Begin() error
	Send(ctx context.Context, partition int32, value []byte) error
	// Offsets consumes the next input record and adds its offset to the transaction.
	Offsets(context.Context) error
	Commit(context.Context) error
	Abort(context.Context) error
}

// Runs the step on each input line and prints its error, if any.
func transact(ctx context.Context, client Client, arguments Arguments) error {
	transactional, ok := client.(TransactionalClient)
	if !ok {
		return errors.New("this client has no transactions")
	}
	steps, err := transactional.Transact(ctx, arguments)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		result := map[string]any{"error": nil}
		if err := runStep(ctx, steps, strings.Split(lines.Text(), " ")); err != nil {
			result["error"] = err.Error()
		}
		say(result)
	}
	return lines.Err()
}

func runStep(ctx context.Context, steps TransactionSteps, words []string) error {
	switch words[0] {
	case "init":
		return steps.Init(ctx)
	case "begin":
		return steps.Begin()
	case "send":
		partition, err := strconv.ParseInt(words[1], 10, 32)
		if err != nil {
			return err
		}
		return steps.Send(ctx, int32(partition), []byte(words[2]))
	case "offsets":
		return steps.Offsets(ctx)
	case "commit":
		return steps.Commit(ctx)
	case "abort":
		return steps.Abort(ctx)
	default:
		return fmt.Errorf("unknown step: %s", words[0])
	}
}
