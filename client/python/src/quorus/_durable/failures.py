"""Converts exceptions to failures, and the failure of a step to an exception that is the same in each attempt."""

import contextlib
import functools
import hashlib
import re
from collections.abc import Iterator
from typing import Any

from quorus._errors import Mistake, StepFailed, TaskError
from quorus._values import Payload, decode, encode

_MISTAKES = (
    ArithmeticError,
    AssertionError,
    AttributeError,
    ImportError,
    LookupError,
    NameError,
    NotImplementedError,
    RecursionError,
    SyntaxError,
    TypeError,
)
"""The errors of a step that another attempt of the same code would not repair."""


def needs_other_code(error: BaseException) -> bool:
    """True if a repairable function that ends with this error is blocked."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(needs_other_code, error.exceptions))
    if isinstance(error, StepFailed):
        # A step that is at most once is not called again, so other code would not help.
        return isinstance(error, _MISTAKES) and error.retryable
    return isinstance(error, Mistake) or not isinstance(error, TaskError)


def blocks_at_once(error: BaseException) -> bool:
    """True if a repairable function can't catch this error of a step. It can catch the classes of programs."""
    return isinstance(error, _MISTAKES) and type(error).__module__ == "builtins"


def failure_of(error: BaseException) -> TaskError:
    """Return a plain ``TaskError`` whose details are a payload."""
    if not isinstance(error, TaskError):
        try:
            return TaskError(type(error).__name__, str(error))
        except Exception:  # noqa: BLE001
            return TaskError(type(error).__name__, "the exception has no readable message")
    message, details = str(error.message), None
    try:
        details = None if error.details is None else encode(error.details)
    except (TypeError, ValueError, RecursionError) as unfit:
        message += f" (details left out: {unfit})"
    return TaskError(
        str(error.type),
        message,
        retryable=bool(error.retryable),
        nothing_done=bool(error.nothing_done),
        details=details,
        retry_after=error.retry_after,
    )


def class_digest(error: BaseException) -> bytes:
    """Return the digest by which a later attempt finds the class of an error, or its nearest usable base."""
    return _digest(next(kind for kind in type(error).__mro__ if _combined(kind)))


def step_failed(step: str, failure: TaskError, digest: bytes, cause: BaseException | None) -> StepFailed:
    """Return the exception for a failed step. It is also of the class of the step's own exception.

    Only classes that the program has loaded are searched. A journal can't make it import or construct anything.
    """
    known = type(cause).__mro__ if cause else _subclasses(Exception)
    kind = next((_combined(one) for one in known if _digest(one) == digest), None) or StepFailed
    error = kind.__new__(kind)
    details = decode(failure.details) if isinstance(failure.details, Payload) else None
    vars(error).update(vars(failure), step=step, details=details)
    error.args, error.__cause__ = (failure.message,), cause
    if isinstance(error, OSError) and (number := re.match(r"\[Errno (-?\d+)\]", failure.message)):
        error.errno = int(number[1])
    return error


@functools.lru_cache(maxsize=1024)
def _combined(kind: type) -> type[StepFailed] | None:
    if issubclass(StepFailed, kind):
        return StepFailed

    def text(error: StepFailed) -> str:
        return TaskError.__str__(error) if issubclass(kind, TaskError) else error.message

    with contextlib.suppress(Exception):
        members = {"__module__": "quorus", "__str__": text, "__getattr__": _own_attribute}
        # These hide properties of the same names.
        members |= dict.fromkeys(("type", "message", "details", "retryable", "retry_after", "step"))
        bases = (kind,) if issubclass(kind, StepFailed) else (StepFailed, kind)
        combined: type[StepFailed] = type("StepFailed", bases, members)
        combined.__new__(combined)
        return combined
    return None


def _own_attribute(error: StepFailed, name: str) -> Any:
    if error.__cause__ is None or name.startswith("__"):
        raise AttributeError(f"only the class, type, message and details of a step's error are recorded, not `{name}`")
    return getattr(error.__cause__, name)


def _digest(kind: type) -> bytes:
    # A child process knows the main module under another name.
    module = str(kind.__module__).replace("__mp_main__", "__main__")
    return hashlib.blake2b(f"{module}.{kind.__qualname__}".encode(), digest_size=3).digest()


def _subclasses(kind: type) -> Iterator[type]:
    yield kind
    # The newest come first, because a function may define a class again in each attempt.
    subclasses: list[type] = type.__subclasses__(kind)
    for subclass in reversed(subclasses):
        yield from _subclasses(subclass)
