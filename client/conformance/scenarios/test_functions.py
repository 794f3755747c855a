"""What vectors can't say about durable functions: versions of their workflows, and sizes of their journals."""

import json
import time
from datetime import datetime

import pytest

from harness import checked, until


def start(suite, queue, calls):
    return suite.task("durable", queue, calls=calls)


def signal(task, name, value):
    task.cluster.quorus("runs", "signal", task.run_id, name, "--payload", json.dumps(value))


def journal(task):
    return task.cluster.read("runs", "journal", task.run_id)["events"]


def until_suspended(task):
    until(f"{task.run_id} is suspended", lambda: "suspended" in task.outcomes())


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


@pytest.mark.not_rust
def test_no_caller_changes_the_runs_of_others(suite, library):
    call = suite.cluster.call

    def started(*timeout_ms):
        """No worker serves these runs."""
        run_id = suite.name("caller")
        checked(suite.call(library, "start-function", run_id, *timeout_ms, stdin='{"notes": "", "calls": []}'))
        return lambda: call("RunService/GetRun", run_id=run_id)["run"]

    def latest():
        return call("WorkflowService/GetWorkflow", name="durable")["workflow"]["workflow"]

    first = started()
    deployed = latest()
    deployed["spec"]["timeout"] = f"{next(suite.numbers) + 3600}s"
    deployed = call("WorkflowService/ApplyWorkflow", workflow=deployed)["workflow"]["workflow"]
    hasty, older = started("100"), started()
    until("the run with the timeout has failed", lambda: hasty()["status"] == "failed")
    assert (older()["status"], older()["workflow_version"]) == ("running", first()["workflow_version"])
    assert latest()["spec"] == deployed["spec"]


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
