//! Texts of the help that belong to no single option.

/// Examples of `quorus bench`, for the short help.
pub const EXAMPLES: &str = "\
Examples:
  quorus bench chain --cluster 3 --runs 3000 --steps 10 --concurrency 1024
  quorus bench chain --runs 20000 --steps 10 --concurrency 1024 -o json > result.json
  quorus bench repeat result.json

See `quorus bench --help` for what the figures mean.";

/// The same examples and the meaning of each figure, for the long help.
pub const FIGURES: &str = "\
Examples:
  quorus bench chain --cluster 3 --runs 3000 --steps 10 --concurrency 1024
  quorus bench chain --runs 20000 --steps 10 --concurrency 1024 -o json > result.json
  quorus bench repeat result.json

What the figures mean:
  runs_per_second   runs that succeeded / (first start sent .. last end received), warm-up left out
  steps_per_second  the same with steps: each is a task that a node leased to a worker process, which executed it (it does nothing) and
                    reported its outcome; every one of these changes is fsynced by a quorum of nodes
  run_latency_ms    to the arrival of the run's end at the client that waits for it. It counts from just before the start call in a
                    closed loop, and from the time when the run was due in an open one, so a late start counts, too.
                    For `start`: to the answer of the call
  step_latency_ms   at the worker, from the moment it has executed the last step that a step needs to the moment it begins that step:
                    outcome sent, committed, next step decided, leased, committed, received. Only for `chain`, `mixed` and `waiting`,
                    and only with the worker in this process
  refused           starts that the cluster did not accept, by reason. A start that is refused with a delay is repeated for 30 s first.
                    The load goes on without these runs
  retries           calls that the client library repeated, by reason
  gap_ms            `failover`: for each client and event, the longest time from one answered run to the next
  closed loop       each client waits for the end of its run before it starts the next one. Under overload such clients wait in
                    place of sending more, so the latencies hold for this concurrency and for no rate
  open loop         runs start when they are due. Latencies have no coordinated omission: a stall counts for every run that was due in it
  nodes             memory at the end; CPU time and written bytes from the end of the warm-up to the end. For nodes of --cluster from
                    /proc; for others memory and CPU time from their /metrics, if --http names them. `counts` has log records, fsyncs
                    and messages between replicas; `absent` says why a figure is missing
  configuration     all options; `quorus bench repeat` reads them

In a secure cluster, the worker in this process needs a key of its own: set QUORUS_WORKER_KEY to what
`quorus auth keys create bench --queue bench` prints.";

pub(crate) const CHAIN: &str = "\
Examples:
  quorus bench chain --cluster 3 --runs 150 --concurrency 1       how long does a step take when nothing else goes on?
  quorus bench chain --cluster 3 --runs 3000 --concurrency 1024   how many steps a second are there?
  quorus bench chain --cluster 3 --runs 3000 --rate 100           what does a stream of arrivals wait?";

pub(crate) const FANOUT: &str = "\
Examples:
  quorus bench fanout --cluster 3 --items 10000 --warm-up 0
  quorus bench fanout --cluster 3 --items 100 --runs 200 --concurrency 16";

pub(crate) const MIXED: &str = "\
Examples:
  quorus bench mixed --cluster 3 --seed 7 --runs 5000 --concurrency 256
  quorus bench mixed --seed 7 --rate 50 --runs 3000";

pub(crate) const WAITING: &str = "\
The chain is measured without the waiting runs (`empty` in the result), and then with them.
In between, the tool waits until the nodes of --cluster are idle. At the end, it reads lists
and starts these nodes again. On other clusters, it terminates the waiting runs.

In the result, `compared` has the ratios, `lists_ms` the times of the lists, and `restart_seconds` the time
until all nodes are ready again. Use a --warm-up of some seconds, because a new cluster is slower at first.

Examples:
  quorus bench waiting --cluster 3 --parked 100000 --runs 3000 --concurrency 256
  quorus bench waiting --cluster 3 --parked 10000 --for timer --runs 1000 --rate 50";

pub(crate) const WAKE: &str = "\
Only with --cluster. From the moment when the runs wake until all have ended, a client starts
another run ten times a second (`start_ms`). Runs of another namespace wait for a second, and
`timer_late_ms` is what they take longer. `peak_rss_bytes` is that of the node with the most
memory, and `cpu_ms_per_run` that of all nodes.

Examples:
  quorus bench wake --cluster 3 --runs 200000
  quorus bench wake --cluster 3 --runs 1000000 --by worker";

pub(crate) const SHAPES: &str = "\
Only with --cluster. Each shape gets a new cluster and the same runs. `plain` is a chain of tasks.
`http` calls a server in this process, `one-key` lets 200 runs go on at a time, and `fleet` has 250
workers with four slots each. `cpu_ms_per_run` is that of all nodes, and `of_plain` its ratio.

Example:
  quorus bench shapes --cluster 3 --runs 10000 --steps 5 --concurrency 1024";

pub(crate) const START: &str = "\
Examples:
  quorus bench start --cluster 3 --runs 10000 --concurrency 1024
  quorus bench start --cluster 3 --runs 10000 --rate 500";

pub(crate) const FAILOVER: &str = "\
Only with --cluster: no other node is killed. Each client starts runs by a schedule of its own and has one open at a time; what comes due
meanwhile starts right after, and its latency counts from when it was due. Calls are repeated on other nodes as the client library does it.

`gap_ms` includes the pause between two runs. If `gap_before_ms` is far above that pause, the clients were too slow: lower --rate.
If `unanswered` is above the number of clients, `run_latency_ms` is too low: raise --after.

Examples:
  quorus bench failover --cluster 3
  quorus bench failover --cluster 3 --graceful --events 10 --clients 16 --rate 100
  quorus bench failover --cluster 3 --node 2 --steps 1 -o json";

pub(crate) const STEADY: &str = "\
Examples:
  quorus bench steady --cluster 3 --plot steady.svg
  quorus bench steady --cluster 3 --periods 30 --payload 16384 --shape object -o json

It measures lone runs, then holds the load, and then starts runs at a third of the steady rate for one more period.
The steady rate is that of the second half of the periods. Memory and disk are those of the node with the most.";

pub(crate) const GROWTH: &str = "\
Each point is the same load, sequential tasks, on a cluster of its own (--cluster, 3 nodes unless it says something else); only `parked` adds
its runs to one cluster. A plot has steps a second, latency of a step, memory and CPU time of the nodes, with the least and the most of all rounds.

Examples:
  quorus bench growth --plots plots                                every curve, for an hour or so
  quorus bench growth parked --parked 0,1000,10000 --rounds 1
  quorus bench growth steps shards --tasks 50000 -o json > growth.json";

pub(crate) const WORKER: &str = "\
With --cluster it prints where its nodes are, for load tools elsewhere.
In a secure cluster, it needs a key for workers in QUORUS_WORKER_KEY, or else in QUORUS_KEY.
`quorus auth keys create bench --queue bench` makes one.

Examples:
  quorus bench worker --endpoints 10.0.0.1:7401,10.0.0.2:7401 --capacity 4096
  quorus bench worker --cluster 3";

pub(crate) const REPEAT: &str = "\
Everything is as in the result; only --output and --quiet are taken from this command line. Plots that exist are not drawn again.

Example:
  quorus bench chain --cluster 3 -o json > result.json && quorus bench repeat result.json";
