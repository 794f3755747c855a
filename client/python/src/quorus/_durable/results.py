"""Records the results of steps so that they come back equal: by their annotation, or else with tags."""

import contextlib
import dataclasses
import functools
import json
import re
from collections.abc import Callable, Iterator
from typing import Any

from quorus._durable import tags
from quorus._values import Payload, adapter, decode, explained, key_text, result_type, simplify, to_json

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
    # Each form reads the value again.
    value = list(value) if isinstance(value, Iterator) else value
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
    if not tags.may_have_tags(payload):
        return decode(payload, kind)
    value = tags.restore(payload)
    if kind is Any or (kind is Payload and isinstance(value, Payload)):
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

    def tagged() -> bytes:
        return to_json(tags.tagged(value)).encode()

    if kind is not Any and kind is not Payload:
        yield plain
        yield wrapped
        yield from (functools.partial(annotated, by_alias) for by_alias in (True, False))
    yield tagged


def _has_huge_number(data: bytes) -> bool:
    numbers: list[str] = []
    json.loads(data, parse_int=numbers.append)
    return any(tags.is_huge(int(number)) for number in numbers)


def _wrapped(value: Any) -> Any:
    """Convert a value to JSON values for its annotation. Only bytes, and numbers that JSON lacks, get tags."""
    if value is None or isinstance(value, str | int | float | bytes | bytearray):
        return tags.tagged(value)
    if isinstance(value, dict):
        return tags.escaped({key_text(key): _wrapped(member) for key, member in value.items()})
    if isinstance(value, list | tuple | set | frozenset):
        return [_wrapped(member) for member in value]
    if hasattr(type(value), "model_fields") and not dataclasses.is_dataclass(value):
        return _wrapped(value.model_dump(by_alias=True, round_trip=True))
    return _wrapped(simplify(value))
