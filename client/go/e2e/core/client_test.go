package core_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorusv1"
)

func listen(t testing.TB) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	ok(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener
}

// hangingUp returns an address that closes each connection.
func hangingUp(t *testing.T) string {
	listener := listen(t)
	go func() {
		for connection, err := listener.Accept(); err == nil; connection, err = listener.Accept() {
			connection.Close()
		}
	}()
	return listener.Addr().String()
}

func clientWith(t *testing.T, change func(*quorus.Config)) *quorus.Client {
	config := cluster.Config()
	change(&config)
	client, err := quorus.NewClient(config)
	ok(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// startWaiting starts a run that returns the value of the signal "go".
func startWaiting(t *testing.T, client *quorus.Client, options ...quorus.StartOption) (*quorus.Run, string) {
	name := unique("flow")
	_, err := client.Apply(t.Context(), workflow(name, "{id: only, signal: {name: go}}", "${steps.only.output}"))
	ok(t, err)
	run, err := client.Start(t.Context(), name, nil, options...)
	ok(t, err)
	return run, name
}

func TestAWatchHasEachEventAndLeavesNothingBehind(t *testing.T) {
	mustNotLeak(t)
	// The first endpoint is broken, and the second one never answers.
	client := clientWith(t, func(c *quorus.Config) {
		c.Endpoints = append([]string{hangingUp(t), listen(t).Addr().String()}, c.Endpoints...)
	})
	run, _ := startWaiting(t, client)
	for range run.Watch(t.Context()) {
		break
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last error
	for _, last = range run.Watch(ctx) {
		cancel()
	}
	if !errors.Is(last, context.Canceled) {
		t.Errorf("got %v", last)
	}
	var types []string
	for event, err := range run.Watch(t.Context()) {
		ok(t, err)
		if types = append(types, event.Type); event.Sequence != uint64(len(types)) {
			t.Errorf("event %d has the sequence %d", len(types), event.Sequence)
		}
		if event.Type == "step_awaiting" {
			ok(t, run.Signal(t.Context(), "go", "[redacted]"))
		}
	}
	var output string
	if ok(t, run.Result(t.Context(), &output)); output != "[redacted]" || types[len(types)-1] != "run_ended" {
		t.Errorf("got %q after %v", output, types)
	}

	open, _ := startWaiting(t, client)
	for _, last = range open.Watch(t.Context()) {
		client.Close()
	}
	if !errors.Is(last, quorus.ErrClosed) {
		t.Errorf("got %v", last)
	}
}

func TestRefusalsWorkWithIsAndAs(t *testing.T) {
	t.Parallel()
	client := cluster.Client(t)
	err := client.Run("missing").Result(t.Context(), nil)
	if refusal, _ := errors.AsType[*quorus.APIError](err); !errors.Is(err, quorus.ErrNotFound) || refusal.Reason != "RUN_NOT_FOUND" {
		t.Errorf("got %v", err)
	}
	run, name := startWaiting(t, client)
	if _, err := client.Start(t.Context(), name, nil, quorus.WithRunID(run.ID())); !errors.Is(err, quorus.ErrAlreadyExists) {
		t.Errorf("got %v", err)
	}
	same, err := client.Start(t.Context(), name, nil, quorus.WithRunID(run.ID()), quorus.OnConflict(quorus.ConflictUseExisting))
	if ok(t, err); same.UID() != run.UID() {
		t.Error("got another run")
	}
	if _, err := client.Start(t.Context(), "\xff", nil); !errors.Is(err, quorus.ErrInvalidValue) {
		t.Errorf("got %v", err)
	}
	_, err = client.Apply(t.Context(), workflow("bad", "{id: a, needs: [b, c], task: {type: t}}", "1"))
	if refusal, _ := errors.AsType[*quorus.APIError](err); refusal == nil || len(refusal.Violations) != 2 {
		t.Errorf("got %v", err)
	}
	ok(t, run.Terminate(t.Context(), "enough"))
	if err := run.Result(t.Context(), nil); !strings.Contains(fmt.Sprint(err), "was terminated") {
		t.Errorf("got %v", err)
	}
}

func TestApprovalsListsAndStubs(t *testing.T) {
	t.Parallel()
	client := clientWith(t, func(c *quorus.Config) { c.Namespace, c.Subject, c.Roles = unique("team"), "ada", []string{"ops"} })
	applied, err := client.Apply(t.Context(), workflow("ask", "{id: only, approval: {approvers: [ops]}}", "1"))
	if ok(t, err); applied.Namespace != client.Namespace() || !applied.Changed {
		t.Errorf("got %+v", applied)
	}
	decisions := map[quorus.RunStatus]func(*quorus.Run, context.Context, string, string) error{
		quorus.RunSucceeded: (*quorus.Run).Approve, quorus.RunFailed: (*quorus.Run).Reject,
	}
	for want, decide := range decisions {
		run, err := client.Start(t.Context(), "ask", nil, quorus.WithLabels(map[string]string{"want": string(want)}))
		ok(t, err)
		ok(t, decide(run, t.Context(), "only", "because"))
		info, err := run.Wait(t.Context())
		if ok(t, err); info.Status != want {
			t.Errorf("got %s, want %s", info.Status, want)
		}
	}
	eventually(t, "the list has the failed run", func() bool {
		var found []string
		for run, err := range client.Runs(t.Context(), "status=failed") {
			ok(t, err)
			found = append(found, run.Labels["want"])
		}
		return fmt.Sprint(found) == "[failed]"
	})
	reply, err := quorusv1.NewWorkflowServiceClient(client).ListWorkflows(t.Context(), &quorusv1.ListWorkflowsRequest{Namespace: client.Namespace()})
	if ok(t, err); len(reply.Workflows) != 1 {
		t.Errorf("got %v", reply)
	}
}

// fakeNode hides the output of the run "hidden", and sends others in parts.
type fakeNode struct {
	quorusv1.UnimplementedWorkflowServiceServer
	quorusv1.UnimplementedRunServiceServer
}

func (fakeNode) GetRun(_ context.Context, r *quorusv1.GetRunRequest) (*quorusv1.GetRunResponse, error) {
	run := &quorusv1.Run{Status: quorusv1.RunStatus_RUN_STATUS_SUCCEEDED, Output: &quorusv1.Payload{Data: []byte("first"), Encoding: "quorus-reference"}}
	if r.RunId == "hidden" {
		run.DataHidden, run.Output = true, &quorusv1.Payload{Data: []byte(`"[redacted]"`)}
	}
	return &quorusv1.GetRunResponse{Run: run}, nil
}

func (fakeNode) WatchRun(_ *quorusv1.WatchRunRequest, stream quorusv1.RunService_WatchRunServer) error {
	return stream.Send(&quorusv1.WatchRunResponse{Run: &quorusv1.Run{Status: quorusv1.RunStatus_RUN_STATUS_SUCCEEDED}})
}

func (fakeNode) GetPayload(_ context.Context, r *quorusv1.GetPayloadRequest) (*quorusv1.GetPayloadResponse, error) {
	if r.Reference == "first" {
		return &quorusv1.GetPayloadResponse{Payload: &quorusv1.Payload{Data: []byte(`"who`)}, NextReference: "second"}, nil
	}
	return &quorusv1.GetPayloadResponse{Payload: &quorusv1.Payload{Data: []byte(`le"`)}}, nil
}

func TestHiddenValuesAndReferences(t *testing.T) {
	t.Parallel()
	server, listener := grpc.NewServer(), listen(t)
	quorusv1.RegisterRunServiceServer(server, fakeNode{})
	go server.Serve(listener)
	defer server.Stop()
	client := clientWith(t, func(c *quorus.Config) { c.Endpoints, c.Namespace = []string{listener.Addr().String()}, "shop" })
	var output string
	if err := client.Run("hidden").Result(t.Context(), &output); !errors.Is(err, quorus.ErrPermissionDenied) {
		t.Errorf("got %q, %v", output, err)
	}
	if ok(t, client.Run("large").Result(t.Context(), &output)); output != "whole" {
		t.Errorf("got %q", output)
	}
}

func TestTheTriesOfACallHaveOneIDAndRisingNumbers(t *testing.T) {
	t.Parallel()
	names := make(chan string, 3)
	loseFirst := func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		names <- strings.Join(metadata.ValueFromIncomingContext(ctx, "quorus-try"), ",")
		if len(names) == 1 {
			return nil, status.Error(codes.Unavailable, "the answer got lost")
		}
		return &quorusv1.ApplyWorkflowResponse{}, nil
	}
	server, listener := grpc.NewServer(grpc.UnaryInterceptor(loseFirst)), listen(t)
	quorusv1.RegisterWorkflowServiceServer(server, fakeNode{})
	go server.Serve(listener)
	defer server.Stop()
	client := clientWith(t, func(c *quorus.Config) { c.Endpoints, c.Namespace = []string{listener.Addr().String()}, "default" })
	for range 2 {
		_, err := client.Apply(t.Context(), nil)
		ok(t, err)
	}
	first, second, other := <-names, <-names, <-names
	if id, found := strings.CutSuffix(first, ".0"); !found || second != id+".1" || other == first {
		t.Errorf("got %q, %q and %q", first, second, other)
	}
}

func TestAServerThatIsNoNodeIsNamedAsSuch(t *testing.T) {
	t.Parallel()
	plain, secure := httptest.NewServer(http.NotFoundHandler()), httptest.NewUnstartedServer(http.NotFoundHandler())
	defer plain.Close()
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	for _, c := range []struct{ endpoint, hash, want string }{
		{plain.URL, "", "NOT_GRPC"},
		{secure.URL, strings.Repeat("0", 64), "NOT_TRUSTED"},
		{secure.URL, fmt.Sprintf("%x", sha256.Sum256(secure.Certificate().RawSubjectPublicKeyInfo)), "NOT_GRPC"},
	} {
		client := clientWith(t, func(config *quorus.Config) { config.Endpoints, config.CAHash = []string{c.endpoint}, c.hash })
		_, err := client.Run("any").Describe(t.Context())
		if failure, _ := errors.AsType[*quorus.APIError](err); failure == nil || failure.Reason != c.want {
			t.Errorf("%s: got %v", c.endpoint, err)
		}
	}
}

func TestContextsOfTheCommandLine(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "config.yaml")
	text := fmt.Sprintf("current: one\ncontexts:\n  one: {endpoints: [%q], namespace: first, region: eu}\n  two: {namespace: second}\n", cluster.Nodes[0].Endpoint)
	ok(t, os.WriteFile(path, []byte(text), 0o600))
	getenv := func(name string) string { return map[string]string{"QUORUS_CONTEXTS": path}[name] }
	endpoints := cluster.Config().Endpoints
	for want, config := range map[string]quorus.Config{
		"first": {}, "own": {Namespace: "own"}, "second": {Context: "two", Endpoints: endpoints}, "default": {Endpoints: endpoints},
	} {
		config.Getenv = getenv
		client := clientWith(t, func(c *quorus.Config) { *c = config })
		// Before the call, which must not go to the default endpoint.
		if client.Namespace() != want {
			t.Fatalf("got %s, want %s", client.Namespace(), want)
		}
		if _, err := client.Run("missing").Describe(t.Context()); !errors.Is(err, quorus.ErrNotFound) {
			t.Errorf("%s: got %v", want, err)
		}
	}
	if _, err := quorus.NewClient(quorus.Config{Context: "three", Getenv: getenv}); !errors.Is(err, quorus.ErrInvalidConfig) {
		t.Errorf("got %v", err)
	}
}
