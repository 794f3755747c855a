import asyncio
import logging
import math
import threading
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pydantic
import pytest
from support import PATIENCE, failure_of, log_of, until

import quorus


class Line(pydantic.BaseModel):
    item_id: int = pydantic.Field(alias="itemId")


@dataclass
class Order:
    at: datetime
    lines: list[Line] = field(default_factory=list)


def test_inputs_and_outputs_have_the_types_of_annotations(worker, start):
    order = Order(datetime(2026, 1, 2, tzinfo=UTC), [Line(itemId=2**64 - 1), Line(itemId=-(2**63))])
    seen = []

    @worker.task
    def echo(given: Order, ctx):
        seen.append((given, ctx.step_id, ctx.attempt, ctx.labels))
        return given

    worker.start()
    assert start(echo, order, labels={"team": "shop"}).result(Order) == order
    assert seen == [(order, "work", 1, {"team": "shop"})]


def test_only_the_annotations_that_are_used_must_exist_at_run_time(worker, start):
    @worker.task
    def double(number: int, *, pool: Pool = None) -> Answer:  # noqa: F821
        return frozendict(twice=2 * number)

    def take(orders: list[Missing]): ...  # noqa: F821

    with pytest.raises(TypeError, match="is needed at run time, but name 'Missing' is not defined"):
        worker.task(take)
    worker.start()
    assert start(double, 4).result() == {"twice": 8}


def test_an_input_that_does_not_fit_is_not_retried_and_not_shown(worker, start):
    @worker.task
    def take(order: Order):
        raise AssertionError

    worker.start()
    run = start(take, {"at": "4111-card", "lines": [{}]}, attempts=3)
    failure = failure_of(run)
    assert (failure.type, failure.nothing_done, run.describe().steps["work"].attempt) == ("InvalidInput", True, 1)
    assert "lines.0.itemId: Field required" in failure.message
    assert "4111" not in failure.message


@pytest.mark.parametrize(
    ("output", "kind"),
    [
        (lambda: [math.nan], "InvalidOutput"),
        (object, "InvalidOutput"),
        (lambda: "\ud800", "InvalidOutput"),
        (lambda: 2**64, "QuorusInvalidOutput"),
        (lambda: "x" * 2**21, "OutputTooLarge"),
    ],
)
def test_an_output_that_cannot_be_stored_fails_the_step(worker, start, output, kind):
    worker.task("make")(lambda: output())
    worker.start()
    assert failure_of(start("make")).type == kind


def test_bytes_pass_as_payloads(worker, start):
    worker.task("make")(lambda: quorus.Payload(b"\xff\x00", "png"))
    worker.start()
    assert start("make").wait().steps["work"].output == quorus.Payload(b"\xff\x00", "png")


def test_a_task_error_arrives_with_all_its_parts(worker, start):
    async def decline():
        raise quorus.TaskError("Declined", "no \udc80", retryable=False, nothing_done=True, details={"code": 51})

    worker.task(decline)
    worker.start()
    run = start(decline, attempts=3)
    assert failure_of(run) == quorus.Failure("Declined", "no \\udc80", {"code": 51}, False, True)
    with pytest.raises(quorus.RunFailed, match="failed: Declined"):
        run.result()


@pytest.mark.parametrize("error", [KeyError("cart"), SystemExit(3)])
def test_another_exception_is_retried_and_logged_with_its_traceback(worker, start, error):
    @worker.task
    def flaky(ctx):
        if ctx.attempt == 1:
            raise error
        return ctx.attempt

    worker.start()
    run = start(flaky, attempts=2)
    assert run.result() == 2
    assert [event.failure.type for event in run.watch() if event.failure] == [type(error).__name__]
    assert "in flaky" in log_of(run, "Traceback")


def test_a_later_attempt_continues_from_the_last_stored_checkpoint(worker, start):
    @worker.task
    async def count(ctx: quorus.AsyncContext):
        if ctx.attempt > 1:
            return ctx.last_checkpoint(Line).item_id, ctx.last_checkpoint(int)
        await ctx.checkpoint(Line(itemId=7))
        for unfit in ("x" * 2**21, math.inf, 2**64):
            with pytest.raises(quorus.CheckpointRefused):
                await ctx.checkpoint(unfit)
        raise quorus.Released

    worker.start()
    run = start(count)
    assert run.result() == [7, None]
    log_of(run, "the last checkpoint is not used: expected int")


def test_logs_and_usage_reach_the_run(worker, start):
    logger = logging.Logger("application")  # noqa: LOG001
    logger.addHandler(quorus.LogHandler())

    @worker.task
    def talk(ctx):
        ctx.log("one\r\ntwo")
        ctx.log("é" * 5000)
        ctx.add_usage("usd", 0.25)
        ctx.add_usage("usd", 0.5)
        ctx.add_usage("usd", -1)
        logger.warning("from %s", "logging")

    worker.start()
    run = start(talk)
    assert run.wait().usage == {"usd": 0.75}
    one, two, long, refused, _ = log_of(run, "from logging").split("\n")
    assert (one, two) == ("one", "two")
    assert long.endswith("é… [cut]")
    assert "is not counted" in refused


@pytest.mark.parametrize("kind", ["blocking", "coroutine"])
def test_a_cancelled_run_stops_its_function(worker, start, kind):
    began, reasons = threading.Event(), []

    @worker.task
    def blocking(ctx):
        try:
            began.set()
            ctx.sleep(3600)
        finally:
            reasons.append(ctx.cancellation.reason)

    @worker.task
    async def coroutine(ctx):
        try:
            began.set()
            await asyncio.sleep(3600)
        finally:
            reasons.append(ctx.cancellation.reason)

    worker.start()
    run = start(kind)
    assert began.wait(PATIENCE)
    run.cancel("not needed")
    with pytest.raises(quorus.RunFailed, match="was cancelled"):
        run.result()
    until(lambda: reasons == ["requested"])


def test_a_thread_that_ignores_its_cancellation_keeps_its_slot(make_worker, start, caplog):
    began, may_end = threading.Event(), threading.Event()
    first, second = make_worker(concurrency=1, name="first"), make_worker(name="second")

    @first.task("work")
    def stubborn():
        began.set()
        may_end.wait(PATIENCE)
        return "first"

    second.task("work")(lambda: "second")
    first.start()
    run = start("work")
    assert began.wait(PATIENCE)
    run.terminate()
    until(lambda: "keeps its slot" in caplog.text)
    with second:
        assert [start("work").result(timeout=PATIENCE) for _ in range(3)] == ["second"] * 3
    may_end.set()
    assert start("work").result(timeout=PATIENCE) == "first"


def test_a_stopping_worker_releases_its_task_with_the_checkpoint(make_worker, start):
    began, first, second = threading.Event(), make_worker(), make_worker()

    @first.task("work")
    def begin(ctx):
        ctx.checkpoint("half")
        began.set()
        ctx.sleep(3600)

    second.task("work")(lambda ctx: ctx.last_checkpoint())
    first.start()
    run = start("work")
    assert began.wait(PATIENCE)
    first.stop(grace=0)
    second.start()
    assert run.result() == "half"
    assert [event.outcome for event in run.watch() if event.type == "attempt_ended"] == ["released", "succeeded"]


def test_serve_uses_the_callers_loop_and_lets_attempts_finish(worker, start):
    async def main():
        began, may_end = asyncio.Event(), asyncio.Event()

        @worker.task
        async def work():
            began.set()
            await may_end.wait()
            return id(asyncio.get_running_loop())

        serving = asyncio.create_task(worker.serve())
        run = await asyncio.to_thread(start, work)
        await began.wait()
        serving.cancel()
        await asyncio.sleep(0)
        may_end.set()
        await asyncio.wait([serving])
        assert serving.cancelled()
        assert run.result() == id(asyncio.get_running_loop())

    asyncio.run(main())


def test_all_slots_are_used_at_a_time(make_worker, start):
    worker, barrier = make_worker(concurrency=4), threading.Barrier(4)
    worker.task("meet")(lambda: barrier.wait(PATIENCE))
    worker.start()
    assert sorted(run.result() for run in [start("meet") for _ in range(8)]) == [0, 0, 1, 1, 2, 2, 3, 3]


def test_a_refused_worker_raises(quorus_cluster):
    worker = quorus.Worker(quorus_cluster.endpoints, queues=["no such queue!"])
    worker.task("work")(lambda: None)
    with pytest.raises(quorus.ApiError, match="queue"):
        worker.start()


def test_mistakes_in_functions_are_found_when_they_are_registered():
    async def wrong_context(ctx: quorus.Context): ...
    def two_inputs(customer: str, cents: int): ...
    def unknown_type(order: Missing): ...  # noqa: F821
    def unfit_type(lock: threading.Event): ...

    worker = quorus.Worker()
    for function, message in [
        (wrong_context, "AsyncContext"),
        (two_inputs, "dataclass"),
        (unknown_type, "top level"),
        (unfit_type, "can't be converted"),
    ]:
        with pytest.raises(TypeError, match=message):
            worker.task(function)
    with pytest.raises(TypeError, match="top level"):
        worker.task("child", process=True)(lambda: None)
    with pytest.raises(quorus.ConfigError, match="no function"):
        worker.start()
