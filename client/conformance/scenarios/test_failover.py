"""A node freezes or dies during a task. It leads the shard, and has the streams of the worker and the watch."""

import contextlib
import signal
import time
from types import SimpleNamespace

import pytest

from harness import Gate, until


@pytest.fixture(scope="module", params=[signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "killed"])
def outage(request, suite):
    """One outage for all libraries. It lasts until all tests about it have ended."""
    cluster = suite.cluster
    victim = cluster.leader()
    # The gates are closed at first, so each program has to connect to the victim.
    gates = [Gate(node["grpc"]) for number, node in cluster.nodes.items() if number != victim]
    endpoints = ",".join([cluster.endpoints[victim], *(gate.endpoint for gate in gates)])
    # A round over these takes longer than a lease.
    stalled = [Gate(cluster.nodes[victim]["grpc"]) for _ in range(6)]
    survivor = next(endpoint for number, endpoint in cluster.endpoints.items() if number != victim)
    one_of_many = ",".join([survivor, *(gate.endpoint for gate in stalled)])
    with contextlib.ExitStack() as stack:
        tasks, watches, elsewhere = {}, {}, {}
        for library in suite.libraries:
            queue = f"{library.name}-elsewhere"
            worker = stack.enter_context(suite.worker(library, queue, QUORUS_ENDPOINTS=one_of_many))
            task = elsewhere[library.name] = suite.task("hold", queue)
            stack.callback(task.let_end)
            task.wait_for("begin 1", worker)
        for library in suite.libraries:
            queue = f"{library.name}-own"
            worker = stack.enter_context(suite.worker(library, queue, QUORUS_ENDPOINTS=endpoints))
            task = tasks[library.name] = suite.task("hold", queue)
            stack.callback(task.let_end)
            watch = stack.enter_context(suite.spawn(library, "watch", task.run_id, QUORUS_ENDPOINTS=endpoints))
            watches[library.name] = watch
            task.wait_for("begin 1", worker)
            until("the watch has shown an event", watch.out.read_text, watch)
        for gate in gates:
            gate.open()
        for gate in stalled:
            gate.stall()
        cluster.send(victim, request.param)
        if request.param == signal.SIGSTOP:
            stack.callback(cluster.send, victim, signal.SIGCONT)
        others = [endpoint for number, endpoint in cluster.endpoints.items() if number != victim]
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(cluster.variables, "QUORUS_ENDPOINTS", ",".join(others))
            # A worker that has not found another node by now has lost its lease.
            time.sleep(suite.beyond_lease_seconds)
            for task in [*tasks.values(), *elsewhere.values()]:
                task.let_end()
            yield SimpleNamespace(tasks=tasks, watches=watches, elsewhere=elsewhere, endpoints=endpoints)


def test_the_task_needs_one_attempt(outage, library):
    task = outage.tasks[library.name]
    assert task.ended()["output"] == 1
    assert task.notes() == ["begin 1"]


def test_a_worker_leaves_a_living_node_only_for_one_that_answers(outage, library):
    task = outage.elsewhere[library.name]
    assert task.ended()["output"] == 1
    assert task.notes() == ["begin 1"]


def test_the_watch_shows_each_event_once(outage, library):
    watch, task = outage.watches[library.name], outage.tasks[library.name]
    assert watch.wait() == 0, watch.err.read_text()
    assert [int(line) for line in watch.out.read_text().split()] == [event["sequence"] for event in task.events()]


def test_a_new_client_gets_past_the_node(suite, outage, library):
    result = suite.result(library, outage.tasks[library.name].run_id, QUORUS_ENDPOINTS=outage.endpoints)
    assert result["status"] == "succeeded"
