"""What vectors can't say about durable functions: versions of their workflows, and sizes of their journals."""

import base64
import json
import os
import time
from datetime import datetime

import pytest
from player import Function

from harness import checked, until

pytestmark = pytest.mark.slow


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


@pytest.mark.not_rust
@pytest.mark.parametrize("repairable", [True, False])
def test_only_an_apply_moves_the_latest_version_of_a_repairable_function(suite, library, repairable):
    """Without the option, a start deploys its definition, as programs of 0.4.0 expect."""
    namespace, call = suite.name("deploys"), suite.cluster.call
    workflow = json.loads(suite.definition("durable", [{"id": "main", "task": {"type": "durable"}}], "${1}"))
    workflow["metadata"] |= {"namespace": namespace, "labels": {"function": "durable"}}
    deployed = call("WorkflowService/ApplyWorkflow", workflow=workflow)["workflow"]
    variables = {"QUORUS_NAMESPACE": namespace} | ({"QUORUS_SWAP_OPTIONS": "1"} if repairable else {})
    checked(suite.call(library, "start-function", "older", stdin='{"notes": "", "calls": []}', **variables))
    version = call("RunService/GetRun", namespace=namespace, run_id="older")["run"]["workflow_version"]
    own = call("WorkflowService/GetWorkflow", namespace=namespace, name="durable", version=version)["workflow"]
    latest = call("WorkflowService/GetWorkflow", namespace=namespace, name="durable")["workflow"]
    assert own["digest"] != deployed["digest"]
    assert latest["digest"] == (deployed if repairable else own)["digest"]


def unread(task):
    return task.cluster.call("RunService/GetRun", run_id=task.run_id)["run"].get("unread_signals", 0)


@pytest.mark.not_rust
def test_a_signal_with_a_start_is_not_for_an_open_run_of_another_workflow(suite, library):
    task = start(suite, library.name, [{"receive": ["end"]}])
    other = suite.apply([{"id": "a", "signal": {"name": "go"}}], "${1}")
    arguments, given = ["signal-with-start", other, task.run_id, "go", "first"], '{"input": 1, "value": 1}'
    refused = suite.call(library, *arguments, stdin=given)
    assert (refused.returncode, json.loads(refused.stdout or "{}")) == (1, {"error": "RUN_OF_OTHER_WORKFLOW"})
    assert other in refused.stderr and unread(task) == 0
    signal(task, "end", 1)
    task.ended()
    checked(suite.call(library, *arguments, stdin=given))


@pytest.mark.not_rust
@pytest.mark.parametrize("signal_id", [[], ["first"]], ids=["without an id", "with an id"])
def test_a_caller_who_may_not_see_the_reply_sends_no_question(suite, library, signal_id):
    task = start(suite, library.name, [{"receive": ["question"], "reply": True}])
    until_suspended(task)
    key = suite.cluster.key(suite.name("starter"), "--role=starter")
    refused = suite.call(library, "ask", task.run_id, "question", *signal_id, stdin="1", QUORUS_KEY=key)
    assert refused.returncode == 1 and "may not see data" in refused.stderr
    assert not any(event["type"] == "signal_received" for event in task.events())


@pytest.mark.not_rust
@pytest.mark.parametrize("change", ["a new first key", "encryption"])
def test_sleeping_loops_outlive(suite, library, change):
    def loop(name):
        child = {"child": "conformance-child", "input": len(name)}
        return {"repeat": 3, "calls": [{"receive": [name]}, {"step": "bill"}, child]}

    queue, newer = f"{library.name}-own", suite.folder / suite.name("keys")
    newer.write_text(f"k2:{base64.b64encode(os.urandom(32)).decode()}\n{suite.keys.read_text()}")
    loops = {("a",): loop("a"), ("a", "bb"): {"all": [loop("a"), loop("bb")]}}
    functions = {names: Function(suite, library, queue, {"type": "durable", "calls": [loops[names]]}) for names in loops}

    def next_pass(number):
        for names, function in functions.items():
            for name in names:
                function.signal(name, None)
            children = sorted([len(name), "succeeded"] for name in names * number)
            function.wait_for({"notes": ["bill"] * len(children), "children": children})

    older = {"QUORUS_ENCRYPTION_KEYS": "", "QUORUS_ENCRYPT": ""} if change == "encryption" else {}
    with suite.worker(library, queue, **older):
        for function in functions.values():
            function.start()
        next_pass(1)
    with suite.worker(library, queue, QUORUS_ENCRYPTION_KEYS=str(newer)):
        next_pass(2)
        next_pass(3)
        for function in functions.values():
            function.wait_for({"status": "succeeded"})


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
