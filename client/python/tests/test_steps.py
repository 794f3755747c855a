"""Durable functions."""

import asyncio
import contextlib
import signal
import sys
import threading
from dataclasses import dataclass

import pytest
from support import LIBRARY, PATIENCE, failure_of, lines_of, running, until

import quorus


@dataclass
class Receipt:
    number: int


def test_after_kill_9_recorded_steps_are_not_called_again(quorus_cluster, start, name, tmp_path):
    notes, go_on = tmp_path / "notes", tmp_path / "go-on"
    command = [sys.executable, LIBRARY / "tools/conformance.py", "worker", "--queue", name]
    variables = {"QUORUS_ENDPOINTS": quorus_cluster.endpoints[0], "QUORUS_WORKER_NAME": name}
    run = start("steps", {"notes": notes, "until": go_on})
    with running(*command, **variables) as first:
        until(lambda: "waiting 1" in lines_of(notes))
    assert first.returncode == -signal.SIGKILL
    go_on.touch()
    with running(*command, **variables) as second:
        assert run.result(timeout=PATIENCE) == ["one", "two", "three"]
        second.terminate()
        assert second.wait(PATIENCE) == 0
    assert lines_of(notes) == ["one", "two", "waiting 1", "waiting 2", "three"]


def test_each_attempt_gets_the_same_typed_results(worker, start):
    calls, seen = [], []

    def charge(cents, *, fee) -> Receipt:
        calls.append("charge")
        return Receipt(cents + fee)

    def mail(attempt) -> None:
        calls.append("mail")
        if attempt == 1:
            raise ConnectionError

    @worker.task
    def checkout(ctx):
        seen.append([ctx.step("charge", charge, 2**60, fee=1), ctx.step("pair", lambda: (1, None))])
        ctx.step("mail", mail, ctx.attempt)
        if ctx.attempt == 2:
            raise ConnectionError

    worker.start()
    run = start(checkout, attempts=3)
    run.result()
    assert calls == ["charge", "mail", "mail"]
    assert seen == [[Receipt(2**60 + 1), (1, None)]] * 3
    assert [(entry.name, entry.value) for entry in run.journal("work")] == [
        ("charge", {"number": 2**60 + 1}),
        ("pair", {"quorus.tuple": [1, None]}),
        ("mail", None),
    ]


@pytest.mark.parametrize(
    ("later", "message"),
    [
        (["a", "c", "b", "d"], "step 2 is `c`, but an earlier attempt recorded `b` there"),
        (["a"], "returned before step 2, where an earlier attempt recorded `b`"),
        ([], "returned before step 1"),
    ],
)
def test_a_changed_order_fails_and_calls_nothing_even_if_it_is_caught(worker, start, later, message):
    calls = []

    @worker.task
    def changing(ctx):
        for step in later if ctx.attempt > 1 else ["a", "b"]:
            with contextlib.suppress(Exception):
                ctx.step(step, calls.append, step)
        if ctx.attempt == 1:
            raise ConnectionError

    worker.start()
    failure = failure_of(start(changing, attempts=5))
    assert (failure.type, failure.retryable, calls) == ("StepOrderChanged", False, ["a", "b"])
    assert message in failure.message


def test_concurrent_steps_keep_their_positions(worker, start):
    calls = []

    async def fetch(number, attempt) -> Receipt:
        calls.append(number)
        if (number, attempt) == (0, 1):
            raise ConnectionError
        return Receipt(number)

    @worker.task
    async def gather(ctx):
        steps = [ctx.step("fetch", fetch, number, ctx.attempt) for number in range(4)]
        results = await asyncio.gather(*steps, return_exceptions=True)
        return [receipt.number for receipt in results]

    worker.start()
    assert start(gather, attempts=2).result() == [0, 1, 2, 3]
    assert calls == [0, 1, 2, 3, 0]


@pytest.mark.parametrize(
    ("body", "kind", "message"),
    [
        (lambda ctx: ctx.step("a", lambda: ctx.step("b", int)), "InvalidStep", "can't nest"),
        (lambda ctx: (ctx.step("a", int), ctx.checkpoint(1)), "InvalidStep", "ctx.checkpoint would replace"),
        (lambda ctx: (ctx.checkpoint(1), ctx.step("a", int)), "InvalidStep", "can't read the task's checkpoint"),
        (lambda ctx: ctx.step("a", lambda: object()), "InvalidOutput", "step `a`"),
        (lambda ctx: ctx.step("a", lambda: "x" * 2**21), "CheckpointRefused", "step `a`"),
        (lambda ctx: ctx.step("a", lambda: b"\xff" * 2**21), "CheckpointRefused", "step `a`"),
    ],
)
def test_what_cannot_be_recorded_fails_for_good(worker, start, body, kind, message):
    worker.task("work")(body)
    worker.start()
    failure = failure_of(start("work", attempts=3))
    assert (failure.type, failure.retryable) == (kind, False)
    assert message in failure.message


def test_a_stopping_attempt_records_its_step_and_begins_no_other(make_worker, start):
    began, calls = threading.Event(), []

    def work(ctx):
        def slow():
            calls.append(("slow", ctx.attempt))
            began.set()
            until(lambda: ctx.cancellation)

        ctx.step("slow", slow)
        ctx.step("next", calls.append, ("next", ctx.attempt))

    first, second = make_worker(), make_worker()
    first.task(work)
    second.task(work)
    first.start()
    run = start(work)
    assert began.wait(PATIENCE)
    first.stop(grace=0)
    second.start()
    run.result()
    assert calls == [("slow", 1), ("next", 2)]


def test_only_async_tasks_call_async_steps(worker, start):
    worker.task("work")(lambda ctx: ctx.step("nap", asyncio.sleep, 0))
    worker.start()
    with pytest.raises(quorus.RunFailed, match="only an async task"):
        start("work").result()
