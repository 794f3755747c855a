"""The entries of a journal, and the steps that open runs may have in their checkpoint."""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from quorus._errors import TaskError
from quorus._values import Payload, encode

type Kind = Literal["step", "wait", "publish", "begin", "cancel", "patch", "retry", "stop"]

NULL = Payload(b"null")

_MEMBER = "quorus.steps"
_NAME_BYTES_MAX = 200


class Options(NamedTuple):
    """The options of a function, with the names that they have in the API."""

    repairable: bool = False
    tidies_up: bool = False


@dataclass(frozen=True)
class Entry:
    """A ``JournalEntry`` whose values are decrypted. Times are seconds since 1970."""

    kind: Kind
    name: str
    call: int = 0
    after: int = 0
    fingerprint: bytes = b""
    value: Payload | None = None
    failure: TaskError | None = None
    started_at: float = 0.0
    ended_at: float = 0.0
    undo: str = ""
    signal: str = ""
    sender: str = ""
    child_run_id: str = ""
    begin: int = 0
    child: str = ""
    signal_id: str = ""


@dataclass(frozen=True)
class Wait:
    """What a function waits for."""

    seconds: float | None = None
    until: float | None = None
    signals: tuple[str, ...] = ()
    child: str = ""
    child_input: Payload | None = None


@dataclass(frozen=True)
class Suspension:
    """The end of an attempt that waits. Each open wait comes with the beginning of the entry that will end it."""

    journal_length: int
    waits: Sequence[tuple[Entry, Wait]]


def fitting(name: str) -> str:
    """Shorten a name to what an entry takes. Different names stay different."""
    data = name.encode(errors="backslashreplace")
    if len(data) <= _NAME_BYTES_MAX:
        return data.decode()
    return f"{data[: _NAME_BYTES_MAX - 17].decode(errors='ignore')}~{hashlib.sha256(data).hexdigest()[:16]}"


def steps_in(checkpoint: Payload | None) -> list[Entry] | None:
    """Return the steps in a checkpoint, or ``None`` if it is another kind. Those that have not ended have no value."""
    if checkpoint is None:
        return []
    if not checkpoint.is_json or _MEMBER.encode() not in checkpoint.data:
        return None
    try:
        return [
            Entry("step", fitting(step["name"]), call, value=_result_in(step))
            for call, step in enumerate(json.loads(checkpoint.data)[_MEMBER], 1)
        ]
    except ValueError, TypeError, KeyError, AttributeError:
        return None


def _result_in(step: dict[str, object]) -> Payload | None:
    """A result with tags is in ``tagged``. ``result`` then has its plain form."""
    return encode(step.get("tagged", step["result"])) if "result" in step else None
