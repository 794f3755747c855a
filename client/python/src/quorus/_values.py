"""Converts Python values to the JSON of payloads, and back to the types that annotations name."""

import contextlib
import dataclasses
import functools
import inspect
import json
import sys
import typing
from annotationlib import Format
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any, NamedTuple

import pydantic_core

# The import takes a tenth of a second, which programs without annotations need not spend.
lazy from pydantic import PydanticUserError, TypeAdapter

_PROBLEMS_SHOWN = 10
_HIDDEN = "**********"
"""What pydantic writes for a secret type."""


class Payload(NamedTuple):
    """A value as nodes store it.

    Return one from a task, or annotate its input with this class, to pass bytes that are not JSON. Expressions can't
    read those.
    """

    data: bytes
    encoding: str = "json"

    @property
    def is_json(self) -> bool:
        """True if the data is JSON text."""
        return self.encoding in ("", "json")


def simplify(value: object) -> Any:
    """Convert a value that JSON has no form for. The members of the result may need a conversion, too."""
    if callable(dump := getattr(value, "model_dump", None)):
        simple = dump(mode="json", by_alias=True)
        if _HIDDEN in str(simple):
            _refuse_secrets(dump(by_alias=True))
        return simple
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    _refuse_secrets(value)
    if isinstance(value, set | frozenset):
        return list(value)
    if isinstance(value, frozendict):
        return dict(value)
    try:
        return pydantic_core.to_jsonable_python(value)
    except pydantic_core.PydanticSerializationError:
        raise TypeError(f"a value of the type {type(value).__qualname__} can't be converted to JSON") from None


def _refuse_secrets(value: object) -> None:
    if hasattr(type(value), "get_secret_value"):
        raise TypeError(
            f"a {type(value).__name__} would become asterisks; pass its get_secret_value(), or leave it out"
        )
    if isinstance(value, dict | frozendict | list | tuple | set | frozenset):
        for member in value.values() if isinstance(value, dict | frozendict) else value:
            _refuse_secrets(member)


_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=simplify)


def to_json(value: object) -> str:
    """Write compact JSON. Raises ``TypeError`` or ``ValueError`` for what has no such form, such as NaN."""
    try:
        return _encoder.encode(value)
    except TypeError as error:
        if not str(error).startswith("keys must be"):
            raise
    return _encoder.encode(_with_text_keys(value))


def key_text(key: object) -> str:
    """Return the name of the member for a key of a mapping, such as a UUID or a date."""
    if isinstance(key, tuple | frozenset):
        raise TypeError(f"a key of the type {type(key).__qualname__} can't be converted to JSON")
    simple = json.loads(_encoder.encode(key))
    return simple if isinstance(simple, str) else _encoder.encode(simple)


def _with_text_keys(value: object) -> object:
    if isinstance(value, dict):
        return {key_text(key): _with_text_keys(member) for key, member in value.items()}
    if isinstance(value, list | tuple):
        return [_with_text_keys(member) for member in value]
    return value if value is None or isinstance(value, str | int | float) else _with_text_keys(simplify(value))


def encode(value: object) -> Payload:
    """Convert a value to a payload. Raises like :func:`to_json`."""
    return value if isinstance(value, Payload) else Payload(to_json(value).encode())


def decode(payload: Payload, kind: Any = Any) -> Any:
    """Convert a payload to a value of a type.

    Raises:
        ValueError: It does not fit. The message has no part of the value, which may have been encrypted.
    """
    if kind is Payload or (kind is Any and not payload.is_json):
        return payload
    if not payload.is_json:
        raise ValueError(f"the value has the encoding {payload.encoding!r}; ask for a quorus.Payload to get its bytes")
    data = payload.data or b"null"
    if kind is Any:
        return json.loads(data)
    with explained(kind):
        return adapter(kind).validate_json(data)


@contextlib.contextmanager
def explained(kind: Any) -> Iterator[None]:
    """Replace pydantic's error by a ``ValueError`` that has no part of the value."""
    try:
        yield
    except pydantic_core.ValidationError as error:
        problems = [": ".join(filter(None, [".".join(map(str, one["loc"])), one["msg"]])) for one in error.errors()]
        if len(problems) > _PROBLEMS_SHOWN:
            problems[_PROBLEMS_SHOWN:] = [f"and {len(problems) - _PROBLEMS_SHOWN} more"]
        name = kind.__name__ if isinstance(kind, type) else kind
        raise ValueError(f"expected {name}: {'; '.join(problems)}") from None


def adapter(kind: Any) -> TypeAdapter[Any]:
    """Return pydantic's converter for a type."""
    try:
        hash(kind)
    except TypeError:
        return _adapter.__wrapped__(kind)
    return _adapter(kind)


@functools.lru_cache(maxsize=1024)
def _adapter(kind: Any) -> TypeAdapter[Any]:
    try:
        return TypeAdapter(kind)
    except PydanticUserError as error:
        raise TypeError(f"JSON can't be converted to {kind}: {error.message.splitlines()[0]}") from None


def signature(function: Callable[..., object]) -> inspect.Signature:
    """Read the signature of a function, whose annotations may have names that only a type checker knows."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def resolve(annotation: object, function: Callable[..., object]) -> Any:
    """Evaluate one annotation of a function. A missing one is ``Any``."""
    if annotation is inspect.Parameter.empty:
        return Any
    while isinstance(function, functools.partial):
        function = function.func
    module = sys.modules.get(getattr(function, "__module__", ""))
    names = getattr(inspect.unwrap(function), "__globals__", None) or getattr(module, "__dict__", {})
    holder = SimpleNamespace(__annotations__={"value": annotation})
    try:
        return typing.get_type_hints(holder, names, include_extras=True)["value"]
    except NameError as error:
        raise TypeError(
            f"the annotation {annotation!r} of {name_of(function)} is needed at run time, but {error}; "
            "define or import it at the top level of the module"
        ) from None


def convertible(kind: Any) -> Any:
    """Return a type after checking that JSON can be converted to it."""
    if kind is not Any and kind is not Payload:
        adapter(kind)
    return kind


def result_type(function: Callable[..., object]) -> Any:
    """Return the type that a function says it returns."""
    if isinstance(function, type):
        return convertible(function)
    annotation: object = inspect.Signature.empty
    # Some built-in functions have no signature.
    with contextlib.suppress(ValueError):
        annotation = signature(function).return_annotation
    kind = resolve(annotation, function)
    if getattr(typing.get_origin(kind), "__name__", "") in ("Awaitable", "Coroutine", "Future", "Task"):
        kind = (Any, *typing.get_args(kind))[-1]
    return Any if kind in (typing.NoReturn, typing.Never) else convertible(kind)


def name_of(function: object) -> str:
    """Name a function in a message."""
    return getattr(function, "__qualname__", None) or repr(function)
