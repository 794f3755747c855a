package quorus_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

func ExampleStep() {
	drain := quorus.NewTask("drain", func(ctx context.Context, node string) (int, error) {
		pods, err := quorus.Step(ctx, "evict", func(context.Context) (int, error) {
			fmt.Println("evicting the pods of", node)
			return 12, nil
		})
		if err != nil {
			return 0, err
		}
		// A second attempt goes on after the wait. It gets the result of the step from the journal.
		return pods, quorus.Sleep(ctx, time.Hour)
	})

	played, err := quorustest.Play(context.Background(), drain, "node-7", quorustest.PlayOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(played.Output)
	// Output:
	// evicting the pods of node-7
	// 12
}

func ExampleStepError() {
	pay := quorus.NewTask("pay", func(ctx context.Context, _ any) (string, error) {
		err := quorus.Do(ctx, "card", func(context.Context) error { return &quorus.TaskError{Type: "CardDeclined"} })
		if failed, ok := errors.AsType[*quorus.StepError](err); ok && failed.Type == "CardDeclined" {
			return "by invoice", nil
		}
		return "by card", err
	})

	played, err := quorustest.Play(context.Background(), pay, nil, quorustest.PlayOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(played.Output)
	// Output: by invoice
}

func ExampleStepWithUndo() {
	uncordon := quorus.NewUndo("uncordon", func(_ context.Context, wasCordoned bool, node string) error {
		if !wasCordoned {
			fmt.Println("uncordoning", node)
		}
		return nil
	})
	upgrade := quorus.NewTask("upgrade", func(ctx context.Context, node string) (any, error) {
		cordon := func(context.Context) (wasCordoned bool, err error) { return false, nil }
		if _, err := quorus.StepWithUndo(ctx, "cordon", cordon, uncordon); err != nil {
			return nil, err
		}
		return nil, errors.New("the node does not boot")
	}, quorus.WithUndo(uncordon))

	played, err := quorustest.Play(context.Background(), upgrade, "node-7", quorustest.PlayOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(played.Status, played.Undone)
	// Output:
	// uncordoning node-7
	// failed [cordon]
}

func ExampleGo() {
	count := quorus.NewTask("count", func(ctx context.Context, zones []string) (total int, err error) {
		var futures []*quorus.Future[int]
		for _, zone := range zones {
			futures = append(futures, quorus.Go(ctx, zone, func(ctx context.Context) (int, error) {
				return quorus.Step(ctx, "list", func(context.Context) (int, error) { return len(zone), nil })
			}))
		}
		for _, future := range futures {
			nodes, err := future.Wait(ctx)
			if err != nil {
				return 0, err
			}
			total += nodes
		}
		return total, nil
	})

	played, err := quorustest.Play(context.Background(), count, []string{"east", "north"}, quorustest.PlayOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(played.Output)
	// Output: 9
}

func ExampleReceiveTimeout() {
	page := quorus.NewTask("page", func(ctx context.Context, people []string) (string, error) {
		for _, person := range people {
			if err := quorus.Publish(ctx, "paged", person); err != nil {
				return "", err
			}
			if signal, received, err := quorus.ReceiveTimeout(ctx, 15*time.Minute, "ack"); received || err != nil {
				return signal.Sender, err
			}
		}
		return "nobody", nil
	})

	played, err := quorustest.Play(context.Background(), page, []string{"ada", "bob", "eve"}, quorustest.PlayOptions{
		Signals: []quorustest.Signal{{Name: "ack", Sender: "bob", After: 20 * time.Minute}},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(played.Output, played.Published["paged"])
	// Output: bob ["ada" "bob"]
}

func ExampleTask_Start() {
	ctx := context.Background()
	greet := quorus.NewTask("greet", func(_ context.Context, name string) (string, error) { return "hello " + name, nil })
	client, err := quorus.NewClient(quorus.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	run, err := greet.Start(ctx, client, "ada", quorus.WithRequestID("greet-ada"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(run.Result(ctx))
}
