// Command conformance is the program that the conformance suite drives. client/conformance/README.md is its contract.
// It uses only the public interface of the library.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

var errUsage = errors.New("usage: conformance worker | apply | start WORKFLOW RUN_ID REQUEST_ID | result RUN_ID | watch RUN_ID | cancel RUN_ID | " +
	"signal-with-start WORKFLOW RUN_ID NAME SIGNAL_ID | ask RUN_ID NAME [SIGNAL_ID] | replay RUN_ID | start-function RUN_ID [TIMEOUT_MS]")

func main() {
	err := errUsage
	if len(os.Args) > 1 && os.Args[1] == "worker" {
		err = work(os.Args[2:])
	} else if len(os.Args) > 1 {
		err = command(context.Background(), os.Args[1], os.Args[2:])
	}
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, err)
	if refusal, ok := errors.AsType[*quorus.APIError](err); ok {
		show(map[string]any{"error": refusal.Reason})
	}
	os.Exit(1)
}

func show(value any) error { return json.NewEncoder(os.Stdout).Encode(value) }

func read(target any) error {
	decoder := json.NewDecoder(os.Stdin)
	decoder.UseNumber()
	return decoder.Decode(target)
}

func work(args []string) error {
	flags := flag.NewFlagSet("worker", flag.ExitOnError)
	queue := flags.String("queue", "chaos", "the queue")
	concurrency := flags.Int("concurrency", 16, "attempts at a time")
	path := flags.String("ledger", "", "the file of the ledger")
	flags.Parse(args)

	book, err := openLedger(*path)
	if err != nil {
		return err
	}
	config := quorus.WorkerConfig{Queues: []string{*queue}, Concurrency: *concurrency}
	if book.worker, err = quorus.NewWorker(config, append(tasks, quorus.NewTask("chaos.work", book.work))...); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return book.worker.Run(ctx)
}

func command(ctx context.Context, name string, args []string) error {
	client, err := quorus.NewClient(quorus.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	switch {
	case name == "apply":
		definition, err := io.ReadAll(os.Stdin)
		if err == nil {
			_, err = client.Apply(ctx, definition)
		}
		return err
	case name == "start" && len(args) == 3:
		var input any
		if err = read(&input); err == nil {
			_, err = client.Start(ctx, args[0], input, quorus.WithRunID(args[1]), quorus.WithRequestID(args[2]))
		}
		return err
	case name == "result" && len(args) == 1:
		return result(ctx, client.Run(args[0]))
	case name == "watch" && len(args) == 1:
		for event, err := range client.Run(args[0]).Watch(ctx) {
			if err != nil {
				return err
			}
			fmt.Println(event.Sequence)
		}
		return nil
	case name == "cancel" && len(args) == 1:
		return client.Run(args[0]).Cancel(ctx, "")
	}
	return functionCommand(ctx, client, name, args)
}

func functionCommand(ctx context.Context, client *quorus.Client, name string, args []string) error {
	switch {
	case name == "signal-with-start" && len(args) == 4:
		var given struct{ Input, Value any }
		err := read(&given)
		if err == nil {
			_, err = client.SignalWithStart(ctx, args[0], args[1], given.Input, quorus.StartSignal{Name: args[2], ID: args[3], Value: given.Value})
		}
		return err
	case name == "ask" && (len(args) == 2 || len(args) == 3):
		var value, reply any
		err := read(&value)
		if err == nil {
			err = client.Run(args[0]).AskOnce(ctx, append(args, "")[2], args[1], value, &reply)
		}
		if _, ok := errors.AsType[*quorus.ReplyError](err); ok || errors.Is(err, quorus.ErrNoReply) {
			return errors.Join(err, show(map[string]any{"error": err.Error()}))
		} else if err != nil {
			return err
		}
		return show(map[string]any{"reply": reply})
	case name == "replay" && len(args) == 1:
		err := quorustest.Replay(ctx, plainFunction, client.Run(args[0]), "main")
		if mismatch, ok := errors.AsType[*quorustest.ReplayError](err); ok {
			return show(map[string]any{"fits": false, "message": mismatch.Message})
		} else if err != nil {
			return err
		}
		return show(map[string]any{"fits": true})
	case name == "start-function" && (len(args) == 1 || len(args) == 2):
		task := plainFunction
		if len(args) == 2 {
			timeout, err := time.ParseDuration(args[1] + "ms")
			if err != nil {
				return err
			}
			task = task.With(quorus.WithTimeout(timeout))
		}
		var input durableInput
		err := read(&input)
		if err == nil {
			_, err = task.Start(ctx, client, input, quorus.WithRunID(args[0]))
		}
		return err
	}
	return errUsage
}

func result(ctx context.Context, run *quorus.Run) error {
	var output any
	err := run.Result(ctx, &output)
	switch ended, ok := errors.AsType[*quorus.RunError](err); {
	case err == nil:
		return show(map[string]any{"status": quorus.RunSucceeded, "output": output})
	case !ok:
		return err
	case ended.Run.Status == quorus.RunFailed:
		return show(map[string]any{"status": quorus.RunFailed, "type": ended.Run.Failure.Type, "message": ended.Run.Failure.Message})
	default:
		return show(map[string]any{"status": ended.Run.Status})
	}
}
