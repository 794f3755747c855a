// Package core_test tests the client and the worker with a real node.
package core_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

// Each test has task types and workflows of its own in this cluster.
var cluster *quorustest.Cluster

func TestMain(m *testing.M) {
	var err error
	if cluster, err = quorustest.New(context.Background(), quorustest.Options{Shards: 1}); err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	m.Run()
}

var numbers atomic.Int64

func unique(prefix string) string { return fmt.Sprintf("%s-%d", prefix, numbers.Add(1)) }

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func workflow(name, steps, output string) []byte {
	return fmt.Appendf(nil, "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: %s}\nspec: {steps: [%s], output: %q}\n", name, steps, output)
}

// start starts a run with one step, which has these further fields.
func start(t *testing.T, client *quorus.Client, task quorus.AnyTask, fields string, input any) *quorus.Run {
	t.Helper()
	name := unique("flow")
	step := fmt.Sprintf(`{id: only, task: {type: %s}, with: "${input}", %s}`, task.Type(), fields)
	_, err := client.Apply(t.Context(), workflow(name, step, "${steps.only.output}"))
	ok(t, err)
	run, err := client.Start(t.Context(), name, input)
	ok(t, err)
	return run
}

const (
	once  = "retry: {max_attempts: 1}"
	twice = "retry: {max_attempts: 2, initial_interval: 1ms}"
)

func failedStep(t *testing.T, run *quorus.Run) quorus.StepInfo {
	t.Helper()
	err := run.Result(t.Context(), nil)
	failed, isFailed := errors.AsType[*quorus.RunError](err)
	if !isFailed || failed.Run.Status != quorus.RunFailed {
		t.Fatalf("got %v", err)
	}
	return failed.Run.Steps[0]
}

func eventually(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !isTrue(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

func waitForLog(t *testing.T, run *quorus.Run, part string) (text string) {
	t.Helper()
	eventually(t, "the log has "+part, func() bool {
		logs, err := run.Logs(t.Context())
		ok(t, err)
		text = fmt.Sprint(logs.Lines)
		return strings.Contains(text, part)
	})
	return text
}

// mustNotLeak checks the end of a test that is not parallel, after the cleanups that are registered later.
func mustNotLeak(t *testing.T) {
	before := runtime.NumGoroutine()
	t.Cleanup(func() {
		eventually(t, "all goroutines have ended", func() bool { return runtime.NumGoroutine() <= before })
	})
}
