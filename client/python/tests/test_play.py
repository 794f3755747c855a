"""Durable functions in memory."""

import asyncio
import enum
import functools
import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import pydantic
import pytest
from support import PATIENCE

import quorus
from quorus._durable import matching
from quorus.testing import Send, play


@pytest.fixture
def task():
    return quorus.Worker().task


def fail_once(ctx):
    if ctx.attempt == 1:
        raise ConnectionError


def receipt(who, *_):
    return f"receipt of {who}"


@pytest.mark.parametrize("differs", [False, True])
def test_threads_that_call_in_another_order_get_their_own_results(differs, monkeypatch):
    monkeypatch.setattr(matching, "_PATIENCE_SHORT", 0.05)

    def orders(ctx):
        first, went = "ann" if ctx.attempt == 1 else "bob", threading.Event()

        def one(who):
            if who != first:
                went.wait(0.02)
            try:
                return ctx.step("charge", receipt, who, ctx.attempt * differs), ctx.step("id", lambda: who)
            finally:
                went.set()

        with ThreadPoolExecutor(2) as pool:
            results = list(pool.map(one, ["ann", "bob"]))
        fail_once(ctx)
        return results

    played = play(orders)
    assert (played.result(), len(played.journal)) == ([["receipt of ann", "ann"], ["receipt of bob", "bob"]], 4)


@pytest.mark.parametrize("sleeps", [False, True])
@pytest.mark.parametrize("differs", [False, True])
def test_tasks_that_call_in_another_order_get_their_own_results(sleeps, differs, monkeypatch):
    monkeypatch.setattr(matching, "PATIENCE", 0.2)

    async def orders(ctx):
        async def one(who, now):
            await asyncio.sleep(0.01 * sleeps * (names.index(who) + 1))
            return who, await ctx.step("charge", receipt, who, "EUR", now)

        names = ["ann", "bob"][:: 1 if ctx.attempt == 1 else -1]
        results = await asyncio.gather(*[one(who, time.time() * differs) for who in names])
        fail_once(ctx)
        return dict(results)

    assert play(orders).result() == {"ann": "receipt of ann", "bob": "receipt of bob"}


def test_a_loop_in_another_order_fails():
    def orders(ctx):
        for who in ["ann", "bob"][:: 1 if ctx.attempt == 1 else -1]:
            ctx.step("charge", receipt, who)
        fail_once(ctx)

    assert play(orders).failure.type == "StepOrderChanged"


def test_the_winner_among_threads_stays_the_winner():
    def race(ctx):
        bought = threading.Event()
        with ThreadPoolExecutor(2) as pool:
            slow = pool.submit(ctx.step, "slow", lambda: bought.wait(PATIENCE) and "slow")
            winner = next(as_completed([slow, pool.submit(ctx.step, "fast", lambda: "fast")])).result()
            paid = ctx.step("buy", str, winner)
            bought.set()
        fail_once(ctx)
        return winner, paid

    assert play(race).result() == ["fast", "fast"]


def test_a_failure_that_nobody_catches_is_retried_although_other_steps_end_later():
    async def slow():
        await asyncio.sleep(0.01)

    async def trip(ctx):
        flight = asyncio.create_task(ctx.step("flight", slow))
        hotel = asyncio.create_task(ctx.step("hotel", fail_once, ctx))
        return [await flight, await hotel]

    def pooled(ctx):
        with ThreadPoolExecutor(2) as pool:
            return list(pool.map(lambda item: ctx.step("item", lambda: item or fail_once(ctx)), range(4)))

    assert [entry.name for entry in play(trip).journal] == ["flight", "hotel"]
    assert play(pooled).result() == [None, 1, 2, 3]


class Declined(quorus.TaskError):
    def __init__(self):
        super().__init__("Declined", "no", details={"code": 51})


@pytest.mark.parametrize("error", [ConnectionError("away"), KeyError("cart"), OSError(2, "gone"), Declined()])
def test_each_attempt_catches_the_same_failure(error):
    seen = []

    def fail():
        seen.append("called")
        raise error

    def catching(ctx):
        try:
            ctx.step("fail", fail)
        except type(error) as caught:
            is_step = isinstance(caught, quorus.StepFailed)
            seen.append((is_step, str(caught), caught.details, getattr(caught, "errno", None)))
        ctx.wait(1)

    play(catching).result()
    same = (True, str(error), getattr(error, "details", None), getattr(error, "errno", None))
    assert seen == ["called", same, same]


def test_a_step_that_timed_out_does_so_again():
    calls = []

    async def hang():
        calls.append("hang")
        await asyncio.sleep(3600)

    async def impatient(ctx):
        try:
            await asyncio.wait_for(ctx.step("hang", hang), 0.1)
        except TimeoutError:
            await ctx.step("instead", calls.append, "instead")
        await ctx.wait(1)

    play(impatient).result()
    assert calls == ["hang", "instead"]


def test_an_attempt_ends_after_its_steps():
    async def slow():
        await asyncio.sleep(0.01)

    async def hasty(ctx):
        await asyncio.gather(ctx.step("slow", slow), ctx.step("fail", lambda: 1 / 0))

    played = play(hasty)
    assert (played.failure.type, [entry.name for entry in played.journal]) == ("ZeroDivisionError", ["slow"])


def test_a_suspension_cannot_be_caught():
    calls = []

    def stubborn(ctx):
        try:
            ctx.wait(timedelta(days=1))
        except BaseException:  # noqa: BLE001
            return "caught"
        finally:
            ctx.step("clean", calls.append, ctx.attempt)

    assert (play(stubborn).result(), calls) == (None, [2])


def test_signals_come_in_order_and_a_late_one_stays():
    async def listen(ctx):
        return [await ctx.receive(["a", "b"], 10) for _ in range(3)], await ctx.now()

    start = datetime(2027, 1, 1, tzinfo=UTC)
    played = play(listen, signals=[Send("a", 2, at=15), Send("b", 1, sender="ann")], start=start)
    assert played.result() == [[["b", 1, "ann"], None, ["a", 2, ""]], "2027-01-01T00:00:15Z"]
    assert play(lambda ctx: ctx.receive("never")).status == "waiting"


def test_children_are_played_or_stubbed(task):
    @task
    def double(number: int, ctx):
        ctx.wait(60)
        return 2 * number

    @task(children=[double, "audit"])
    def parent(ctx):
        try:
            ctx.child("audit")
        except quorus.ChildFailed as error:
            return error.type, ctx.child(double, 4)

    played = play(parent, children={"audit": quorus.TaskError("Closed")})
    assert (played.result(), played.elapsed) == (["Closed", 8], timedelta(minutes=1))


def test_an_undo_that_is_not_declared_is_refused_before_its_step():
    def release(): ...

    calls = []
    assert play(lambda ctx: ctx.with_undo(release).step("a", calls.append, 1)).failure.type == "InvalidStep"
    assert calls == []


class Size(enum.Enum):
    SMALL = "s"


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Picture(pydantic.BaseModel):
    data: bytes
    ratio: float


class Renamed(pydantic.BaseModel):
    number: int = pydantic.Field(serialization_alias="n")


@dataclass
class Stock:
    by_day: dict[date, dict[UUID, Decimal]]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Stock, Stock({date(2027, 1, 2): {UUID(int=17): Decimal("0.10")}})),
        (dict[Size, set[int]], {Size.SMALL: {1}}),
        (bytes, b"\x89PNG\xff"),
        (list[Picture], [Picture(data=b"\xff", ratio=math.inf)]),
        (Renamed, Renamed(number=1)),
        (int, 2**70),
        (float, -math.inf),
    ],
)
def test_a_result_comes_back_equal(kind, value):
    def make() -> kind:
        return value

    def compare(ctx):
        got = ctx.step("make", make)
        ctx.wait(1)
        return got == value

    assert play(compare).result() is True


def test_a_secret_type_is_refused_and_never_becomes_asterisks():
    calls = []

    def login() -> Login:
        calls.append("login")

    assert (play(lambda ctx: ctx.step("login", login)).failure.type, calls) == ("InvalidStep", [])
    assert play(lambda ctx: ctx.step("login", lambda: Login(password="x"))).failure.type == "InvalidOutput"
    assert play(lambda: [pydantic.SecretStr("x")]).failure.type == "InvalidOutput"
    assert play(lambda: frozendict(a=pydantic.SecretStr("x"))).failure.type == "InvalidOutput"


@pytest.mark.parametrize("runs_it", [False, True])
def test_a_blocking_decorator_may_wrap_an_async_function(runs_it):
    async def work(number: int, ctx: quorus.AsyncContext):
        return await ctx.step("negate", lambda: -number)

    @functools.wraps(work)
    def wrapper(*arguments):
        return asyncio.run(work(*arguments)) if runs_it else work(*arguments)

    assert play(wrapper, 3).result() == -3


def test_a_wait_ends_before_the_year_10000():
    assert play(lambda ctx: ctx.wait(datetime(1960, 1, 1, tzinfo=UTC))).elapsed == timedelta()
    for late in (datetime.max.replace(tzinfo=UTC), timedelta(days=3_000_000)):
        for call in (lambda ctx, at: ctx.wait(at), lambda ctx, at: ctx.receive("a", at)):
            failure = play(lambda ctx: call(ctx, late)).failure  # noqa: B023
            assert (failure.type, failure.message) == ("InvalidStep", "a wait can't end after the year 9999")


def test_a_failed_undo_needs_attention(task):
    def release(seat):
        if seat == "a":
            raise KeyError(seat)

    @task(undo=[release])
    def book(ctx):
        for seat in "ab":
            ctx.with_undo(release).step(seat, str.lower, seat)
        raise quorus.TaskError("Full", "no trip", retryable=False)

    @task(children=[book])
    def parent(ctx):
        ctx.child(book)

    played = play(book)
    assert (played.status, played.undone) == ("needs_attention", ["b"])
    assert (played.failure.type, played.undo_failure.type) == ("Full", "KeyError")
    assert play(parent).status == "waiting"
