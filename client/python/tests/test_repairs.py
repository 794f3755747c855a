"""Functions that outlive their code, in memory: repairs, several waits, rounds, replies and tidying up."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import quorus
from quorus._durable import play as playing
from quorus.testing import Send, play


@pytest.fixture
def task():
    return quorus.Worker().task


@pytest.fixture
def notes():
    return []


def throw(error):
    raise error


async def first(*calls):
    tasks = [asyncio.ensure_future(call) for call in calls]
    done, others = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for other in others:
        other.cancel()
    (winner,) = done
    return tasks.index(winner), winner.result()


@pytest.mark.parametrize(
    ("body", "status", "kind"),
    [
        (lambda ctx: ctx.step(f"step of {ctx.attempt}", int) or ctx.wait(1), "blocked", "StepOrderChanged"),
        (lambda ctx: ctx.child("undeclared"), "blocked", "InvalidStep"),
        (lambda ctx: ctx.child("text", type=int), "blocked", "InvalidStep"),
        (lambda ctx: ctx.step("a", lambda: object()), "blocked", "InvalidOutput"),
        (lambda ctx: object(), "blocked", "InvalidOutput"),
        (lambda ctx: throw(ConnectionError()), "blocked", "ConnectionError"),
        (lambda ctx: throw(quorus.Cancelled()), "blocked", "Cancelled"),
        (lambda ctx: ctx.step("a", throw, KeyError()), "blocked", "KeyError"),
        (lambda ctx: ctx.step("a", throw, ConnectionError()), "failed", "ConnectionError"),
        (lambda ctx: throw(quorus.TaskError("Declined")), "failed", "Declined"),
        (lambda ctx: ctx.child("failing"), "failed", "Closed"),
    ],
)
def test_a_mistake_blocks_and_only_a_failure_undoes(task, body, status, kind):
    def refund(_): ...

    @task(repairable=True, undo=[refund], children=["text", "failing"])
    def order(ctx):
        ctx.with_undo(refund).step("charge", int)
        return body(ctx)

    played = play(order, children={"text": "a", "failing": quorus.TaskError("Closed")})
    assert (played.status, played.undone) == (status, ["charge"] * (status == "failed"))
    assert played.failure.type == kind


def test_each_step_has_its_own_attempts_and_one_in_doubt_is_undone_without_a_result(task, notes):
    def release(seat: str | None, ctx):
        notes.append((seat, ctx.undone_key))

    def book(seat):
        notes.append(seat)
        return seat if seat != "d" and notes.count(seat) > 1 else throw(ConnectionError())

    @task(repairable=True, undo=[release], retry={"max_attempts": 2})
    def trip(ctx):
        ctx.add_undo("key", release, "added")
        for seat in "abcd":
            ctx.with_undo(release).step(seat, book, seat)

    assert play(trip).status == "failed"
    assert notes == [*"aabbccdd", *((seat, "play/main") for seat in (None, "c", "b", "a", "added"))]


def test_a_held_function_is_not_undone(task):
    def release(_): ...

    @task(undo=[release], on_failure="hold")
    def trip(ctx):
        ctx.with_undo(release).step("a", int)
        raise quorus.TaskError("Full")

    assert (play(trip).status, play(trip).undone) == ("needs_attention", [])
    assert quorus.Workflow.of(trip).to_dict()["spec"]["on_failure"] == "hold"


def test_a_step_that_is_at_most_once_is_not_called_again(notes):
    def pay(how):
        notes.append(how)
        raise quorus.Released if how == "crash" else ConnectionError

    def transfer(how, ctx):
        try:
            ctx.at_most_once().step("pay", pay, how)
        except quorus.StepInterrupted as error:
            ctx.wait(1)
            return error.type

    assert play(transfer, "crash").result() == "StepInterrupted"
    assert (play(transfer, "error").attempts, notes) == (1, ["crash", "error"])


def test_a_signal_that_does_not_fit_is_answered_and_the_deadline_stays(task):
    @task(repairable=True)
    def bid(ctx):
        # Later attempts would take any value, and must still not get the one that was refused.
        return ctx.receive("bid", 60, type=int if ctx.attempt < 3 else object)

    played = play(bid, signals=[Send("bid", "many", at=10, id="a")])
    assert (played.result(), played.elapsed, len(played.logs)) == (None, timedelta(seconds=60), 1)
    assert played.replies["a"]["error"]["type"] == "InvalidSignal"


@pytest.mark.parametrize("in_a_task", [False, True])
def test_a_receive_may_gain_a_name(in_a_task):
    async def listen(ctx):
        async def both():
            return [
                await ctx.receive(["go"] if ctx.attempt == 1 else ["go", "pause"]),
                await ctx.receive(["go", "pause"]),
            ]

        return await (asyncio.create_task(both()) if in_a_task else both())

    assert [one[0] for one in play(listen, signals=[Send("go"), Send("pause")]).result()] == ["go", "pause"]


@pytest.mark.parametrize("in_a_task", [False, True])
@pytest.mark.parametrize("changes", ["argument", "key"])
@pytest.mark.parametrize("versions", ["aabbb", "aabaa", "aabab"])
def test_a_loop_outlives_new_arguments_and_keys(versions, changes, in_a_task, notes, monkeypatch):
    def version(attempt):
        return versions[attempt - 1]

    def with_key(handler, job, memory):
        return execute(handler, job._replace(keys=[version(job.task.attempt).encode()] * (changes == "key")), memory)

    async def billing(ctx):
        async def loop(customer):
            for _ in range(4):
                await ctx.wait(1)
                await ctx.step("bill", notes.append, version(ctx.attempt) if changes == "argument" else "x")

        await (asyncio.create_task(loop("ann")) if in_a_task else loop("ann"))

    execute = playing._execute
    monkeypatch.setattr(playing, "_execute", with_key)
    monkeypatch.setattr("quorus._durable.matching.PATIENCE", 0.2)
    assert (play(billing).result(), len(notes)) == (None, 4)


def billing_in_a_thread(ctx):
    def loop(customer):
        return [ctx.wait(1) or ctx.step("bill", str.upper, customer) for _ in range(3)]

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(loop, "a").result()


def billing_in_a_pool(ctx):
    with ThreadPoolExecutor(3) as pool:
        return [ctx.wait(1) or "".join(pool.map(lambda one: ctx.step("bill", str.upper, one), "abc")) for _ in range(3)]


async def billing_after_timers(ctx):
    async def bill(customer):
        await asyncio.sleep((ord(customer) + ctx.attempt) % 3 / 100 + 0.01)
        return await ctx.step("bill", str.upper, customer)

    return [await ctx.wait(1) or "".join(await asyncio.gather(*map(bill, "abc"))) for _ in range(3)]


@pytest.mark.parametrize("billing", [billing_in_a_thread, billing_in_a_pool, billing_after_timers])
@pytest.mark.parametrize("first_keys", ["aabb", "aaba", "--aa"])
def test_a_loop_in_branches_outlives_new_keys(billing, first_keys, monkeypatch):
    def with_keys(handler, job, memory):
        first = first_keys[job.task.attempt - 1].strip("-").encode()
        keys = sorted([b"a", b"b"], key=lambda key: key != first) if first else []
        return execute(handler, job._replace(keys=keys), memory)

    execute = playing._execute
    monkeypatch.setattr(playing, "_execute", with_keys)
    assert play(billing).result() == ["A" if billing is billing_in_a_thread else "ABC"] * 3


def test_usage_and_log_lines_count_once():
    async def agent(ctx):
        async def turns():
            for _ in range(5):
                try:
                    await ctx.wait(60)
                finally:
                    ctx.add_usage("usd", await asyncio.sleep(0, 1))
                ctx.log(ctx.replaying)

        await asyncio.gather(turns(), turns())

    played = play(agent)
    assert (played.usage, played.logs) == ({"usd": 10}, ["False"] * 10)


def test_only_the_function_itself_asks_for_a_patch():
    def pooled(ctx):
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(ctx.patched, "a").result()

    assert play(pooled).failure.type == "InvalidStep"
    assert play(lambda ctx: ctx.step("a", ctx.patched, "a")).failure.type == "InvalidStep"


def test_children_run_side_by_side_and_a_loser_is_cancelled(task, notes):
    @task
    def nap(seconds: int, ctx):
        ctx.wait(seconds)
        return ctx.step("woke", lambda: notes.append(seconds) or seconds)

    @task(children=[nap])
    async def parent(ctx):
        all_of_them = await asyncio.gather(*[ctx.child(nap, seconds) for seconds in (30, 10, 20)])
        won = await first(ctx.child(nap, 7), ctx.receive("never"), ctx.wait(5))
        await ctx.wait(60)
        return all_of_them, won

    played = play(parent)
    assert (played.result(), notes) == ([[30, 10, 20], [2, None]], [10, 20, 30])
    assert played.elapsed == timedelta(seconds=95)


def test_a_blocking_function_joins_and_cancels_handles(task, notes):
    def release(seconds):
        notes.append(f"undo {seconds}")

    nap = task("nap")(lambda seconds, ctx: ctx.wait(seconds) or seconds)

    @task(children=[nap], undo=[release])
    def parent(ctx):
        slow, fast, _, _ = (ctx.with_undo(release).start_child(nap, seconds) for seconds in (30, 10, 5, 99))
        slow.cancel()
        ctx.step("note", notes.append, [fast.result(), fast.result()])
        slow.result()

    played = play(parent)
    assert (played.failure.type, played.elapsed) == ("QuorusChildFailed", timedelta(seconds=10))
    assert notes == [[10, 10], "undo 5", "undo 10"]
    assert [entry.kind for entry in played.journal].count("cancel") == 1


def test_a_handle_that_loses_a_race_goes_on(task):
    nap = task("nap")(lambda ctx: ctx.wait(25) or "done")

    @task(children=[nap])
    async def parent(ctx):
        handle, reminders = ctx.start_child(nap), 0
        while (await first(handle, ctx.wait(10)))[0]:
            reminders += 1
        return reminders, await handle

    assert play(parent).result() == [2, "done"]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_loop_of_races_loses_no_signal_and_a_timer_keeps_its_deadline(is_late):
    async def listen(ctx):
        got = []

        async def loop():
            while len(got) < 6:
                # After something that is no call, a loser can't be told from a later winner by its number.
                await asyncio.sleep(0.001 * is_late)
                got.append((await first(ctx.receive("a"), ctx.receive("b")))[1].value)

        await asyncio.gather(loop(), *[] if is_late else [ctx.wait(100)])
        return got

    played = play(listen, signals=[Send(name, number, at=number // 2) for number, name in enumerate("abbaab")])
    assert (played.result(), played.elapsed.seconds) == ([*range(6)], 2 if is_late else 100)


def test_rounds_lose_no_signal_and_reply(task):
    @task
    def counter(total: int, ctx):
        for _ in range(3):
            if not (signal := ctx.receive("add", 60)):
                return total, ctx.round
            name, value, _ = signal
            ctx.reply(signal, total := total + value)
        ctx.publish(name, ctx.idempotency_key)
        return ctx.continue_with(total)

    played = play(counter, 0, signals=[Send("add", 1)] * 7)
    assert (played.result(), len(set(played.published["add"]))) == ([7, 2], 2)
    assert list(played.replies.values()) == [{"value": total} for total in range(1, 8)]


@pytest.mark.parametrize("during", ["wait", "first step"])
@pytest.mark.parametrize("tidy_up", [False, True])
def test_a_function_tidies_up_or_its_refused_step_is_logged(task, notes, tidy_up, during):
    @task(tidy_up=tidy_up)
    def locked(ctx):
        try:
            ctx.wait(60) if during == "wait" else ctx.step("work", ctx.sleep, 60)
        finally:
            with contextlib.suppress(quorus.Cancelled):
                ctx.wait(1)
            ctx.step("unlock", notes.append, "unlock")

    played = play(locked, cancel_at=10)
    assert (played.status, notes) == ("cancelled", ["unlock"] * tidy_up)
    assert len([line for line in played.logs if "`unlock`" in line]) == (not tidy_up and during != "wait")
