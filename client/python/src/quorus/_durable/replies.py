"""The values with which a function replies to a signal."""

import contextlib
import json
from collections.abc import Iterable
from typing import Any

from quorus._durable.entries import Entry
from quorus._errors import AskFailed, EncryptionError
from quorus._values import Payload, decode, encode

NAME = "quorus.reply"
"""The name under which replies are published."""

UNFIT = "InvalidSignal"
"""The type of the error for a signal whose value does not fit. The function does not get such a signal."""


def with_value(value: object) -> Payload:
    """Return the reply that has a value."""
    payload = encode(value)
    if not payload.is_json:
        raise ValueError(f"a reply is JSON, but this one has the encoding {payload.encoding!r}")
    return Payload(b'{"value":%b}' % (payload.data or b"null"))


def with_error(type: str, message: str) -> Payload:
    """Return the reply that has an error."""
    return encode({"error": {"type": type, "message": message}})


def value_in(reply: Any, kind: Any) -> Any:
    """Return the value of a reply, or raise its error."""
    if not isinstance(reply, dict):
        raise EncryptionError("the reply is encrypted; give the client the keys of the worker")
    if "error" in reply:
        raise AskFailed(reply["error"].get("type", ""), reply["error"].get("message", ""))
    return decode(encode(reply.get("value")), kind)


def refused_in(entries: Iterable[Entry]) -> set[str]:
    """Return the ids of the signals that did not fit. Code with other types must not get them later."""
    refused = set()
    for entry in entries:
        if entry.name == NAME and entry.value and UNFIT.encode() in entry.value.data:
            with contextlib.suppress(ValueError, TypeError, KeyError):
                if json.loads(entry.value.data)["error"]["type"] == UNFIT:
                    refused.add(entry.signal_id)
    return refused - {""}
