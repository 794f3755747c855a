package durable

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
	"quorus.invalid/go/quorusv1"
)

func keepsVersions(t *testing.T, cluster *quorustest.Cluster) {
	ctx := t.Context()
	define := func(options ...quorus.TaskOption) *quorus.Task[any, any] {
		return quorus.NewTask("versions", func(context.Context, any) (any, error) { return nil, nil }, options...)
	}
	versionOf := func(task *quorus.Task[any, any]) uint64 {
		return must(must(task.Start(ctx, cluster.Client(t), nil, quorus.WithLabels(map[string]string{"a": "b"}))).Describe(ctx)).Version
	}
	older, newer := define(), define(quorus.WithChildWorkflows("ship"))
	first, deployed := versionOf(older), must(newer.Apply(ctx, cluster.Client(t)))
	hasty := versionOf(newer.With(quorus.WithTimeout(time.Second)))
	if again := versionOf(older); again != first || hasty <= deployed.Version || versionOf(newer) == hasty {
		t.Errorf("got the versions %d, %d, %d and %d", first, deployed.Version, hasty, again)
	}
	latest := must(quorusv1.NewWorkflowServiceClient(cluster.Client(t)).GetWorkflow(ctx, &quorusv1.GetWorkflowRequest{Name: "versions"}))
	if latest.Workflow.Digest != deployed.Digest {
		t.Error("a start has changed the latest version")
	}
	child := define(quorus.WithChildWorkflows("older"))
	parent := quorus.NewTask("versions-parent", func(context.Context, any) (any, error) { return nil, nil }, quorus.Repairable(), quorus.WithChildren(child))
	if versionOf(parent); must(newer.Apply(ctx, cluster.Client(t))).Changed {
		t.Error("the start of a repairable function has deployed its child")
	}
}

func replaysJournals(t *testing.T, cluster *quorustest.Cluster) {
	ctx := t.Context()
	echo := quorus.NewTask("replayed-child", func(_ context.Context, key string) (string, error) { return key, nil })
	define := func(step, signal string, change func(context.Context)) *quorus.Task[string, any] {
		return quorus.NewTask("replayed", func(ctx context.Context, item string) (any, error) {
			child := echo.StartChild(ctx, quorus.Info(ctx).IdempotencyKey)
			_, _ = quorus.Go(ctx, "branch", func(ctx context.Context) (any, error) {
				return nil, quorus.Do(ctx, step+item, func(context.Context) error { return &quorus.TaskError{Type: "Full"} })
			}).Wait(ctx)
			_, _ = child.Wait(ctx)
			change(ctx)
			_ = quorus.Publish(ctx, "stage", "waiting")
			return quorus.Receive(ctx, signal)
		}, quorus.Repairable(), quorus.WithChildren(echo))
	}
	unchanged := func(context.Context) {}
	deployed := define("pack ", "go", unchanged)
	cluster.Worker(t, deployed, echo)
	client := cluster.Client(t)
	if _, err := quorustest.ReplayOpen(ctx, deployed, client, "", ""); !strings.Contains(fmt.Sprint(err), "has no workflow `replayed`") {
		t.Errorf("got %v", err)
	}
	must(deployed.Apply(ctx, client))
	must(quorustest.ReplayOpen(ctx, deployed, client, "", ""))
	must(quorustest.ReplayOpen(ctx, deployed, client, "workflow=replay*", ""))
	run := must(deployed.Start(ctx, client, "tea"))
	for event, err := range run.Watch(ctx) {
		if must(event, err).Proto.Signal == "go" {
			break
		}
	}
	save := exec.CommandContext(ctx, filepath.Join(os.Getenv("QUORUS_PROGRAMS"), "quorus"), "runs", "journal", run.ID(), "-o", "json")
	save.Env = []string{"QUORUS_ENDPOINTS=" + cluster.Nodes[0].Endpoint, "HOME=" + t.TempDir()}
	file := filepath.Join(t.TempDir(), "journal.json")
	must(0, os.WriteFile(file, must(save.Output()), 0o644))

	tax := func(ctx context.Context) {
		_ = quorus.Do(ctx, "tax", func(context.Context) error { t.Error("a step was called"); return nil })
	}
	for want, task := range map[string]*quorus.Task[string, any]{
		"<nil>": define("pack ", "go", func(ctx context.Context) {
			if quorus.Patched(ctx, "tax") {
				tax(ctx)
			}
		}),
		"`wrap tea`":     define("wrap ", "go", unchanged),
		"`tax`":          define("pack ", "go", tax),
		"`receive stop`": define("pack ", "stop", unchanged),
	} {
		for _, err := range []error{quorustest.Replay(ctx, task, run.Run, ""), quorustest.ReplayFile(ctx, task, file)} {
			if _, ok := errors.AsType[*quorustest.ReplayError](err); ok != (err != nil) || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v", want, err)
			}
		}
	}
	for count := 0; count == 0; {
		// Lists may lag behind.
		var err error
		if count, err = quorustest.ReplayOpen(ctx, define("wrap ", "go", unchanged), client, "", ""); count > 0 && !strings.Contains(fmt.Sprint(err), run.ID()) {
			t.Errorf("got %v", err)
		}
	}
}

func answersCallers(t *testing.T, cluster *quorustest.Cluster) {
	type card struct {
		Card string `json:"card"`
	}
	ctx := t.Context()
	task := quorus.NewTask("asked", func(ctx context.Context, _ any) (any, error) {
		signal, err := quorus.ReceiveAs[int](ctx, "digits")
		if err != nil || signal.Value == 0 {
			return nil, err
		}
		if err := quorus.Reply(ctx, signal.Signal, card{fmt.Sprint("card-", signal.Value)}); err != nil {
			return nil, err
		}
		return nil, quorus.ContinueWith(ctx, nil)
	}, quorus.Repairable())
	config := cluster.Config()
	config.Encryption = must(quorus.NewEncryption("k:"+base64.StdEncoding.EncodeToString(make([]byte, 32)), "card"))
	cluster.WorkerWith(t, quorus.WorkerConfig{Config: config}, task)
	client := must(quorus.NewClient(config))
	defer client.Close()
	run := must(task.SignalWithStart(ctx, client, "asked", nil, quorus.StartSignal{Name: "digits", Value: 4111, ID: "first"}))
	var first, second card
	must(0, run.Ask(ctx, "digits", 5500, &second))
	refused, _ := errors.AsType[*quorus.ReplyError](run.Ask(ctx, "digits", "many", nil))
	last := run.Ask(ctx, "digits", 0, nil)
	must(0, run.AskOnce(ctx, "first", "digits", 1, &first))
	if first.Card != "card-4111" || second.Card != "card-5500" || refused == nil || !errors.Is(last, quorus.ErrNoReply) {
		t.Errorf("got %v, %v, %v and %v", first, second, refused, last)
	}
	history := must(quorusv1.NewRunServiceClient(client).GetRunHistory(ctx, &quorusv1.GetRunHistoryRequest{RunId: run.ID()}))
	if text := fmt.Sprint(history); strings.Contains(text, "card-4111") {
		t.Error(text)
	}
}
