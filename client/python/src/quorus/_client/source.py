"""Gives a namespace to the text of a definition that names none. The API has no field for it beside the text.

This is no parser of YAML. It only finds the keys of ``metadata``, and the node judges the rest.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorus._errors import ConfigError, Violation

_BLANK = re.compile(r"(?:\s|\ufeff|#.*|^---(?=\s)|^%.*)*", re.MULTILINE)
_TOKEN = re.compile(r""""(?:\\.|[^"\\])*"|'(?:''|[^'])*'|#[^\n]*|[][{},:]|[^][{},:\s](?:(?!\s#)[^][{},:\n])*""", re.S)


class Placed(NamedTuple):
    """A text with its namespace, and the number of the line that was added for it, if one was."""

    text: str
    added_line: int | None = None

    def as_written(self, violations: Sequence[Violation]) -> list[Violation]:
        """Give violations the line numbers of the original text."""

        def line(found: re.Match[str]) -> str:
            return str(int(found[0]) - (self.added_line is not None and int(found[0]) > self.added_line))

        return [
            dataclasses.replace(one, description=re.sub(r"^\d+(?=:\d+: )", line, one.description)) for one in violations
        ]


def in_namespace(text: str, namespace: str) -> Placed:
    """Add the namespace to a text, unless it has one."""
    if namespace == "default":
        return Placed(text)
    end = next((end for key, end in _keys(text, _skip(text, 0)) if key == "metadata"), None)
    start = len(text) if end is None else _skip(text, end)
    keys = [key for key, _ in _keys(text, start)]
    if "namespace" in keys:
        return Placed(text)
    if "name" not in keys:
        raise ConfigError(
            f"the namespace {namespace!r} can't be added to the definition: write `metadata` as a plain mapping with "
            "`name` and `namespace`"
        )
    member = f'"namespace": {json.dumps(namespace)}'
    if text[start] == "{":
        return Placed(f"{text[: start + 1]}{member}, {text[start + 1 :]}")
    return Placed(f"{text[:start]}{member}\n{_indent(text, start)}{text[start:]}", text.count("\n", 0, start) + 1)


def _skip(text: str, start: int) -> int:
    blank = _BLANK.match(text, start)
    return blank.end() if blank else start


def _indent(text: str, start: int) -> str:
    return text[text.rfind("\n", 0, start) + 1 : start].lstrip("\ufeff")


def _keys(text: str, start: int) -> Iterator[tuple[str, int]]:
    """Yield the keys of the mapping that begins at ``start``, with the positions after their colons."""
    if text.startswith("{", start):
        depth, last = 0, ""
        for token in _TOKEN.finditer(text, start):
            depth += (token[0] in ("{", "[")) - (token[0] in ("}", "]"))
            if depth == 0:
                return
            if depth == 1 and token[0] == ":":
                yield last.strip().strip("\"'"), token.end()
            last = token[0]
    elif not (indent := _indent(text, start)).strip():
        for line in re.finditer(r"""^( *)(?=[^\s#])(?:["']?(\w+)["']? *:)?""", indent + text[start:], re.MULTILINE):
            if len(line[1]) < len(indent):
                return
            if line[1] == indent and line[2]:
                yield line[2], start - len(indent) + line.end()
