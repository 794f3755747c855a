"""Converts entries and suspensions to the messages of the API, and back."""

from __future__ import annotations

import math
from typing import cast

from quorus._durable.entries import Entry, Kind, Suspension
from quorus._encryption import Cipher
from quorus._errors import TaskError
from quorus._proto import Message, v1, word
from quorus._values import Payload

_TEXTS = ("undo", "signal", "sender", "child_run_id")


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
    return Entry(
        kind, entry.name, entry.call, entry.after, entry.fingerprint, payload(entry, "value"), failure, **texts
    )


def entry_message(entry: Entry, value: Payload | None, failure: Message | None) -> Message:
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
        **{name: getattr(entry, name) for name in _TEXTS},
    )


def suspended(suspension: Suspension, child_input: Payload | None) -> Message:
    """Return a ``TaskSuspended``. Times are rounded up, so that no wait ends early."""
    wait = suspension.wait
    return v1.TaskSuspended(
        journal_length=suspension.journal_length,
        entry=entry_message(suspension.entry, None, None),
        for_ms=None if wait.seconds is None else _milliseconds(wait.seconds),
        until=None if wait.until is None else _timestamp(_milliseconds(wait.until) / 1000),
        signals=wait.signals,
        child=wait.child,
        child_input=child_input and child_input._asdict(),
    )


def _milliseconds(seconds: float) -> int:
    return math.ceil(round(seconds * 1000, 3))


def _timestamp(time: float) -> dict[str, int]:
    seconds, micros = divmod(round(time * 1_000_000), 1_000_000)
    return {"seconds": seconds, "nanos": micros * 1000}
