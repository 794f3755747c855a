"""Continues traces, if the package ``opentelemetry-api`` is installed.

A span has the type of an error, but not its message, which may have a secret.
"""

import contextlib
import functools
from collections.abc import Iterator, Mapping
from typing import Any

from quorus._errors import TaskError
from quorus._proto import Message
from quorus._version import __version__


@functools.cache
def _api() -> tuple[Any, Any] | None:
    try:
        from opentelemetry import trace
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        return None
    return trace, TraceContextTextMapPropagator()


@functools.cache
def _tracer(trace: Any) -> Any:
    return trace.get_tracer("quorus", __version__)


def headers() -> dict[str, str]:
    """Return the ``traceparent`` and ``tracestate`` of the current span, if there is one."""
    found: dict[str, str] = {}
    if api := _api():
        api[1].inject(found)
    return found


def current() -> Any:
    """Return the current span, or ``None``."""
    api = _api()
    span = api[0].get_current_span() if api else None
    return span if span and span.get_span_context().is_valid else None


def task_span(task: Message) -> contextlib.AbstractContextManager[None]:
    """Return the span of an attempt."""
    if not (api := _api()):
        return contextlib.nullcontext()
    given = {name: text for name in ("traceparent", "tracestate") if (text := getattr(task, name))}
    attributes = {"quorus.run_id": task.run_id, "quorus.step": task.step, "quorus.attempt": task.attempt}
    return _span(api[0], f"task {task.type}", api[1].extract(given), attributes)


def step_span(name: str, of_task: Any) -> contextlib.AbstractContextManager[None]:
    """Return the span of a step. A thread of a pool has no current span, so it gets that of the task."""
    api, parent = _api(), current() or of_task
    if not api or not parent:
        return contextlib.nullcontext()
    return _span(api[0], f"step {name}", api[0].set_span_in_context(parent), {})


def note_failure(kind: str) -> None:
    """Mark the current span as failed."""
    if (api := _api()) and (span := current()):
        span.set_status(api[0].StatusCode.ERROR)
        span.set_attribute("error.type", kind)


@contextlib.contextmanager
def _span(trace: Any, name: str, parent: Any, attributes: Mapping[str, Any]) -> Iterator[None]:
    span = _tracer(trace).start_span(name, parent, attributes=attributes)
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        try:
            yield
        except Exception as error:
            note_failure((TaskError if isinstance(error, TaskError) else type(error)).__name__)
            raise
