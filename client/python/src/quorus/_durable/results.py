"""Records the results of steps so that they come back equal.

What JSON or a node can't keep is wrapped, as in ``{"quorus.bytes": "iVBO"}``: bytes that are no text, floats that are
not finite, and integers beyond 64 bits.
"""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import functools
import json
import math
import re
from collections.abc import Callable, Iterator
from typing import Any

from quorus._values import Payload, adapter, decode, explained, key_text, result_type, simplify, to_json

_UNWRAP: dict[str, Callable[[str], object]] = {
    "quorus.bytes": base64.b64decode,
    "quorus.float": float,
    "quorus.int": int,
}
_WRAPPED = re.compile(rb'\{"quorus\.(bytes|float|int)":')
_LONG_NUMBER = re.compile(rb"\d{19}")


def recordable_type(function: Callable[..., object]) -> Any:
    """Return the type of a step's result. Raises ``TypeError`` if such values can't come back equal."""
    kind = result_type(function)
    try:
        hides = _hides(kind)
    except TypeError:
        hides = _hides.__wrapped__(kind)
    if hides:
        raise TypeError("its result has a secret type, which would be recorded as asterisks; return a reference to it")
    return kind


@functools.lru_cache(maxsize=1024)
def _hides(kind: Any) -> bool:
    if kind is not Any and kind is not Payload:
        with contextlib.suppress(Exception):
            schema = json.dumps(adapter(kind).json_schema(mode="serialization"))
            return '"format": "password"' in schema and '"writeOnly": true' in schema
    return False


def record(value: object, kind: Any) -> tuple[Payload, bool]:
    """Return the JSON for a result, and whether it comes back equal. Raises like ``to_json`` if it has none."""
    usable: Payload | None = None
    problem: Exception | None = None
    for form in _forms(value, kind):
        try:
            payload = Payload(form())
            back = restore(payload, kind)
        except (TypeError, ValueError, RecursionError) as error:
            problem = problem or error
            continue
        with contextlib.suppress(Exception):
            if back == value:
                return payload, True
        usable = usable or payload
    if usable is None:
        raise problem or TypeError
    return usable, False


def restore(payload: Payload, kind: Any) -> Any:
    """Convert a recorded result to a type. Raises like ``decode``."""
    if not _WRAPPED.search(payload.data):
        return decode(payload, kind)
    value = json.loads(payload.data, object_hook=_unwrapped)
    if kind is Any:
        return value
    with explained(kind):
        return adapter(kind).validate_python(value, strict=False)


def _forms(value: object, kind: Any) -> Iterator[Callable[[], bytes]]:
    def plain() -> bytes:
        data = to_json(value).encode()
        return wrapped() if _LONG_NUMBER.search(data) and _has_huge_number(data) else data

    def wrapped() -> bytes:
        return to_json(_wrapped(value)).encode()

    def annotated(by_alias: bool) -> bytes:
        # This refuses secret types, which pydantic would write as asterisks.
        wrapped()
        return adapter(kind).dump_json(value, by_alias=by_alias, round_trip=True, warnings=False)

    yield plain
    yield wrapped
    if kind is not Any and kind is not Payload:
        yield from (functools.partial(annotated, by_alias) for by_alias in (True, False))


def _has_huge_number(data: bytes) -> bool:
    numbers: list[str] = []
    json.loads(data, parse_int=numbers.append)
    return any(_is_huge(int(number)) for number in numbers)


def _is_huge(number: int) -> bool:
    return not -(2**63) <= number < 2**64


def _wrapped(value: Any) -> Any:
    if isinstance(value, bytes | bytearray):
        return {"quorus.bytes": base64.b64encode(value).decode()}
    if isinstance(value, float) and not math.isfinite(value):
        return {"quorus.float": str(float(value))}
    if isinstance(value, int) and _is_huge(value):
        return {"quorus.int": str(int(value))}
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        return {key_text(key): _wrapped(member) for key, member in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_wrapped(member) for member in value]
    if hasattr(type(value), "model_fields") and not dataclasses.is_dataclass(value):
        return _wrapped(value.model_dump(by_alias=True, round_trip=True))
    return _wrapped(simplify(value))


def _unwrapped(members: dict[str, Any]) -> Any:
    if len(members) == 1:
        ((name, text),) = members.items()
        if name in _UNWRAP and isinstance(text, str):
            return _UNWRAP[name](text)
    return members
