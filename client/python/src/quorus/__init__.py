"""Client, worker and durable functions for the workflow engine Quorus.

A :class:`Worker` executes tasks with your functions. A :class:`Client` or :class:`AsyncClient` applies workflows, which
:class:`Workflow` builds in code, and starts and follows their runs.
"""

from quorus._client.asynchronous import AsyncClient, AsyncRunHandle
from quorus._client.blocking import Client, RunHandle
from quorus._client.models import Applied, Event, Failure, JournalEntry, LogLine, Logs, Principal, Run, StepState
from quorus._durable.handles import AsyncChildHandle, ChildHandle
from quorus._durable.waits import Signal
from quorus._encryption import Encryption
from quorus._errors import (
    ApiError,
    AskFailed,
    Cancelled,
    CheckpointRefused,
    ChildFailed,
    ConfigError,
    EncryptionError,
    QuorusError,
    Released,
    RunFailed,
    StepFailed,
    StepInterrupted,
    TaskError,
    Unavailable,
    Violation,
)
from quorus._secrets.provider import Secrets
from quorus._values import Payload
from quorus._version import __version__
from quorus._worker.base_context import BaseContext, LogHandler
from quorus._worker.context import AsyncContext, Context
from quorus._worker.job import Cancellation
from quorus._worker.worker import Worker
from quorus._workflow.builder import Container, Scope, Step, StepTemplate, Workflow
from quorus._workflow.expressions import Expr, expr
from quorus._workflow.fields import Retry
from quorus._workflow.trigger import Trigger

__all__ = [
    "ApiError",
    "Applied",
    "AskFailed",
    "AsyncChildHandle",
    "AsyncClient",
    "AsyncContext",
    "AsyncRunHandle",
    "BaseContext",
    "Cancellation",
    "Cancelled",
    "CheckpointRefused",
    "ChildFailed",
    "ChildHandle",
    "Client",
    "ConfigError",
    "Container",
    "Context",
    "Encryption",
    "EncryptionError",
    "Event",
    "Expr",
    "Failure",
    "JournalEntry",
    "LogHandler",
    "LogLine",
    "Logs",
    "Payload",
    "Principal",
    "QuorusError",
    "Released",
    "Retry",
    "Run",
    "RunFailed",
    "RunHandle",
    "Scope",
    "Secrets",
    "Signal",
    "Step",
    "StepFailed",
    "StepInterrupted",
    "StepState",
    "StepTemplate",
    "TaskError",
    "Trigger",
    "Unavailable",
    "Violation",
    "Worker",
    "Workflow",
    "__version__",
    "expr",
]

# Tracebacks show the names under which programs catch these.
for _error in (
    ApiError,
    AskFailed,
    Cancelled,
    CheckpointRefused,
    ChildFailed,
    ConfigError,
    EncryptionError,
    QuorusError,
    Released,
    RunFailed,
    StepFailed,
    StepInterrupted,
    TaskError,
    Unavailable,
):
    _error.__module__ = __name__
del _error
