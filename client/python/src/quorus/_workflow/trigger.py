"""Builds the definition of a trigger."""

import json
import re
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal, Required, TypedDict, Unpack

from quorus._proto import v1
from quorus._workflow.builder import Definition, Workflow
from quorus._workflow.expressions import Expr, Renderer
from quorus._workflow.fields import Duration, Metadata

_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)")


class SecretSource(TypedDict, total=False):
    """Where each node finds a secret. It has exactly one field."""

    env: str
    file: str


class Auth(TypedDict, total=False):
    """How the sender of a posted event is checked. It has exactly one field."""

    signature: Sequence[SecretSource]
    bearer: SecretSource
    unsigned: bool


class After(TypedDict, total=False):
    """The ends of runs that are events."""

    workflows: Required[Sequence[Workflow | str]]
    status: Sequence[Literal["succeeded", "failed", "cancelled", "terminated"]]


class Poll(TypedDict, total=False):
    """The workflow that fetches events. Its values have no expressions."""

    workflow: Required[Workflow | str]
    every: Duration
    input: object
    first_cursor: object
    timeout: Duration


class EventRun(TypedDict, total=False):
    """The run that an event starts."""

    workflow: Required[Workflow | str]
    workflow_version: int
    run_id: str | Expr
    input: object
    labels: Mapping[str, str | Expr]
    on_conflict: Literal["reject", "use_existing", "terminate_existing", "cancel_existing"]
    on_reuse: Literal["allow", "allow_if_failed", "reject"]


class EventSignal(TypedDict, total=False):
    """The signal that an event sends."""

    run_id: Required[str | Expr]
    name: Required[str | Expr]
    payload: object
    start: EventRun


class TriggerFields(TypedDict, total=False):
    """The fields of a trigger's ``spec``."""

    format: Literal["json", "cloud_events", "alertmanager"]
    per: Literal["alert", "group"]
    auth: Auth
    after: After
    poll: Poll
    filter: str | Expr
    event_id: str | Expr
    start: EventRun
    signal: EventSignal


class _Arguments(Metadata, TriggerFields):
    pass


class Trigger(Definition):
    """Starts or signals runs for events: posted ones (``auth``), ends of runs (``after``), or those of a ``poll``.

    Expressions read ``expr("event")``. A :class:`Workflow` stands for its name, and must be applied separately.

    Example:
        >>> file = expr("event.body.output.file")
        >>> client.apply(Trigger("load", after={"workflows": [extract]}, start={"workflow": load, "input": file}))
    """

    _KIND = "Trigger"

    def __init__(self, name: str, **fields: Unpack[_Arguments]) -> None:
        super().__init__(name, fields)

    def _render_spec(self) -> dict[str, Any]:
        return _TriggerRenderer().fields(self._spec)

    def _to_message(self, default_namespace: str) -> dict[str, Any]:
        """Return the fields of the API's message. Nodes take triggers only in that form."""
        return _message(v1.Trigger.DESCRIPTOR, self.to_dict(default_namespace))


class _TriggerRenderer(Renderer):
    def _field(self, name: str, value: Any, parent: str, *, is_question: bool = False) -> Any:
        if name == "after" and isinstance(value, Mapping) and isinstance(value.get("workflows"), str | Workflow):
            value = {**value, "workflows": [value["workflows"]]}
        if name == "filter":
            return self._expression(name, value)
        if isinstance(value, Workflow) and name in ("workflow", "workflows"):
            return value.name
        if parent == "poll" or name == "auth":
            return self._data(value, verbatim=name)
        return self._data(value) if name in ("payload", "labels") else super()._field(name, value, parent)


def _message(descriptor: Any, fields: Any) -> dict[str, Any]:
    if not isinstance(fields, Mapping):
        raise TypeError(f"{descriptor.name} is a mapping, but it is {fields!r}")
    known = descriptor.fields_by_name
    for name in fields:
        if name not in known:
            raise TypeError(f"{descriptor.name} has no field `{name}`; its fields are {', '.join(known)}")
    return {name: _value(known[name], value) for name, value in fields.items()}


def _value(field: Any, value: Any) -> Any:
    message = field.message_type
    if message and message.name in ("Template", "JsonValue"):
        return {"json": json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))}
    if isinstance(value, list):
        return [_value(field, element) for element in value]
    if field.enum_type:
        unspecified, *others = field.enum_type.values
        words = {one.name.removeprefix(unspecified.name.removesuffix("UNSPECIFIED")).lower(): one for one in others}
        if value not in words:
            raise ValueError(f"`{field.name}` is {value!r}, expected one of {', '.join(words)}")
        return words[value].number
    if not message or message.GetOptions().map_entry:
        return value
    return _duration(field.name, value) if message.name == "Duration" else _message(message, value)


def _duration(name: str, text: object) -> dict[str, int]:
    if not isinstance(text, str) or not text or _PART.sub("", text):
        raise ValueError(f"`{name}` is {text!r}, expected a timedelta or a text such as '1h30m'")
    duration = timedelta(seconds=sum(float(count) * _UNITS[unit] for count, unit in _PART.findall(text)))
    return {"seconds": duration // timedelta(seconds=1), "nanos": duration.microseconds * 1000}
