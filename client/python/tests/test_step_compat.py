"""`QUORUS_STEP_COMPAT`: the steps of version 0.3.0."""

import asyncio
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from decimal import Decimal

import pytest
from support import PATIENCE, failure_of

import quorus

VARIABLE = "QUORUS_STEP_COMPAT"


@pytest.fixture(autouse=True)
def _compat(_isolated, monkeypatch):
    monkeypatch.setenv(VARIABLE, "0.3")


def fail_once(ctx, error):
    if ctx.attempt == 1:
        raise error
    return "done"


def test_results_are_json_unless_they_are_annotated(worker, start):
    seen = []

    def fee() -> Decimal:
        return Decimal("0.25")

    @worker.task
    def work(ctx):
        seen.append([ctx.step("plain", lambda: {4: (date(2020, 2, 3), b"x", ctx.attempt)}), ctx.step("fee", fee)])
        fail_once(ctx, OSError())

    worker.start()
    start(work, attempts=2).result(timeout=PATIENCE)
    assert seen == [[{"4": ["2020-02-03", "x", 1]}, Decimal("0.25")]] * 2


def test_a_caught_error_is_the_original_and_its_step_is_called_again(worker, start):
    error, seen, calls = subprocess.CalledProcessError(3, "make"), [], []

    @worker.task
    async def work(ctx):
        seen.extend(await asyncio.gather(ctx.step("build", fail_once, ctx, error), return_exceptions=True))
        await ctx.step("report", calls.append, ctx.attempt)
        fail_once(ctx, seen[0])

    worker.start()
    start(work, attempts=2).result(timeout=PATIENCE)
    assert (seen, calls) == ([error, "done"], [1])


def test_a_thread_gets_its_error_while_another_step_runs(worker, start):
    began, caught = threading.Event(), threading.Event()

    @worker.task
    def work(ctx):
        with ThreadPoolExecutor(2) as pool:
            slow = pool.submit(ctx.step, "slow", lambda: began.set() or caught.wait(PATIENCE))
            began.wait(PATIENCE)
            error = pool.submit(ctx.step, "quick", fail_once, ctx, KeyError()).exception()
            caught.set()
            return [type(error).__name__, slow.result()]

    worker.start()
    assert start(work).result(timeout=PATIENCE) == ["KeyError", True]


def test_a_function_with_a_journal_goes_on_as_it_began(worker, start, monkeypatch):
    monkeypatch.delenv(VARIABLE)

    @worker.task
    def work(ctx):
        first = ctx.step("first", lambda: (ctx.attempt,))
        monkeypatch.setenv(VARIABLE, "0.3")
        ctx.wait(0.01)
        return repr(first + ctx.step("second", lambda: (2,)))

    worker.start()
    assert start(work).result(timeout=PATIENCE) == "(1, 2)"


def test_a_wait_and_an_unknown_value_name_the_variable(worker, start, monkeypatch):
    @worker.task
    def work(ctx):
        ctx.wait(1)

    worker.start()
    assert VARIABLE in failure_of(start(work)).message
    monkeypatch.setenv(VARIABLE, "yes")
    with pytest.raises(quorus.ConfigError, match=VARIABLE):
        quorus.Worker()
