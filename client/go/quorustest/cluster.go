// Package quorustest helps to test tasks and workflows. [Start] starts a real node, and [Play] runs a durable function
// in memory, with the time of its waits skipped.
package quorustest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	quorus "quorus.invalid/go"
)

const startTimeout = time.Minute

// Options configure a [Cluster]. The zero value is one node.
type Options struct {
	// Nodes is the number of nodes. Default: 1.
	Nodes int
	// Shards is the number of shards. Default: 2, so that the cluster starts quickly.
	Shards int
	// Flags are given to each node, as for `quorusd serve`: {"--lease", "5s"}.
	Flags []string
	// Env has more variables for the nodes, each as "NAME=value".
	Env []string
	// Program is the path of quorusd. Default: that in the folder $QUORUS_PROGRAMS, else that in $PATH.
	Program string
}

// A Node is a node of a [Cluster].
type Node struct {
	Endpoint string
	// PID is for tests that kill or freeze the node.
	PID int
}

// A Cluster is `quorusd dev` on free ports, whose data is deleted at the end. It ignores the QUORUS_ variables of this
// process, and so do its clients and workers: a test never reaches another cluster.
type Cluster struct {
	Nodes []Node

	stop  context.CancelFunc
	ended chan struct{}
}

// Start starts one node, and stops it at the end of the test. The test fails if there is no quorusd.
func Start(t testing.TB) *Cluster {
	t.Helper()
	cluster, err := New(t.Context(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return cluster
}

// New returns when the cluster is ready, or after a minute. ctx limits only the start. Call [Cluster.Close] at the end.
func New(ctx context.Context, options Options) (*Cluster, error) {
	program := cmp.Or(options.Program, filepath.Join(os.Getenv("QUORUS_PROGRAMS"), "quorusd"))
	args := []string{"dev", "--nodes", strconv.Itoa(cmp.Or(options.Nodes, 1)), "--port", "0", "--http-port", "0", "--quiet", "--"}
	life, stop := context.WithCancel(context.Background())
	command := exec.CommandContext(life, program, append(args, options.Flags...)...)
	inherited := slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "QUORUS_") })
	command.Env = slices.Concat(inherited, []string{"QUORUS_SHARDS=" + strconv.Itoa(cmp.Or(options.Shards, 2))}, options.Env)
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	command.WaitDelay = startTimeout
	endWithParent(command)
	var stderr bytes.Buffer
	stdout, writer := io.Pipe()
	command.Stdout, command.Stderr = writer, &stderr

	c := &Cluster{stop: stop, ended: make(chan struct{})}
	var exit error
	go func() {
		// Linux ends the child with the thread that has started it.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		exit = command.Run()
		writer.Close()
		close(c.ended)
	}()
	ready := make(chan []Node, 1)
	go func() {
		ready <- readNodes(stdout)
		_, _ = io.Copy(io.Discard, stdout)
	}()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	select {
	case c.Nodes = <-ready:
		if len(c.Nodes) > 0 {
			return c, nil
		}
	case <-ctx.Done():
	}
	c.Close()
	if command.Process == nil {
		return nil, fmt.Errorf("quorustest: %w; put quorusd into PATH, or set QUORUS_PROGRAMS", exit)
	}
	return nil, fmt.Errorf("quorustest: %s dev did not become ready: %w\n%s", program, cmp.Or(ctx.Err(), exit, io.EOF), &stderr)
}

var nodeRow = regexp.MustCompile(`^ +\d+ +(\S+:\d+) +\S+ +(\d+) `)

// readNodes reads the table that `quorusd dev` prints when its nodes are ready.
func readNodes(stdout io.Reader) (nodes []Node) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if row := nodeRow.FindStringSubmatch(lines.Text()); row != nil {
			pid, _ := strconv.Atoi(row[2])
			nodes = append(nodes, Node{Endpoint: "http://" + row[1], PID: pid})
		} else if strings.Contains(lines.Text(), "QUORUS_ENDPOINTS=") {
			return nodes
		}
	}
	return nil
}

// Close stops the nodes, and waits for their end.
func (c *Cluster) Close() {
	c.stop()
	<-c.ended
}

// Config returns the settings for a client or a worker of this cluster.
func (c *Cluster) Config() quorus.Config {
	config := quorus.Config{Getenv: func(string) string { return "" }}
	for _, node := range c.Nodes {
		config.Endpoints = append(config.Endpoints, node.Endpoint)
	}
	return config
}

// Client returns a client that is closed at the end of the test.
func (c *Cluster) Client(t testing.TB) *quorus.Client {
	t.Helper()
	client, err := quorus.NewClient(c.Config())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// Worker starts a worker, and returns when it is ready. It runs until stop is called, or the test ends.
func (c *Cluster) Worker(t testing.TB, tasks ...quorus.AnyTask) (stop func()) {
	t.Helper()
	return c.WorkerWith(t, quorus.WorkerConfig{}, tasks...)
}

// WorkerWith is [Cluster.Worker] with settings. By default, the worker has 8 slots, has no grace period when it stops,
// and writes its warnings to the output of the test.
func (c *Cluster) WorkerWith(t testing.TB, config quorus.WorkerConfig, tasks ...quorus.AnyTask) (stop func()) {
	t.Helper()
	own := c.Config()
	if config.Endpoints == nil {
		config.Endpoints = own.Endpoints
	}
	if config.Getenv == nil {
		config.Getenv = own.Getenv
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	config.Concurrency, config.ShutdownGrace = cmp.Or(config.Concurrency, 8), cmp.Or(config.ShutdownGrace, -1)
	worker, err := quorus.NewWorker(config, tasks...)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := worker.Run(ctx); err != nil {
			t.Errorf("quorustest: the worker has ended: %v", err)
		}
	}()
	stop = func() {
		cancel()
		<-ended
	}
	t.Cleanup(stop)
	select {
	case <-worker.Ready():
	case <-ended:
		t.FailNow()
	case <-time.After(startTimeout):
		t.Fatal("quorustest: the worker did not become ready")
	}
	return stop
}
