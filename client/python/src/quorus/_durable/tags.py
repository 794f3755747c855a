"""Writes what JSON or a node would change as an object whose only member is a *tag*: ``{"quorus.set": [1, 2]}``."""

import base64
import contextlib
import dataclasses
import json
import math
import zoneinfo
from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from quorus._secrets.mask import MASK, Mask
from quorus._values import Payload, simplify, to_json


def _datetime(text: str) -> datetime:
    written, _, zone = text.partition("[")
    moment = datetime.fromisoformat(written)
    # A machine that does not know the zone keeps the offset.
    with contextlib.suppress(zoneinfo.ZoneInfoNotFoundError):
        for fold in (0, 1) if zone else ():
            local = moment.replace(tzinfo=zoneinfo.ZoneInfo(zone.removesuffix("]")), fold=fold)
            if local.utcoffset() == moment.utcoffset():
                return local
    return moment


_READERS: dict[str, Callable[[Any], object]] = {
    "quorus.bytes": base64.b64decode,
    "quorus.float": float,
    "quorus.int": int,
    "quorus.decimal": Decimal,
    "quorus.uuid": UUID,
    "quorus.datetime": _datetime,
    "quorus.date": date.fromisoformat,
    "quorus.time": time.fromisoformat,
    "quorus.timedelta": lambda text: timedelta(microseconds=int(text)),
    "quorus.payload": Payload._make,
    "quorus.tuple": tuple,
    "quorus.set": set,
    "quorus.frozenset": frozenset,
    # For keys that are no texts, and for a mapping of the program that looks like a tag.
    "quorus.map": dict,
}


def may_have_tags(payload: Payload) -> bool:
    """False if it certainly has none."""
    return b'{"quorus.' in payload.data


def is_huge(number: int) -> bool:
    """True if nodes would round it."""
    return not -(2**63) <= number < 2**64


def tagged(value: Any) -> Any:
    """Return the JSON values for a value. Other classes become plain JSON. Raises like ``to_json``."""
    if isinstance(value, float) and not math.isfinite(value):
        return {"quorus.float": str(float(value))}
    if isinstance(value, int) and is_huge(value):
        return {"quorus.int": str(int(value))}
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        if all(isinstance(key, str) for key in value):
            return escaped({key: tagged(member) for key, member in value.items()})
        return {"quorus.map": [[_key(key), tagged(member)] for key, member in value.items()]}
    if isinstance(value, list | Iterator):
        return [tagged(member) for member in value]
    if isinstance(value, tuple):
        return {"quorus.payload" if isinstance(value, Payload) else "quorus.tuple": [tagged(one) for one in value]}
    if isinstance(value, set | frozenset):
        members = [tagged(member) for member in value]
        kind = "quorus.set" if isinstance(value, set) else "quorus.frozenset"
        return {kind: members} if _are_hashable(members) else members
    return _as_text(value) or tagged(_plain(value))


def escaped(members: dict[str, Any]) -> dict[str, Any]:
    """Return a mapping of the program in a form that is not taken for a tag."""
    return {"quorus.map": [list(pair) for pair in members.items()]} if _tag_of(members) else members


def _as_text(value: object) -> dict[str, str] | None:
    if isinstance(value, bytes | bytearray):
        return {"quorus.bytes": base64.b64encode(value).decode()}
    if isinstance(value, datetime):
        zone = value.tzinfo.key if isinstance(value.tzinfo, zoneinfo.ZoneInfo) else None
        return {"quorus.datetime": datetime.isoformat(value) + (f"[{zone}]" if zone else "")}
    if isinstance(value, date | time):
        return {"quorus.date" if isinstance(value, date) else "quorus.time": value.isoformat()}
    if isinstance(value, timedelta):
        return {"quorus.timedelta": str(value // timedelta(microseconds=1))}
    if isinstance(value, Decimal | UUID):
        return {"quorus.decimal" if isinstance(value, Decimal) else "quorus.uuid": str(value)}
    return None


def _plain(value: Any) -> Any:
    """Convert an instance to plain JSON values. If it has no such form, return its members as they are."""
    try:
        return json.loads(to_json(value))
    except TypeError, ValueError:
        is_model = hasattr(type(value), "model_fields") and not dataclasses.is_dataclass(value)
        return value.model_dump(by_alias=True, round_trip=True) if is_model else simplify(value)


def _key(key: object) -> Any:
    written = tagged(key)
    if not _are_hashable([written]):
        raise TypeError(f"a key of the type {type(key).__qualname__} can't be converted to JSON")
    return written


def _are_hashable(written: list[Any]) -> bool:
    """False if one of them comes back as a list or a mapping, as a frozen dataclass does."""
    try:
        set(json.loads(to_json(written), object_hook=_untagged))
    except TypeError:
        return False
    return True


def restore(payload: Payload) -> Any:
    """Read JSON with tags. Raises ``ValueError`` if one has a wrong content."""
    try:
        return json.loads(payload.data, object_hook=_untagged)
    except TypeError, ValueError, ArithmeticError, AttributeError:
        raise ValueError("a member whose name begins with `quorus.` has a wrong content") from None


def _untagged(members: dict[str, Any]) -> Any:
    if not (tag := _tag_of(members)):
        return members
    content = members[tag]
    # Like a number, a UUID or a date that has a secret becomes a text.
    return content if isinstance(content, str) and MASK in content else _READERS[tag](content)


def _tag_of(members: dict[str, Any]) -> str | None:
    return name if len(members) == 1 and (name := next(iter(members))) in _READERS else None


def masked(payload: Payload, mask: Mask) -> Payload:
    """Mask a result, also inside of its bytes. The tags stay."""
    if mask.is_empty or not may_have_tags(payload):
        return mask.payload(payload)
    value = json.loads(payload.data)
    hidden = _masked(value, mask)
    return payload if hidden == value else Payload(to_json(hidden).encode())


def _masked(value: Any, mask: Mask) -> Any:
    if isinstance(value, list):
        return [_masked(member, mask) for member in value]
    if not isinstance(value, dict):
        return mask.value(value)
    if _tag_of(value) != "quorus.bytes":
        return {_tag_of(value) or mask.text(name): _masked(member, mask) for name, member in value.items()}
    data = mask.payload(Payload(base64.b64decode(value["quorus.bytes"]), "bytes")).data
    # They may also be a secret that was given in base64.
    text = base64.b64encode(data).decode()
    return tagged(data if mask.text(text) == text else MASK.encode())
