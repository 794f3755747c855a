"""Measures `quorus bench chain` with the worker of each library, in alternating rounds."""

import argparse
import json
import resource
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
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
    options = parser.parse_args()
    libraries: list[Library] = options.library or [Library.parse(name) for name in COMMANDS]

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


if __name__ == "__main__":
    main()
