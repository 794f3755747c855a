"""Durable functions that wait, publish and are undone, with a real node."""

import asyncio
import os
import subprocess
import threading
import time
from datetime import timedelta
from pathlib import Path

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import PATIENCE, ROOT, failure_of, until
from test_secrets import KEYS

import quorus
from quorus import _tracing
from quorus._client import transport
from quorus.testing import Send, play


def waits(client, run, step="main"):
    """Waits until the function is suspended, and returns the state of its step."""

    def state():
        steps = client.call("RunService/GetRun", run_id=run.id).run.steps
        return next((one for one in steps if one.step == step and one.journal.wait), None)

    return until(state)


def why(cluster, run):
    command = [Path(os.environ["QUORUS_PROGRAMS"]) / "quorus", "runs", "why", run.id]
    variables = {"QUORUS_ENDPOINTS": cluster.endpoints[0]}
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False).stdout


def test_sleeping_functions_hold_no_slot_and_can_be_read_without_a_worker(quorus_cluster, make_worker, client, name):
    worker = make_worker(concurrency=1)

    @worker.task(name)
    async def sleeper(number: int, ctx: quorus.AsyncContext):
        await ctx.publish("number", None)
        await ctx.publish("number", number)
        await ctx.receive("alarm", timedelta(days=1))

    other = worker.task(f"{name}-other")(lambda: "done")
    with worker:
        runs = [client.start(sleeper, number) for number in range(10)]
        assert all(waits(client, run) for run in runs)
        assert client.start(other).result(timeout=PATIENCE) == "done"
    assert (runs[7].state("number", int), runs[7].state("unknown")) == (7, None)
    assert "alarm" in why(quorus_cluster, runs[7])
    for run in runs:
        run.terminate()
    assert list(runs[7].follow("number")) == [None, 7]


def test_each_signal_is_received_once_and_each_attempt_sees_the_same(worker, client, name):
    seen, holding, go_on = [], threading.Event(), threading.Event()

    @worker.task(name, retry={"initial_interval": "1ms"})
    def listen(ctx):
        got = [ctx.receive("late", 0.01)]
        ctx.step("hold", lambda: holding.set() or go_on.wait(PATIENCE))
        for _ in range(3):
            got.append(ctx.receive(["a", "b"]).value)
            if got not in seen:
                seen.append(list(got))
                raise ConnectionError
        return [*got, ctx.receive("late").value]

    run = client.start(listen)
    run.signal("b", 1)
    worker.start()
    assert holding.wait(PATIENCE)
    run.signal("late", "kept")
    run.signal("a", 2)
    go_on.set()
    until(lambda: len(seen) == 2)
    waits(client, run)
    run.signal("a", 3)
    assert run.result(timeout=PATIENCE) == [None, 1, 2, 3, "kept"]


def test_children_share_the_slot_the_trace_and_the_cancellation(make_worker, client, name, monkeypatch):
    worker, spans, provider = make_worker(concurrency=1), InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    monkeypatch.setattr(_tracing, "_tracer", lambda _: provider.get_tracer("test"))

    @worker.task(f"{name}-child")
    def child(order: str, ctx):
        if order == "fail":
            raise quorus.TaskError("Refused", retryable=False)
        return ctx.step("upper", order.upper) if order == "go" else ctx.publish("id", 1) or ctx.receive("never")

    @worker.task(name, children=[child])
    def parent(order: str, ctx):
        try:
            return ctx.child(child, order)
        except quorus.ChildFailed as error:
            return error.type

    worker.start()
    with provider.get_tracer("test").start_as_current_span("caller"):
        caller = trace.get_current_span().get_span_context().trace_id
        assert client.start(parent, "go").result(timeout=PATIENCE) == "GO"
    traced = {span.name for span in spans.get_finished_spans() if span.context.trace_id == caller}
    assert traced == {"caller", f"task {name}", f"task {name}-child", "step upper"}
    assert client.start(parent, "fail").result(timeout=PATIENCE) == "Refused"
    run = client.start(parent, "wait")
    (waiting,) = until(lambda: list(client.list_runs(f"workflow={name}-child status=running")))
    until(lambda: client.run(waiting.id).state("id"))
    run.cancel()
    assert client.run(waiting.id).wait(timeout=PATIENCE).status == "cancelled"


@pytest.mark.parametrize("during", ["wait", "step"])
def test_a_cancelled_saga_is_undone_once_in_reverse_order(worker, client, name, during):
    undone, began = [], threading.Event()

    async def release(result: str, order: str):
        undone.append(f"{result} of {order}")

    @worker.task(name, undo=[release])
    async def saga(order: str, ctx: quorus.AsyncContext):
        async def charge():
            began.set()
            await asyncio.to_thread(until, lambda: during == "wait" or ctx.cancellation)
            return "money"

        await ctx.with_undo(release).step("reserve", str, "stock")
        await ctx.with_undo(release).step("charge", charge)
        await ctx.wait(3600)

    worker.start()
    run = client.start(saga, "ann")
    assert waits(client, run) if during == "wait" else began.wait(PATIENCE)
    run.cancel()
    assert run.wait(timeout=PATIENCE).status == "cancelled"
    assert undone == ["money of ann", "stock of ann"]


def test_an_undo_needs_a_compensation(worker, start):
    def release(): ...

    worker.task("work", undo=[release])(lambda ctx: ctx.with_undo(release).step("a", int))
    worker.start()
    assert "work.undo" in failure_of(start("work")).message


def test_a_node_writes_the_journal_that_play_writes(worker, client, name, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "examples/durable-functions/python")
    import subscription

    monkeypatch.setattr(subscription, "add_months", lambda time, months: time + months * timedelta(milliseconds=20))
    plan = subscription.Plan("ann", 900, months=12)
    played = play(subscription.subscription, plan, signals=[Send("price", 1100)])
    run = client.start(
        worker.task(name)(lambda plan, ctx: subscription.subscription(subscription.Plan(**plan), ctx)), plan
    )
    run.signal("price", 1100)
    worker.start()
    assert run.result(timeout=PATIENCE) == played.result()

    def shape(journal):
        return [(entry.kind, entry.name, entry.signal, entry.name != "now" and entry.value) for entry in journal]

    assert shape(run.journal()) == shape(played.journal)


def test_steps_in_a_checkpoint_go_on_in_the_journal(worker, start):
    @worker.task
    def work(ctx):
        if ctx.attempt == 1:
            ctx.checkpoint({"quorus.steps": [{"name": "a", "result": 1}, {"name": "b"}, {"name": "c", "result": 3}]})
            raise quorus.Released
        results = [ctx.step(name, int, ctx.attempt * 10) for name in "abcd"]
        ctx.wait(0)
        return results

    worker.start()
    run = start(work)
    assert run.result(timeout=PATIENCE) == [1, 20, 3, 20]
    assert [entry.name for entry in run.journal("work")] == ["b", "d", "wait"]


def test_a_journal_may_be_larger_than_a_message_of_a_client(worker, client, name):
    @worker.task(name)
    async def large(ctx):
        parts = await asyncio.gather(*[ctx.step("part", lambda: "x" * 1_500_000) for _ in range(6)])
        await ctx.wait(0)
        return sum(map(len, parts))

    worker.start()
    run = client.start(large)
    assert run.result(timeout=PATIENCE) == 9_000_000
    assert [len(entry.value or "") for entry in run.journal()] == [1_500_000] * 6 + [0]


def test_a_journal_has_no_secret_and_no_encrypted_value(quorus_cluster, client, make_worker, start, monkeypatch):
    monkeypatch.setenv("QUORUS_SECRET_TOKEN", "open-sesame")
    encryption = quorus.Encryption(KEYS, fields=["card"])
    worker = make_worker(encryption=encryption)

    @worker.task
    def pay(order, ctx):
        read = ctx.step("read", lambda: list(order.values()))
        with pytest.raises(KeyError) as caught:
            ctx.step("fail", lambda: {}[f"{order['card']} {order['token']}"])
        ctx.publish("order", order)
        return {"card": [read, str(caught.value), ctx.receive("card").value]}

    worker.start()
    with quorus_cluster.client(encryption=encryption) as knowing:
        workflow = quorus.Workflow(worker._settings.queues[0])
        given = {"card": quorus.expr("input.card"), "token": quorus.expr("secrets.token")}
        workflow.output = workflow.step("main", pay, given).output
        knowing.apply(workflow)
        run = knowing.start(workflow, {"card": "card-4111"})
        run.signal("card", {"card": "card-4112"})
        assert run.result(timeout=PATIENCE)["card"] == [["card-4111", "***"], "'*** ***'", {"card": "card-4112"}]
        assert run.state("order") == {"card": "card-4111", "token": "***"}
    stored = str(client.run(run.id).journal())
    assert "card-411" not in stored
    assert "sesame" not in stored


def test_a_function_does_not_replace_another_workflow(worker, client, name, start):
    function = worker.task(name)(lambda: None)
    start(function).terminate()
    for call in (client.apply, client.start):
        with pytest.raises(quorus.ConfigError, match="not replaced"):
            call(function)


def test_a_key_that_may_not_apply_starts_a_function(quorus_cluster, worker, client, name, monkeypatch):
    async def refuse(*_):
        raise quorus.ApiError("PERMISSION_DENIED", "no")

    function = worker.task(name)(lambda: "done")
    worker.start()
    client.apply(quorus.Workflow.of(function, timeout="1h"))
    monkeypatch.setattr(quorus.AsyncClient, "_apply", refuse)
    assert client.start(function).result(timeout=PATIENCE) == "done"


def test_a_blocked_event_loop_does_not_count_against_a_call(quorus_cluster, monkeypatch):
    monkeypatch.setattr(transport, "_BLOCKED_AFTER", 0.05)

    async def main():
        async with quorus_cluster.async_client(timeout=1) as client:
            asyncio.get_running_loop().call_soon(time.sleep, 1.2)
            await client.call("RunService/ListRuns")

    asyncio.run(main())


def test_each_attempt_catches_a_failure_as_it_is_recorded(worker, start, monkeypatch):
    monkeypatch.setenv("QUORUS_SECRET_TOKEN", "open-sesame")
    seen = []

    def fail(token):
        raise quorus.TaskError("QuorusDown", "long " * 2000, details={"token": token})

    @worker.task
    def catching(token, ctx):
        try:
            ctx.step("fail", fail, token)
        except quorus.StepFailed as error:
            seen.append((error.type, error.details, error.message))
        ctx.wait(0)

    worker.start()
    start(catching, given="secrets.token").result(timeout=PATIENCE)
    assert seen == [("QuorusDown", {"token": "***"}, seen[-1][2])] * 2
