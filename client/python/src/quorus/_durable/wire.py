"""Converts entries and suspensions to the messages of the API, and back."""

import math
from typing import Any, cast

from quorus._durable.entries import Entry, Kind, Options, Suspension, Wait
from quorus._encryption import Cipher
from quorus._errors import TaskError
from quorus._proto import Message, v1, word
from quorus._values import Payload

_TEXTS = ("undo", "signal", "sender", "child_run_id", "child", "signal_id")


def entry_from(entry: Message, cipher: Cipher | None) -> Entry:
    """Convert a ``JournalEntry``, and decrypt it."""

    def payload(owner: Message, name: str) -> Payload | None:
        if not owner.HasField(name):
            return None
        found = Payload(getattr(owner, name).data, getattr(owner, name).encoding or "json")
        return cipher.decrypt(found) if cipher else found

    failure = None
    if entry.HasField("failure"):
        given = entry.failure
        # Nodes put a prefix before a type that is reserved for them. The first attempt has got it without.
        is_renamed = word(entry, "kind") == "step" and given.type.startswith("Worker.Quorus")
        failure = TaskError(
            given.type.removeprefix("Worker.") if is_renamed else given.type,
            given.message,
            retryable=not given.non_retryable,
            nothing_done=given.nothing_done,
            details=payload(given, "details"),
            retry_after=given.retry_after_ms / 1000 or None,
        )
    kind, texts = cast("Kind", word(entry, "kind")), {name: getattr(entry, name) for name in _TEXTS}
    began, ended = (time.seconds + time.nanos / 1e9 for time in (entry.started_at, entry.ended_at))
    which = (kind, entry.name, entry.call, entry.after, entry.fingerprint)
    return Entry(*which, payload(entry, "value"), failure, began, ended, begin=entry.begin, **texts)


def entry_message(
    entry: Entry, options: Options, value: Payload | None = None, failure: Message | None = None
) -> Message:
    """Return a ``JournalEntry`` with a value and a failure that may leave the worker."""
    return v1.JournalEntry(
        kind=f"JOURNAL_KIND_{entry.kind.upper()}",
        name=entry.name,
        call=entry.call,
        after=entry.after,
        fingerprint=entry.fingerprint,
        value=value and value._asdict(),
        failure=failure,
        started_at=_timestamp(entry.started_at) if entry.started_at else None,
        ended_at=_timestamp(entry.ended_at) if entry.ended_at else None,
        begin=entry.begin,
        **{name: getattr(entry, name) for name in _TEXTS},
        **options._asdict(),
    )


def suspended(suspension: Suspension, options: Options, child_input: Payload | None) -> Message:
    """Return a ``TaskSuspended``. ``child_input`` is for a single child run that has not begun."""
    length, (entry, wait) = suspension.journal_length, suspension.waits[0]
    if len(suspension.waits) > 1 or entry.begin:
        return v1.TaskSuspended(journal_length=length, waits=waits_message(suspension, options))
    child = {"child": wait.child, "child_input": child_input and child_input._asdict()}
    return v1.TaskSuspended(journal_length=length, **_wait_fields(entry, wait, options), **child)


def waits_message(suspension: Suspension, options: Options) -> Message:
    """Return a ``JournalWaits``."""
    return v1.JournalWaits(
        waits=[_wait_fields(entry, wait, options) for entry, wait in suspension.waits if not wait.child],
        children=[entry.begin for entry, wait in suspension.waits if wait.child],
    )


def _wait_fields(entry: Entry, wait: Wait, options: Options) -> dict[str, Any]:
    """Times are rounded up, so that no wait ends early."""
    return {
        "entry": entry_message(entry, options),
        "for_ms": None if wait.seconds is None else _milliseconds(wait.seconds),
        "until": None if wait.until is None else _timestamp(_milliseconds(wait.until) / 1000),
        "signals": wait.signals,
    }


def _milliseconds(seconds: float) -> int:
    return math.ceil(round(seconds * 1000, 3))


def _timestamp(time: float) -> dict[str, int]:
    seconds, micros = divmod(round(time * 1_000_000), 1_000_000)
    return {"seconds": seconds, "nanos": micros * 1000}
