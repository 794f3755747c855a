"""How attempts end, and what a worker does when it is refused, stopped or killed."""

import json
import time

import pytest

from harness import Gate, checked, until


@pytest.mark.parametrize(("retryable", "attempts"), [(True, 2), (False, 1)], ids=["retryable", "permanent"])
def test_a_failure_keeps_its_type_and_decides_about_retries(suite, library, retryable, attempts):
    task = suite.task("fail", library.name, type="CardDeclined", message="the bank said no", retryable=retryable)
    result = suite.result(library, task.run_id)
    assert (result["status"], result["type"]) == ("failed", "CardDeclined")
    assert "the bank said no" in result["message"]
    assert task.outcomes() == ["failed"] * attempts


def test_a_task_of_an_unknown_type_waits_and_lets_others_pass(suite, library):
    unknown = suite.task("unknown", library.name)
    known = suite.task("fail", library.name, type="CardDeclined", message="no", retryable=False)
    assert known.ended()["failure"]["type"] == "CardDeclined"
    why = suite.cluster.read("runs", "why", unknown.run_id)
    assert 'that knows the type "unknown": its workers know only' in why["waiting"][0]["reason"]


def test_a_refusal_keeps_its_reason(suite, library):
    ended = suite.call(library, "cancel", "no-such-run")
    assert (ended.returncode, json.loads(ended.stdout)) == (1, {"error": "RUN_NOT_FOUND"})


def test_cancelling_a_run_stops_its_task(suite, library):
    task = suite.task("hold", library.name)
    task.wait_for("begin 1")
    checked(suite.call(library, "cancel", task.run_id))
    assert suite.result(library, task.run_id) == {"status": "cancelled"}
    assert task.notes() == ["begin 1", "stopped 1"]
    assert task.outcomes() == ["cancelled"]


def test_a_worker_ends_if_its_key_may_not_execute_tasks(suite, library):
    with suite.worker(library, f"{library.name}-own", QUORUS_KEY=suite.cluster.variables["QUORUS_KEY"]) as worker:
        assert worker.wait() > 0


def test_after_a_kill_the_recorded_steps_are_not_called_again(suite, library):
    queue = f"{library.name}-own"
    # With the same name, the second worker need not wait for the end of the first one's lease.
    name = suite.name("crew")
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name) as first:
        task = suite.task("steps", queue)
        task.wait_for("waiting 1", first)
        first.kill()
    with suite.worker(library, queue, QUORUS_WORKER_NAME=name) as second:
        task.wait_for("waiting 2", second)
        task.let_end()
        assert task.ended()["output"] == ["one", "two", "three"]
    assert task.notes() == ["one", "two", "waiting 1", "waiting 2", "three"]


def test_a_worker_that_is_terminated_lets_its_task_end(suite, library):
    queue = f"{library.name}-own"
    with suite.worker(library, queue) as worker:
        task = suite.task("hold", queue)
        task.wait_for("begin 1", worker)
        worker.popen.terminate()
        assert task.outcomes() == []
        task.let_end()
        assert worker.wait() == 0
    assert task.ended()["output"] == 1


@pytest.mark.not_rust
def test_a_worker_that_is_terminated_releases_a_task_that_is_on_its_way(suite, library):
    queue, call, gate = f"{library.name}-own", suite.cluster.call, Gate(suite.cluster.nodes[1]["grpc"])
    workflow = suite.apply([{"id": "only", "task": {"type": "echo", "queue": queue}, "with": 1}], "${1}")
    gate.open()

    def events():
        return call("RunService/GetRunHistory", run_id=workflow)["events"]

    with suite.worker(library, queue, QUORUS_ENDPOINTS=gate.endpoint) as worker:
        assert suite.task("echo", queue).ended()["status"] == "succeeded"
        # The worker has got the answer to its outcome by then, and is idle.
        time.sleep(0.2)
        gate.answers_pass.clear()
        call("RunService/StartRun", workflow=workflow, run_id=workflow, request_id=workflow)
        until("the task is leased", lambda: any(event["type"] == "step_leased" for event in events()))
        worker.popen.terminate()
        time.sleep(0.05)
        gate.answers_pass.set()
        assert worker.wait() == 0
    outcomes = [event["outcome"] for event in events() if event["type"] == "attempt_ended"]
    assert outcomes in (["released"], ["succeeded"])


@pytest.fixture(scope="module")
def blocking(suite):
    """A task of each library that blocks for longer than a lease. They all block at the same time."""
    ms = int(suite.beyond_lease_seconds * 1000)
    return {library.name: suite.task("block", library.name, ms=ms) for library in suite.libraries}


def test_a_task_that_blocks_its_event_loop_keeps_its_lease(suite, blocking, library):
    task = blocking[library.name]
    assert suite.result(library, task.run_id) == {"status": "succeeded", "output": 1}
    assert task.outcomes() == ["succeeded"]
