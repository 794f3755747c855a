"""Masks secrets, also in the forms to which programs commonly convert them.

This can't be complete: a program may change a secret in ways that nobody recognises.
"""

import base64
import json
import re
from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import quote

from quorus._values import Payload, to_json

MASK = "***"

# Shorter texts than these would also match unrelated words and numbers.
_VALUE_BYTES_MIN = 4
_LINE_BYTES_MIN = 8
_BASE64_MIN = 6


class Mask:
    """Replaces the values of some secrets by ``***``."""

    def __init__(self, values: Iterable[str] = ()) -> None:
        needles = {form for value in values for text in _texts(value) for form in _forms(text)}
        # The longest come first, so that a value is masked as a whole even if it contains another one.
        self._needles = sorted(needles, key=lambda needle: (-len(needle.encode()), needle))
        self.is_empty = not needles

    def text(self, text: str) -> str:
        """Mask a text."""
        for needle in self._needles:
            text = text.replace(needle, MASK)
        return text

    def payload(self, payload: Payload) -> Payload:
        """Mask a payload. JSON stays JSON, and what has no secret stays byte for byte."""
        if self.is_empty:
            return payload
        data = payload.data
        for needle in self._needles:
            data = data.replace(needle.encode(), MASK.encode())
        # Only an escape can hide a value from the search above.
        if payload.is_json and (data != payload.data or b"\\" in data):
            try:
                value = json.loads(payload.data)
                masked = self.value(value)
                data = payload.data if masked == value else to_json(masked).encode()
            except ValueError:
                pass
        return Payload(data, payload.encoding)

    def value(self, value: Any) -> Any:
        """Mask plain JSON values. A number that has a secret becomes a text."""
        if isinstance(value, str):
            return self.text(value)
        if isinstance(value, list):
            return [self.value(element) for element in value]
        if isinstance(value, dict):
            return {self.text(name): self.value(member) for name, member in value.items()}
        if value is None or isinstance(value, bool):
            return value
        masked = self.text(str(value))
        return value if masked == str(value) else masked


def _texts(value: str) -> Iterator[str]:
    """Yield a value, and the single lines of one such as a key in PEM."""
    if len(value.encode()) >= _VALUE_BYTES_MIN:
        yield value
    yield from (line for line in re.split(r"\r?\n", value) if len(line.encode()) >= _LINE_BYTES_MIN)


def _forms(text: str) -> Iterator[str]:
    yield text
    # JSON as different languages write it: Python escapes all but ASCII, Go characters of HTML, and PHP slashes.
    quoted = json.dumps(text, ensure_ascii=False)[1:-1]
    yield quoted
    yield json.dumps(text)[1:-1]
    yield re.sub("[<>&]", lambda found: f"\\u{ord(found[0]):04x}", quoted)
    yield quoted.replace("/", "\\/")
    # Python's own messages and tracebacks show values like this. Beside a `"`, each `'` is escaped.
    yield repr(text)[1:-1]
    yield repr(text + '"')[1:-2]
    yield repr(text.encode())[2:-1]
    # Shells quote a value like this when they show commands or variables.
    yield text.replace("'", "'\\''")
    yield text.replace("'", "'\"'\"'")
    yield text.encode().hex()
    yield text.encode().hex().upper()
    for safe in ("", "/"):
        encoded = quote(text, safe)
        yield encoded
        yield encoded.replace("%20", "+")
        yield re.sub("%..", lambda found: found[0].lower(), encoded)
    for encode in (base64.b64encode, base64.urlsafe_b64encode):
        yield encode(text.encode()).decode().rstrip("=")
        # The value may begin at three positions of a longer text. Characters that depend on that text are left out.
        for before, skipped in enumerate((0, 2, 3)):
            data = bytes(before) + text.encode()
            own = encode(data).decode()[skipped : len(data) * 8 // 6]
            if len(own) >= _BASE64_MIN:
                yield own
