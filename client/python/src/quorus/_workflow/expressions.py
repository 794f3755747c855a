"""Expressions, and the conversion of Python values to the fields of a definition."""

import json
import re
from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import Any, NoReturn

from quorus._values import adapter, simplify

# An expression in an f-string stands between two code points that Unicode reserves for such internal uses.
_OPEN, _CLOSE = "\ufdd0", "\ufdd1"
_EMBEDDED = re.compile(f"{_OPEN}(.*?){_CLOSE}", re.DOTALL)
_QUOTED = re.compile(r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*["]""")
_PATH = re.compile(r"\w+(\.\w+|\[\w*\])*")
_STEP = re.compile(r"(?<![\w.])steps\.(\w+)")
_ROOTS = re.compile(r"(?<![\w.])(?:secrets|input|now|carried)\b")
_PARAMETER = re.compile(rf"{_OPEN}input\.\w+{_CLOSE}")
_KEYWORDS = frozenset({"in", "true", "false", "null"})

_CONDITIONS = frozenset({"if", "match", "condition", "fail_if", "value"})
"""Fields that are an expression, without ``${...}``."""
_DATA = frozenset(
    {"with", "set", "output", "collect", "in", "body", "query", "form", "headers", "data", "input", "exec"}
    | {"initial", "next", "parameters"}
)
"""Fields whose members are the user's, so that their names mean nothing."""
_VERBATIM = frozenset({"labels", "selectors", "constants", "description"})
"""Fields in which ``${`` is ordinary text."""


class Expr:
    """A value that is known only when the workflow runs. Make one with :func:`expr`.

    Attributes and indexes select parts: ``paid.output.lines[0]``. It can stand in an f-string.
    """

    __slots__ = ("_source",)

    def __init__(self, source: str) -> None:
        self._source = _condition(source)

    def __getattr__(self, name: str) -> Expr:
        if name.startswith("_"):
            raise AttributeError(name)
        return self[name]

    def __getitem__(self, key: str | int | Expr) -> Expr:
        if isinstance(key, str) and re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", key) and key not in _KEYWORDS:
            return Expr(f"{_operand(self._source)}.{key}")
        index = key._source if isinstance(key, Expr) else _literal(key)
        return Expr(f"{_operand(self._source)}[{index}]")

    def __str__(self) -> str:
        return f"{_OPEN}{self._source}{_CLOSE}"

    def __repr__(self) -> str:
        return f"expr({self._source!r})"

    def _unknown(self, *other: object) -> NoReturn:
        raise TypeError(
            f"{self!r} has no value while the workflow is built; write the computation as an expression, "
            'such as expr(f"{paid.output.cents} > 100")'
        )

    __bool__ = __iter__ = __eq__ = __lt__ = __le__ = __gt__ = __ge__ = __add__ = __radd__ = _unknown

    def __hash__(self) -> int:
        return id(self)


def expr(source: str) -> Expr:
    """Return an expression in CEL, such as ``expr("input.cents * 2")``. It is what ``${...}`` is in YAML."""
    return Expr(source)


class Renderer:
    """Converts fields to JSON values, and collects the ids of the steps that their expressions read."""

    def __init__(self, *, in_template: bool = False) -> None:
        self.in_template = in_template
        self.read_steps: list[str] = []
        self.read_roots: set[str] = set()

    def fields(self, fields: Mapping[str, Any], parent: str = "") -> dict[str, Any]:
        """Convert the fields of a mapping of the language. ``if_`` stands for ``if``, and so on."""
        named = {name.removesuffix("_"): value for name, value in fields.items()}
        return {
            name: self._field(name, value, parent, is_question="approval" in named)
            for name, value in named.items()
            if value is not None or name in _DATA
        }

    def _field(self, name: str, value: Any, parent: str, *, is_question: bool = False) -> Any:
        if parent == "queries":
            return self.fields(value)
        if name in _CONDITIONS or (parent, name) == ("repeat", "until"):
            return self._expression(name, value)
        if name in ("input_schema", "output_schema"):
            return _schema(value)
        if name == "signals":
            return {signal: _schema(schema) for signal, schema in value.items()}
        if name in _VERBATIM and not (name == "description" and is_question):
            return self._data(value, verbatim=name)
        if name not in _DATA and isinstance(value, Mapping):
            return self.fields(value, name)
        if name not in _DATA and isinstance(value, list | tuple):
            return [self._field(name, element, parent) for element in value]
        return self._data(value)

    def _expression(self, name: str, value: Any) -> str:
        if not isinstance(value, str | Expr):
            raise TypeError(f"`{name}` is an expression, such as 'input.cents > 100', but it is {value!r}")
        return self._noted(value._source if isinstance(value, Expr) else _condition(value))

    def _data(self, value: Any, verbatim: str = "") -> Any:
        if isinstance(value, str | Expr):
            text = str(value) if isinstance(value, Expr) else str.__str__(value)
            # The node puts the parameters of a template also into fields that have no expressions.
            if self.in_template and _PARAMETER.fullmatch(text):
                verbatim = ""
            if verbatim and _OPEN in text:
                raise TypeError(f"`{verbatim}` can't contain expressions")
            return text if verbatim else "".join(self._template(text))
        if value is None or isinstance(value, int | float):
            return value
        if isinstance(value, timedelta):
            return _duration(value)
        if isinstance(value, Mapping):
            if any(_OPEN in str(name) for name in value):
                raise TypeError("the name of a member can't be an expression; write the whole mapping as one")
            return {name: self._data(member, verbatim) for name, member in value.items()}
        if isinstance(value, list | tuple):
            return [self._data(element, verbatim) for element in value]
        return self._data(simplify(value), verbatim)

    def _template(self, text: str) -> Iterator[str]:
        *parts, last = _EMBEDDED.split(text)
        for literal, source in zip(parts[::2], parts[1::2], strict=True):
            # A `$` right before the expression would escape it.
            yield re.sub(r"\$+\Z", lambda found: f"${{'{found[0]}'}}", literal.replace("${", "$${"))
            yield f"${{{self._noted(source)}}}"
        yield last.replace("${", "$${")

    def _noted(self, source: str) -> str:
        code = _QUOTED.sub("", source)
        self.read_steps += _STEP.findall(code)
        self.read_roots.update(_ROOTS.findall(code))
        return source


def _condition(text: str) -> str:
    """Put the expressions of an f-string into the expression around them."""
    alone = _EMBEDDED.fullmatch(text)
    if alone and _OPEN not in alone[1]:
        return alone[1]
    return _EMBEDDED.sub(lambda found: _operand(found[1]), text)


def _literal(key: str | int) -> str:
    if isinstance(key, str) and _OPEN in key:
        raise TypeError("an index can't be an f-string with expressions; write it as one expression")
    text = json.dumps(key, ensure_ascii=False)
    # Single quotes are usual in YAML, and the digest depends on the spelling.
    return f"'{key}'" if text == f'"{key}"' and "'" not in text else text


def _operand(source: str) -> str:
    return source if _PATH.fullmatch(_QUOTED.sub("", source)) else f"({source})"


def _schema(schema: Any) -> Any:
    return schema if isinstance(schema, Mapping | bool) else adapter(schema).json_schema()


def _duration(duration: timedelta) -> str:
    left, rest = divmod(duration, timedelta(milliseconds=1))
    if rest or left < 0:
        raise ValueError(f"a duration is a whole number of milliseconds from 0, but this one is {duration}")
    text = ""
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)):
        count, left = divmod(left, size)
        text += f"{count}{unit}" if count else ""
    return text or "0s"
