"""Exceptions that the library raises, and those that task functions raise."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorus._client.models import Run
    from quorus._values import Payload


class QuorusError(Exception):
    """Base class of the library's errors."""


class ConfigError(QuorusError, ValueError):
    """A setting of a client or a worker can't be used."""


class EncryptionError(QuorusError):
    """A value can't be encrypted or decrypted. The message never contains a value or a key."""


@dataclass(frozen=True)
class Violation:
    """A mistake in a request or a definition.

    Attributes:
        field: Its path, such as ``spec.steps[2].needs[0]``.
        description: A sentence for people.
        reason: A stable code, such as ``unknown-step``. May be empty.
    """

    field: str
    description: str
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.field}: {self.description}" if self.field else self.description


class ApiError(QuorusError):
    """A call was refused, and would be refused again.

    Attributes:
        code: The name of the gRPC code, such as ``NOT_FOUND``.
        message: A sentence for people.
        reason: A stable name for programs, such as ``RUN_NOT_FOUND``. May be empty.
        violations: The mistakes in the request.
        metadata: Further details, by name.
        retry_after: Seconds after which the node wants to be asked again, if it says so.
    """

    def __init__(
        self,
        code: str,
        message: str,
        *,
        reason: str = "",
        violations: Sequence[Violation] = (),
        metadata: Mapping[str, str] | None = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.reason = reason
        self.violations = list(violations)
        self.metadata = dict(metadata or {})
        self.retry_after = retry_after

    def __str__(self) -> str:
        listed = "".join(f"\n  {one}" for one in self.violations if one.description not in self.message)
        return f"{self.reason or self.code}: {self.message}{listed}"


class Unavailable(QuorusError):
    """No node answered in time. The call may have taken effect all the same.

    ``__cause__`` is the most telling error of its tries.
    """


class RunFailed(QuorusError):
    """A run has no result: it failed, was cancelled or was terminated.

    Attributes:
        run: The run at its end.
        failure: Why it failed. ``None`` if somebody stopped it.
    """

    def __init__(self, run: Run) -> None:
        super().__init__(run)
        self.run = run
        self.failure = run.failure

    def __str__(self) -> str:
        how = "failed" if self.run.status == "failed" else f"was {self.run.status}"
        why = f": {self.failure.type}: {self.failure.message}" if self.failure else ""
        return f"run {self.run.id!r} {how}{why}"


class AskFailed(QuorusError):
    """A function has replied with an error, or its run has ended without a reply.

    Attributes:
        type: That of the error. ``NoReply`` if the run has ended, and ``InvalidSignal`` if the value did not fit.
        message: A sentence for people.
    """

    def __init__(self, type: str, message: str) -> None:
        super().__init__(type, message)
        self.type = type
        self.message = message

    def __str__(self) -> str:
        return f"{self.type}: {self.message}" if self.message else self.type


class TaskError(QuorusError):
    """Raise this in a task function to choose how the attempt fails.

    Args:
        type: A short name that workflows can match in ``non_retryable`` and ``continue_on_error``.
        message: A sentence for people.
        retryable: False if another attempt can't succeed.
        nothing_done: True if the attempt certainly had no effect, so that it needs no compensation.
        details: Any JSON value, for programs.
        retry_after: The least number of seconds until the next attempt.
    """

    def __init__(
        self,
        type: str,
        message: str = "",
        *,
        retryable: bool = True,
        nothing_done: bool = False,
        details: object = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(type, message)
        self.type = type
        self.message = message
        self.retryable = retryable
        self.nothing_done = nothing_done
        self.details = details
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"{self.type}: {self.message}" if self.message else self.type


class CheckpointRefused(TaskError):
    """A checkpoint can't be stored, and the previous one remains. Unless this is caught, the step fails for good."""

    def __init__(self, message: str) -> None:
        super().__init__("CheckpointRefused", message, retryable=False)
        self.args = (message,)


class StepFailed(TaskError):
    """A step of a durable function has failed, in this attempt or in an earlier one.

    The exception is also an instance of the class that the step has raised, so ``except ConnectionError`` catches it in
    each attempt. Only ``type``, ``message`` and the attributes of a ``TaskError`` are recorded.

    Attributes:
        step: The name of the step.
    """

    step: str = ""


class StepInterrupted(StepFailed):
    """An earlier attempt has begun a step that is at most once, and has not recorded its end."""


class ChildFailed(TaskError):
    """A child run has no result. ``type``, ``message`` and ``details`` are those of its failure.

    Attributes:
        run_id: The id of the child run.
    """

    run_id: str = ""


class Mistake(TaskError):
    """An error that other code can repair. It blocks a repairable function, and fails any other for good."""

    def __init__(self, type: str, message: str, *, nothing_done: bool = False) -> None:
        super().__init__(type, message, retryable=False, nothing_done=nothing_done)


class Continued(BaseException):
    """Ends a round of a function."""

    def __init__(self, input: Payload) -> None:
        super().__init__(input)
        self.input = input


class Suspended(BaseException):
    """Ends an attempt of a blocking function that waits. Catching it changes nothing."""


class Cancelled(BaseException):
    """Ends an attempt that was told to stop.

    Like ``asyncio.CancelledError``, it passes through ``except Exception``.

    Args:
        nothing_done: True if the attempt certainly had no effect, so that it needs no compensation.
    """

    def __init__(self, *, nothing_done: bool = False) -> None:
        super().__init__()
        self.nothing_done = nothing_done


class Released(BaseException):
    """Raise this in a task function to give the task back. Another attempt continues from the last checkpoint."""
