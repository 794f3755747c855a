"""The results of steps without annotations, and timers beside waits."""

import asyncio
import base64
import contextlib
import math
import zoneinfo
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest

import quorus
from quorus._durable import entries, results, tags
from quorus._secrets.mask import Mask
from quorus._values import encode
from quorus.testing import play

NOON = datetime(2027, 1, 2, 12, tzinfo=UTC)
KEYS = [NOON, datetime(2027, 1, 2), date(2027, 1, 2), time(3, 4), timedelta(-400, 0, 1), Decimal("0.10"), UUID(int=17)]
KEYS += [b"\xff", b"text", (1, ("a",)), frozenset([2]), 2**70, math.inf, None, 7, "***"]
LIKE_TAGS = [{f"quorus.{tag}": "YQ=="} for tag in ("bytes", "int", "set", "map", "other")]
VALUES = [*KEYS, *LIKE_TAGS, {(1, 2)}, dict.fromkeys(KEYS, LIKE_TAGS), quorus.Payload(b"\xff", "avro")]


def stored(value, kind=Any):
    return results.record(value, kind)[0]


def test_a_result_without_an_annotation_comes_back_equal():
    values, got, undone = [*VALUES, {"all": VALUES}], [], []

    def undo(result):
        undone.insert(0, result)

    @quorus.Worker().task(undo=[undo])
    def make(ctx):
        got.append([ctx.with_undo(undo).step("make", lambda one: one, value) for value in values])
        ctx.wait(1)
        raise quorus.TaskError("Over", retryable=False)

    assert play(make).logs == []
    assert repr([*got, undone]) == repr([values] * 3)


@pytest.mark.parametrize(
    ("kind", "value"),
    [(dict[str, Any], {"at": NOON}), (dict[str, str], LIKE_TAGS[0]), (quorus.Payload, quorus.Payload(b"1"))],
)
def test_tags_keep_what_an_annotation_does_not(kind, value):
    assert results.restore(stored(value, kind), kind) == value


@pytest.mark.skipif("Europe/Oslo" not in zoneinfo.available_timezones(), reason="needs the database of time zones")
def test_a_time_keeps_its_zone():
    twice = datetime(2027, 10, 31, 2, 30, tzinfo=zoneinfo.ZoneInfo("Europe/Oslo"), fold=1)
    assert repr(results.restore(stored(twice), Any)) == repr(twice)


@dataclass(frozen=True)
class Seat:
    at: datetime


def test_plain_json_and_instances_are_stored_without_tags():
    value = [{"a": [1.0, None, 2**63], "quorus.set": "é"}, {"quorus.other": 1}, Seat(NOON), {Seat(NOON)}]
    assert stored(value) == encode(value)
    assert results.restore(stored(number for number in (1, math.inf, 3)), Any) == [1, math.inf, 3]


def test_secrets_are_masked_inside_of_all_results():
    key, token = bytes(range(8)), UUID(int=17)
    mask = Mask(["quorus", "1234", str(token), base64.b64encode(key).decode()])
    masked = tags.masked(stored([{("quorus",): {"a 1234"}}, b"a1234b", key, token, NOON]), mask)
    assert results.restore(masked, Any) == [{("***",): {"a ***"}}, b"a***b", b"***", "***", NOON]


def test_a_result_in_a_checkpoint_keeps_its_types():
    noon = "2027-01-02T12:00:00"
    tagged = {"name": "a", "result": [f"{noon}Z"], "tagged": {"quorus.tuple": [{"quorus.datetime": f"{noon}+00:00"}]}}
    steps = entries.steps_in(encode({"quorus.steps": [tagged, {"name": "a", "result": 7}]}))
    assert [results.restore(step.value, Any) for step in steps] == [(NOON,), 7]


def test_the_undo_of_a_child_gets_its_output_as_it_is():
    undone = []

    def undo(output):
        undone.append(output)

    @quorus.Worker().task(undo=[undo], children=["other"])
    def parent(ctx):
        ctx.with_undo(undo).child("other")
        raise quorus.TaskError("Over", retryable=False)

    play(parent, children={"other": LIKE_TAGS[0]})
    assert undone == LIKE_TAGS[:1]


HOUR = 3600


async def inner(ctx):
    await ctx.step("first", int)
    await asyncio.gather(asyncio.shield(ctx.wait(2 * HOUR)), ctx.step("second", int))


async def in_timeout(ctx):
    async with asyncio.timeout(HOUR):
        await ctx.child("other")


async def in_group(ctx):
    async with asyncio.timeout(HOUR), asyncio.TaskGroup() as group:
        group.create_task(inner(ctx))


@pytest.mark.parametrize(
    "limited",
    [
        lambda ctx: asyncio.wait_for(ctx.receive("go"), HOUR),
        lambda ctx: asyncio.wait_for(inner(ctx), HOUR),
        lambda ctx: asyncio.wait([asyncio.ensure_future(ctx.receive("go"))], timeout=HOUR),
        in_timeout,
        in_group,
    ],
)
def test_a_timeout_of_asyncio_around_a_wait_fails(limited):
    async def impatient(ctx):
        with contextlib.suppress(BaseException):
            await limited(ctx)

    failure = play(impatient, children={"other": 1}).failure
    assert (failure and failure.type) == "InvalidStep"
    assert "timeout=" in failure.message


@pytest.mark.parametrize(
    ("lines", "beside"),
    [
        (0, lambda ctx: asyncio.wait_for(ctx.receive("go", 60), HOUR)),
        (0, lambda ctx: asyncio.gather(ctx.receive("go"), asyncio.wait_for(ctx.step("a", asyncio.sleep, 0), HOUR))),
        (0, lambda ctx: asyncio.gather(ctx.receive("go"), asyncio.wait_for(asyncio.Event().wait(), HOUR))),
        (1, lambda ctx: next(asyncio.as_completed([ctx.receive("go"), asyncio.sleep(HOUR)]))),
    ],
)
def test_other_timers_beside_a_wait_are_no_mistake(lines, beside):
    async def patient(ctx):
        await beside(ctx)

    played = play(patient)
    assert (played.failure, len(played.logs)) == (None, lines)
