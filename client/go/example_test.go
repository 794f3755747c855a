package quorus_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorusv1"
)

func ExampleWorker() {
	type order struct {
		Cents int64 `json:"cents"`
	}
	charge := quorus.NewTask("charge", func(ctx context.Context, o order) (string, error) {
		if o.Cents > 100_000 {
			return "", &quorus.TaskError{Type: "CardDeclined", Message: "over the limit", NonRetryable: true, NothingDone: true}
		}
		quorus.Logger(ctx).Info("charging", "cents", o.Cents)
		return "paid-" + quorus.Info(ctx).IdempotencyKey, nil
	})
	worker, err := quorus.NewWorker(quorus.WorkerConfig{Concurrency: 20}, charge)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func ExampleClient_Start() {
	ctx := context.Background()
	client, err := quorus.NewClient(quorus.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	run, err := client.Start(ctx, "shop", map[string]int{"cents": 990}, quorus.WithRequestID("order-17"))
	if err != nil {
		log.Fatal(err)
	}
	var receipt string
	err = run.Result(ctx, &receipt)
	if ended, ok := errors.AsType[*quorus.RunError](err); ok {
		fmt.Println("the run ended as", ended.Run.Status)
	} else if err != nil {
		log.Fatal(err)
	}
}

func ExampleClient_Runs() {
	ctx := context.Background()
	client, err := quorus.NewClient(quorus.Config{Context: "prod"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for run, err := range client.Runs(ctx, "status=failed started>2h") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(run.ID, run.Workflow)
	}
}

func ExampleClient_Invoke() {
	client, err := quorus.NewClient(quorus.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	reply, err := quorusv1.NewQueueServiceClient(client).ListQueues(context.Background(), &quorusv1.ListQueuesRequest{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.Queues)
}

func ExampleRun_Watch() {
	client, err := quorus.NewClient(quorus.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for event, err := range client.Run("order-17").Watch(context.Background()) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(event.Type, event.Step)
	}
}

func ExampleCheckpoint() {
	task := quorus.NewTask("import", func(ctx context.Context, lines []string) (int, error) {
		done, _, err := quorus.LastCheckpoint[int](ctx)
		if err != nil {
			return 0, err
		}
		for ; done < len(lines) && ctx.Err() == nil; done++ {
			fmt.Println("importing", lines[done])
			if err := quorus.Checkpoint(ctx, done+1); err != nil {
				return 0, err
			}
		}
		return done, ctx.Err()
	})
	fmt.Println(task.Type())
	// Output: import
}

func ExampleValue() {
	var decoded map[string]any
	if err := (quorus.Value{Data: []byte(`{"id": 9007199254740993}`)}).Decode(&decoded); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%T %[1]v\n", decoded["id"])
	// Output: json.Number 9007199254740993
}
