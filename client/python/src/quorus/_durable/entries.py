"""The entries of a journal, and the checkpoint that holds steps in a cluster without journals."""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from quorus._durable.tags import without_tags
from quorus._errors import TaskError
from quorus._values import Payload, encode, to_json

type Kind = Literal["step", "wait", "publish", "begin", "cancel", "patch", "retry", "stop"]

FORMAT = 6
"""The format of the cluster that the other kinds than steps, waits and publications need."""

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
    return encode(step.get("tagged", step["result"])) if "result" in step else None


def _members_for(value: Payload) -> bytes:
    """Workers of 0.3.0 read ``result``, and know no tags. So a result that has tags is also stored as ``tagged``."""
    plain = without_tags(value)
    return b',"result":' + plain.data + (b"" if plain == value else b',"tagged":' + value.data)


def checkpoint_of(names: Sequence[str], entries: Sequence[Entry]) -> Payload:
    """Return the checkpoint for the names of all calls, and the entries of those that have ended."""
    steps = {call: b'{"name":%b}' % to_json(name).encode() for call, name in enumerate(names, 1)}
    for entry in entries:
        result = b"" if entry.value is None else _members_for(entry.value)
        steps[entry.call] = b'{"name":%b%b}' % (to_json(entry.name).encode(), result)
    last = max(entry.call for entry in entries if entry.value is not None)
    return Payload(b'{"%b":[%b]}' % (_MEMBER.encode(), b",".join(steps[call] for call in range(1, last + 1))))
