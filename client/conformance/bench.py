"""Measures `quorus bench chain` with the worker of each library, in alternating rounds.

With --waits, measures whether a durable function gets slower with each wait.
"""

import argparse
import json
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from harness import COMMANDS, PROGRAMS, Cluster, Library, Process, environment, until


@dataclass(frozen=True)
class Figures:
    steps_per_second: float
    worker_us_per_step: float


def cpu_seconds_of_ended_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(library: Library, options: argparse.Namespace) -> Figures:
    """One load on a new cluster. The worker's CPU time includes its start."""
    steps, warm_up = 10, options.concurrency
    load = [str(PROGRAMS / "quorus-bench"), "chain", "--no-worker", "--quiet", "--output=json", f"--steps={steps}"]
    load += [f"--runs={options.runs}", f"--concurrency={options.concurrency}", f"--warm-up={warm_up}"]
    work = [*library.command, "worker", "--queue", "bench", "--concurrency", str(options.slots)]
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster.start(Path(folder), secure=False, flags=[f"--shards={options.shards}"]) as cluster,
    ):
        with Process(work, cluster.variables, Path(folder) / "worker") as worker:
            until("the worker has registered", lambda: cluster.read("workers", "list").get("workers"), worker)
            report = json.loads(subprocess.check_output(load, env=environment(cluster.variables)))
            before = cpu_seconds_of_ended_children()
        cpu_seconds = cpu_seconds_of_ended_children() - before
    return Figures(report["steps_per_second"], cpu_seconds * 1e6 / ((options.runs + warm_up) * steps))


def times_of_loop(library: Library, steps: int) -> list[float]:
    """When each step of a function ended, which waits for 1 ms after each. It runs alone on a new cluster."""
    main = {"id": "main", "task": {"type": "durable", "queue": "bench"}, "with": "${input}"}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "loop"}, "spec": {"steps": [main]}}
    work = [*library.command, "worker", "--queue", "bench"]
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster.start(Path(folder), secure=False, flags=["--shards=1"]) as cluster,
        Process(work, cluster.variables, Path(folder) / "worker") as worker,
    ):
        order = {"notes": f"{folder}/notes", "calls": [{"repeat": steps, "calls": [{"step": "work"}, {"wait": 1}]}]}
        cluster.quorus("start", "-f", "-", "--id", "loop", "--input", json.dumps(order), stdin=json.dumps(workflow))
        while "ended_at" not in (run := cluster.call("RunService/GetRun", run_id="loop")["run"]):
            worker.must_live()
            time.sleep(1)
        if run["status"] != "succeeded":
            sys.exit(f"the function of {library.name} has not succeeded: {run.get('failure')}")
        events = cluster.pages("RunService/GetRunHistory", "events", run_id="loop", journal_of="main")
        times = [event["time"] for event in events if event["journal"]["kind"] == "step"]
    return sorted(datetime.fromisoformat(text).timestamp() for text in times)


def report_waits(libraries: list[Library], options: argparse.Namespace) -> None:
    print(f"{'WORKER':<12}{'FIRST 100':>12}{'LAST 100':>12}{'RATIO':>9}{'ALL':>12}")
    for _ in range(options.rounds):
        for library in libraries:
            times = times_of_loop(library, options.waits)
            first, last, whole = times[100] - times[0], times[-1] - times[-101], times[-1] - times[0]
            print(f"{library.name:<12}{first:>10.2f} s{last:>10.2f} s{last / first:>9.2f}{whole:>10.1f} s", flush=True)


def report_chain(libraries: list[Library], options: argparse.Namespace) -> None:
    measured: dict[str, list[Figures]] = {library.name: [] for library in libraries}
    for number in range(1, options.rounds + 1):
        for library in libraries:
            figures = measure(library, options)
            measured[library.name].append(figures)
            print(f"round {number}, {library.name}: {figures.steps_per_second:.0f} steps/s", file=sys.stderr)

    print(f"{'WORKER':<12}{'STEPS/S':>9}{'LEAST':>9}{'MOST':>9}{'RATIO':>9}{'WORKER CPU/STEP':>18}")
    base = statistics.median(figures.steps_per_second for figures in measured[libraries[0].name])
    for name, rounds in measured.items():
        speeds = [figures.steps_per_second for figures in rounds]
        speed = statistics.median(speeds)
        cpu = statistics.median(figures.worker_us_per_step for figures in rounds)
        print(f"{name:<12}{speed:>9.0f}{min(speeds):>9.0f}{max(speeds):>9.0f}{speed / base:>9.2f}{cpu:>15.0f} µs")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/conformance.sh bench", description=__doc__)
    parser.add_argument(
        "--library",
        action="append",
        type=Library.parse,
        metavar="NAME[=COMMAND]",
        help="may be repeated; ratios compare with the first (default: all of this repository)",
    )
    for flag, default, meaning in [
        ("--rounds", 3, "measurements of each library"),
        ("--runs", 8000, "runs of ten steps in each measurement"),
        ("--concurrency", 1024, "runs at a time"),
        ("--slots", 1024, "tasks that the worker takes at a time"),
        ("--shards", 4, "shards of the cluster"),
    ]:
        parser.add_argument(flag, type=int, default=default, help=f"{meaning} (default: {default})")
    parser.add_argument(
        "--waits",
        type=int,
        nargs="?",
        const=2000,
        metavar="STEPS",
        help="times the first and the last 100 steps of a function that waits after each (default: 2000 steps)",
    )
    options = parser.parse_args()
    if options.waits is not None and options.waits < 200:
        parser.error("--waits needs at least 200 steps")
    # The Rust program lacks the call `repeat`.
    names = [name for name in COMMANDS if not options.waits or name != "rust"]
    libraries: list[Library] = options.library or [Library.parse(name) for name in names]
    (report_waits if options.waits else report_chain)(libraries, options)


if __name__ == "__main__":
    main()
