package quorus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/internal/secret"
	"quorus.invalid/go/internal/session"
	"quorus.invalid/go/quorusv1"
)

const maxConcurrency = 100_000

// WorkerConfig configures a [Worker]. The zero value is usable.
type WorkerConfig struct {
	// Config says how to reach the cluster. Its Namespace and Timeout are only for clients.
	Config
	// Name is for people. Keep it when you restart the worker: then other workers get the tasks of the old process
	// sooner. Default: QUORUS_WORKER_NAME, else a name that the key allows.
	Name string
	// Queues to take tasks from. Default: those that the tasks name with [OnQueue], and "default" for the others.
	Queues []string
	// Concurrency is how many attempts run at a time. Default: 1.
	Concurrency int
	// Labels are shown in the list of workers, and the selectors of steps match them. The label `region` defaults to Region.
	Labels map[string]string
	// ShutdownGrace is how long attempts may continue when the worker stops. Default: 30 s. Negative: not at all.
	ShutdownGrace time.Duration
	// Logger gets the messages of the worker itself. Default: [slog.Default].
	Logger *slog.Logger
	// Secrets has values by name. They come before the variables QUORUS_SECRET_<NAME>, SecretsDir and Vault.
	Secrets map[string]string
	// SecretsDir is a folder with a file for each secret. Default: QUORUS_SECRETS_DIR.
	SecretsDir string
}

// A Worker executes tasks in this process. It renews their leases, and changes to another node if one fails.
type Worker struct {
	session session.Config
	tools   *tools
	started atomic.Bool
	name    atomic.Pointer[string]
	ready   chan struct{}
}

// NewWorker checks the configuration and the tasks. It opens no connection.
func NewWorker(config WorkerConfig, tasks ...AnyTask) (*Worker, error) {
	if config.Concurrency < 0 || config.Concurrency > maxConcurrency {
		return nil, invalidConfig("the concurrency is %d, expected 1 to %d", config.Concurrency, maxConcurrency)
	}
	if len(tasks) == 0 {
		return nil, invalidConfig("the worker has no tasks")
	}
	definitions, err := definitionsOf(tasks)
	if err != nil {
		return nil, err
	}
	cluster, err := config.resolve()
	if err != nil {
		return nil, err
	}
	queues := slices.Clone(config.Queues)
	if len(queues) == 0 {
		for _, d := range definitions {
			queues = append(queues, cmp.Or(d.queue, "default"))
		}
	}
	slices.Sort(queues)
	labels := map[string]string{"quorus.sdk": "go/" + Version}
	if region := cluster.nodes.Region(); region != "" {
		labels["region"] = region
	}
	maps.Copy(labels, config.Labels)
	secrets := &secret.Store{
		Values: maps.Clone(config.Secrets), Folder: cmp.Or(config.SecretsDir, config.getenv("QUORUS_SECRETS_DIR")), Getenv: config.getenv,
	}
	w := &Worker{
		tools: &tools{tasks: definitions, secrets: secrets, keys: cluster.keys, logger: cmp.Or(config.Logger, slog.Default())},
		ready: make(chan struct{}),
	}
	w.session = session.Config{
		Nodes:         cluster.nodes,
		Name:          cmp.Or(config.Name, config.getenv("QUORUS_WORKER_NAME")),
		Queues:        slices.Compact(queues),
		TaskTypes:     slices.Sorted(maps.Keys(definitions)),
		Labels:        labels,
		Concurrency:   max(config.Concurrency, 1),
		ShutdownGrace: cmp.Or(config.ShutdownGrace, 30*time.Second),
		Logger:        w.tools.logger,
	}
	w.name.Store(&w.session.Name)
	names := &quorusv1.RegisterWorker{Name: w.session.Name, Queues: w.session.Queues, TaskTypes: w.session.TaskTypes, Labels: labels}
	if _, err := proto.Marshal(names); err != nil {
		return nil, invalidConfig("the name, a queue, a type or a label of the worker: %w", err)
	}
	return w, nil
}

// Run works until ctx ends, and then stops gracefully and returns nil. It can be called once.
// Use [os/signal.NotifyContext] to stop at a signal. The contexts of attempts have the values of ctx.
//
// A stopping worker takes no more tasks. After [WorkerConfig.ShutdownGrace], the contexts of running attempts end
// with [ErrShutdown], and their tasks are released. Run waits 8 s more for functions that ignore this.
//
// Run waits for a node as long as it takes. It returns an error if the cluster refuses the worker, or revokes its key.
func (w *Worker) Run(ctx context.Context) error {
	if w.started.Swap(true) {
		return errors.New("a worker can run only once; create a new one")
	}
	defer w.session.Nodes.Close()
	w.tools.stopping = ctx.Done()
	config, values := w.session, context.WithoutCancel(ctx)
	announce := sync.OnceFunc(func() { close(w.ready) })
	config.Registered = func(name string) {
		w.name.Store(&name)
		announce()
	}
	config.Accept = func(task *quorusv1.Task, host *session.Attempt) (func() *quorusv1.TaskOutcome, func(error)) {
		a := newAttempt(values, task, host, w.tools)
		return a.execute, a.stop
	}
	if err := session.Run(ctx, config); err != nil {
		return fmt.Errorf("the worker can't work: %w", err)
	}
	return nil
}

// Ready returns a channel that is closed when a node has accepted the worker. It stays open if Run fails before that.
func (w *Worker) Ready() <-chan struct{} { return w.ready }

// Name returns the name of the worker. A default name is known once the worker is ready.
func (w *Worker) Name() string { return *w.name.Load() }
