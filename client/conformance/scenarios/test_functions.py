"""Durable functions: their journals, waits, child runs and undo. The tests with `--long` have the large numbers."""

import json
import time
from datetime import datetime

import pytest

from harness import until


def start(suite, queue, calls, *, undo=False):
    """Starts a run of the task `durable`."""
    children = {"children": ["conformance-child"]}
    compensate = {"compensate": {"task": {"type": "durable.undo", "queue": queue}, "with": "${self.with}"}}
    return suite.task("durable", queue, step=compensate if undo else {}, task=children, calls=calls)


def signal(task, name, value):
    task.cluster.quorus("runs", "signal", task.run_id, name, "--payload", json.dumps(value))


def journal(task):
    return task.cluster.read("runs", "journal", task.run_id)["events"]


def until_suspended(task, count=1):
    until(f"{task.run_id} is suspended", lambda: task.outcomes().count("suspended") >= count)


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


def test_a_function_waits_for_times_signals_and_children(suite, library):
    calls = [
        {"step": "one"},
        {"publish": "status", "value": {"stage": 1}},
        {"receive": ["go", "stop"]},
        {"receive": ["go"], "ms": 1},
        {"wait": 1},
        {"child": "conformance-child", "input": 21},
        {"child": "conformance-child", "input": 0},
        {"step": "two"},
    ]
    task = start(suite, library.name, calls)
    until_suspended(task)
    assert 'a signal "go" or "stop"' in suite.cluster.quorus("runs", "why", task.run_id)
    assert suite.cluster.read("runs", "journal", task.run_id, "--published", "status") == {"stage": 1}
    signal(task, "stop", 7)
    output = task.ended()["output"]
    assert output == ["one", None, {"name": "stop", "value": 7}, None, None, 42, {"failed": "Zero"}, "two"]
    assert task.notes() == ["one", "two"]
    assert "signal stop from suite" in suite.cluster.quorus("runs", "describe", task.run_id)


def test_a_signal_is_received_once_although_the_worker_dies(suite, library):
    queue, name = f"{library.name}-own", suite.name("crew")
    gate = suite.folder / suite.name("gate")
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name) as first:
        task = start(suite, queue, [{"receive": ["go"]}, {"hold": str(gate)}, {"receive": ["go"]}])
        until_suspended(task)
        signal(task, "go", 1)
        task.wait_for("holding 2", first)
        signal(task, "go", 2)
        first.kill()
    gate.touch()
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name):
        assert task.ended()["output"] == [{"name": "go", "value": 1}, None, {"name": "go", "value": 2}]


def test_a_cancelled_function_is_undone_backwards(suite, library):
    if library.name == "rust":
        pytest.skip("the Rust program has no undo")
    calls = [{"step": "one", "undo": True}, {"step": "two"}, {"step": "three", "undo": True}, {"wait": 3_600_000}]
    task = start(suite, library.name, calls, undo=True)
    until_suspended(task)
    suite.cluster.quorus("runs", "cancel", task.run_id)
    assert task.ended()["status"] == "cancelled"
    assert task.notes() == ["one", "two", "three", "undo three", "undo one"]


def test_a_step_whose_worker_dies_in_the_last_attempt_is_undone(suite, library):
    if library.name == "rust":
        pytest.skip("the Rust program has no undo")
    queue, name = f"{library.name}-own", suite.name("crew")
    never = str(suite.folder / suite.name("never"))
    calls = [{"step": "one", "add_undo": True}, {"step": "two", "add_undo": True, "until": never}]
    compensate = {"task": {"type": "durable.undo", "queue": queue}, "with": "${self.with}"}
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name) as first:
        task = suite.task("durable", queue, step={"compensate": compensate}, task={"on_crash": "fail"}, calls=calls)
        task.wait_for("two", first)
        first.kill()
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name):
        assert task.ended()["status"] == "failed"
    assert task.notes() == ["one", "two", "undo two", "undo one"]


def test_a_journal_is_larger_than_a_message_and_has_a_limit(suite, library):
    large = {"step": "large", "bytes": 1_000_000}
    task = start(suite, library.name, [*[large] * 7, {"wait": 1}, *[large] * 10])
    failure = task.ended()["failure"]
    assert failure["type"] == "CheckpointRefused" and "16 MiB" in failure["message"]
    # Encryption makes each result a third longer, so twelve fit.
    assert task.notes() == ["large"] * 13


@pytest.mark.long
def test_a_sleeping_function_survives_twenty_restarts_of_its_worker(suite, library):
    queue = f"{library.name}-own"
    with suite.worker(library, queue):
        task = start(suite, queue, [{"step": "one"}, {"receive": ["go"]}, {"wait": 2000}, {"step": "two"}])
        until_suspended(task)
    for _ in range(20):
        with suite.worker(library, queue) as worker:
            assert suite.task("echo", queue).ended()["status"] == "succeeded"
            worker.kill()
    with suite.worker(library, queue):
        signal(task, "go", 1)
        assert task.ended()["status"] == "succeeded"
    assert (task.outcomes(), task.notes()) == (["suspended", "suspended", "succeeded"], ["one", "two"])
    nap = journal(task)[2]["journal"]
    assert seconds(nap["ended_at"]) - seconds(nap["started_at"]) >= 1.999


@pytest.mark.long
def test_a_thousand_results_are_stored_once(suite, library, record_property):
    began = time.monotonic()
    task = start(suite, library.name, [{"step": "s", "bytes": 4096}] * 1000)
    assert task.ended()["status"] == "succeeded"
    ends = [seconds(event["time"]) for event in journal(task)]
    assert len(ends) == 1000
    # Without keys, the history shows all values as they are stored.
    stored = len(json.dumps(task.events()))
    assert stored < 8_000_000
    figures = f"{stored} bytes; first 100: {ends[100] - ends[0]:.2f} s; last 100: {ends[-1] - ends[-101]:.2f} s"
    record_property("figures", f"{figures}; all: {time.monotonic() - began:.1f} s")
