"""What this library knows about a call beside its name. An entry has it as its ``fingerprint``.

The *branch* of a call is the chain of functions, with their arguments, in the task or thread that makes it.
"""

import asyncio
import dataclasses
import datetime
import decimal
import enum
import functools
import hashlib
import inspect
import itertools
import pathlib
import struct
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import FrameType
from typing import Any, NamedTuple

from quorus._secrets.mask import Mask

_LAYOUT = struct.Struct(">BH3s6s5s14s")
_MAGIC = 0xA0
_PARTS_MAX = 7
_VALUES_MAX = 256
_DEPTH_MAX = 6
_SCALARS = (str, bytes, int, float, enum.Enum, uuid.UUID, decimal.Decimal, datetime.date, pathlib.PurePath)
_NOT_THE_USERS = ("quorus", "asyncio", "concurrent", "contextlib")
_ROOTS = ("asyncio.events", "threading")


class Origin(enum.IntEnum):
    """Who makes a call."""

    MAIN = 0
    """The function's own thread or asyncio task. Its calls have the same order in each attempt."""
    PROMPT = 1
    """Another asyncio task, which the start of the function or an entry has just woken."""
    LATE = 2
    """Another asyncio task, after it has waited for something that is no call."""
    THREAD = 3
    """Another thread."""


class Mark(NamedTuple):
    """The fingerprint of a call.

    Attributes:
        arguments: A digest of the values that the step gets. Empty if there are none.
        branch: A digest of the branch, empty if it has no values. For ``MAIN``, the number among such calls.
        parts: Short digests of single values in both, with their places.
        has_keys: True if the worker has keys for encryption.
        position: Of a failure: how many entries the function had got before it.
        error: Of a failure: a digest of the name of its class.
        is_wait: Of a ``begin`` entry: true unless it is that of a step.
    """

    origin: Origin
    arguments: bytes = b""
    branch: bytes = b""
    parts: tuple[bytes, ...] = ()
    has_keys: bool = False
    position: int = 0
    error: bytes = b""
    is_wait: bool = False

    def pack(self) -> bytes:
        """Return the bytes for an entry."""
        flags = _MAGIC | self.is_wait << 3 | self.has_keys << 2 | self.origin
        parts = b"".join(self.parts[:_PARTS_MAX])
        return _LAYOUT.pack(flags, self.position, self.error, self.arguments, self.branch, parts)

    @classmethod
    def unpack(cls, data: bytes) -> Mark | None:
        """Read the bytes of an entry. ``None`` if this library has not written them."""
        if len(data) != _LAYOUT.size or data[0] & 0xF0 != _MAGIC:
            return None
        flags, position, error, arguments, branch, joined = _LAYOUT.unpack(data)
        parts = tuple(part for at in range(0, len(joined), 2) if any(part := joined[at : at + 2]))
        error, arguments, branch = (field if any(field) else b"" for field in (error, arguments, branch))
        return cls(Origin(flags & 3), arguments, branch, parts, bool(flags & 4), position, error, bool(flags & 8))


class Marker:
    """Makes the marks of one attempt. Secrets are masked first, and a worker with keys makes keyed digests."""

    def __init__(self, mask: Mask, keys: Sequence[bytes]) -> None:
        self._mask = mask
        self._keys = [*keys, b""]
        self._main_count = 0

    def marks(self, origin: Origin, given: Iterable[object], *, with_all_keys: bool) -> list[Mark]:
        """Return the mark of the call that the current task or thread makes.

        With ``with_all_keys``, those follow that a worker with another first key, or with none, would have recorded.
        """
        # Objects such as clients count what steps do, so they differ when steps are not executed. The main task has
        # its order, and does not need them.
        values = self._texts(given, with_objects=origin is not Origin.MAIN)
        if origin is Origin.MAIN:
            self._main_count += 1
            key = self._keys[0]
            return [Mark(origin, _digest(values, 6, key), self._main_count.to_bytes(5, "big"), (), bool(key))]
        frames = list(_frames(origin))
        outer = self._texts((value for frame in frames for value in _arguments(frame)), with_objects=True)
        branch = outer and [*outer, *(frame.f_code.co_name for frame in frames)]
        placed = (*enumerate(values), *enumerate(outer, _VALUES_MAX))
        marks = []
        for key in self._keys if with_all_keys else self._keys[:1]:
            parts = tuple(_digest([str(place), value], 2, key) for place, value in placed)
            marks.append(Mark(origin, _digest(values, 6, key), _digest(branch, 5, key), parts, bool(key)))
        return marks

    def _texts(self, given: Iterable[object], *, with_objects: bool) -> list[str]:
        texts: list[str] = []
        try:
            values = (value for one in given for value in _scalars(one, _DEPTH_MAX, with_objects))
            texts.extend(map(self._mask.text, itertools.islice(values, _VALUES_MAX)))
        except Exception:  # noqa: BLE001
            # Another thread may change a value meanwhile, and the user's classes may raise anything.
            return texts
        return texts


def _digest(texts: list[str], size: int, key: bytes) -> bytes:
    data = "\0".join(texts).encode(errors="backslashreplace")
    return hashlib.blake2b(data, digest_size=size, key=key).digest() if texts else b""


def _scalars(value: Any, depth: int, with_objects: bool) -> Iterator[str]:
    """Yield the texts of the simple values in a value. They are the same in each process."""
    members: Iterable[object] = ()
    if isinstance(value, _SCALARS):
        yield repr(value) if isinstance(value, bytes) else str(value)
    elif depth == 0 or isinstance(value, type) or type(value).__module__.partition(".")[0] in _NOT_THE_USERS:
        return
    elif isinstance(value, set | frozenset):
        yield from sorted(text for member in value for text in _scalars(member, depth - 1, with_objects))
    elif isinstance(value, dict):
        members = value.values()
    elif isinstance(value, list | tuple):
        members = value
    elif isinstance(value, functools.partial):
        members = (*value.args, value.keywords, value.func)
    elif inspect.isfunction(value):
        members = _captured(value, with_objects)
    elif inspect.ismethod(value):
        members = [value.__self__] if with_objects else ()
    elif dataclasses.is_dataclass(value):
        members = [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    elif hasattr(type(value), "model_fields"):
        members = list(vars(value).values())
    elif with_objects and not inspect.ismodule(value):
        own: Mapping[str, object] = getattr(value, "__dict__", {})
        members = [one for name, one in own.items() if not name.startswith("_") and isinstance(one, _SCALARS)]
    for member in members:
        yield from _scalars(member, depth - 1, with_objects)


def _captured(function: Callable[..., object], with_objects: bool) -> Iterator[object]:
    """Yield what a lambda or an inner function has from its surroundings. Lists often collect what steps have done."""
    yield from function.__defaults__ or ()
    for cell in function.__closure__ or ():
        try:
            value = cell.cell_contents
        except ValueError:
            continue
        if isinstance(value, _SCALARS) or (with_objects and not isinstance(value, list | set) and not callable(value)):
            yield value


def _frames(origin: Origin) -> Iterator[FrameType]:
    task = None if origin is Origin.THREAD else asyncio.current_task()
    root = getattr(task and task.get_coro(), "cr_frame", None)
    frame = inspect.currentframe()
    while frame and (module := frame.f_globals.get("__name__", "")) not in _ROOTS:
        if module.partition(".")[0] not in _NOT_THE_USERS:
            yield frame
        frame = None if frame is root else frame.f_back


def _arguments(frame: FrameType) -> list[object]:
    names, rest, keywords, values = inspect.getargvalues(frame)
    return [values.get(name) for name in (*names, rest, keywords) if name]
