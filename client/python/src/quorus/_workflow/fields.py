"""The fields of the workflow language, for type checkers and editors. The manual's reference describes them."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal, TypedDict

from quorus._workflow.expressions import Expr

type Duration = timedelta | str
type Fields = Mapping[str, Any]


class Metadata(TypedDict, total=False):
    """The fields of a definition's ``metadata`` beside its name."""

    namespace: str | None
    labels: Mapping[str, str] | None
    owner: str | None
    runbook: str | None
    description: str | None


class Retry(TypedDict, total=False):
    """What to do when an attempt fails."""

    max_attempts: int
    initial_interval: Duration
    backoff_coefficient: float
    max_interval: Duration
    jitter: Literal["full", "none"]
    non_retryable: Sequence[str]


class TaskFields(TypedDict, total=False):
    """The fields that a registered function can set for the steps that name it."""

    retry: Retry
    timeout: Duration
    attempt_timeout: Duration
    schedule_timeout: Duration
    heartbeat_timeout: Duration
    limits: Sequence[str]


class _CommonFields(TypedDict, total=False):
    """The fields that steps and compensations have."""

    if_: str | Expr
    retry: Retry
    attempt_timeout: Duration
    schedule_timeout: Duration
    heartbeat_timeout: Duration
    description: str
    labels: Mapping[str, str]
    limits: Sequence[str]
    errors: Sequence[Fields]


class CompensationFields(_CommonFields, total=False):
    """The fields of a compensation beside its kind. Its ``timeout`` can't be computed."""

    timeout: Duration


class StepFields(_CommonFields, total=False):
    """The fields of a step beside its kind. A schema is a JSON Schema, or a type such as a dataclass."""

    timeout: Duration | Expr
    attempt_timeout_times_usual: float
    run_on: Literal["success", "failure", "always"]
    continue_on_error: bool | Sequence[str]
    compensate: Fields
    point_of_no_return: bool
    read_only: bool
    output_schema: Any


class AnyStepFields(StepFields, total=False):
    """The fields of a step with its kind."""

    with_: Any
    task: Fields
    wait: Fields
    set: Any
    http: Fields
    signal: Fields
    approval: Fields
    gate: Fields
    workflow: Fields
    emit: Fields
    fail: Fields


class SpecFields(TypedDict, total=False):
    """The fields of a workflow's ``spec`` beside its steps."""

    input_schema: Any
    output: Any
    timeout: Duration
    compensation_timeout: Duration
    retention: Duration
    on_failure: Literal["compensate", "hold"]
    on_step_failure: Literal["cancel", "finish", "continue"]
    sequential: bool
    search: Mapping[str, str]
    concurrency: Fields
    signals: Fields
    budget: Fields
    expect: Fields
    constants: Fields
    defaults: Fields


class WorkflowFields(Metadata, SpecFields):
    """The arguments of a workflow beside its name."""
