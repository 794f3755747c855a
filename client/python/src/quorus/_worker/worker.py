"""The worker, as programs build and run it."""

import asyncio
import contextlib
import dataclasses
import logging
import multiprocessing
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent import futures
from typing import Any, Self, Unpack, overload

from quorus._client.nodes import Cluster, Connection
from quorus._durable.entries import Options
from quorus._durable.undo import undo_handler
from quorus._encryption import Encryption, cipher_of
from quorus._errors import ConfigError, Unavailable
from quorus._files import StrPath
from quorus._secrets.provider import Resolver, Secrets
from quorus._values import name_of
from quorus._version import __version__
from quorus._worker import signals
from quorus._worker.driver import Driver, Settings
from quorus._worker.handler import Handler
from quorus._workflow.builder import TASK_ATTRIBUTE, Child, Declaration, OnFailure, undo_name
from quorus._workflow.fields import TaskFields

_CONCURRENCY_MAX = 100_000
_SAME_SIGNAL_WITHIN = 0.25
"""A program that has started the worker may pass on a signal that the worker has got itself."""


class Worker:
    """Executes the tasks of a cluster with functions of this program.

    It renews the leases of its attempts, and keeps them when a node dies or hangs.

    Example:
        >>> worker = Worker(queues=["payments"])
        >>> @worker.task("charge")
        ... def charge(order: Order, ctx: Context) -> Receipt:
        ...     return bank.charge(order.cents, key=ctx.idempotency_key)
        >>> worker.run()

    Args:
        endpoints: As for :class:`Client`, like ``key``, ``ca_file``, ``cert`` and ``region``. The environment is read
            when the worker starts.
        queues: The queues whose tasks it takes.
        concurrency: How many attempts it executes at a time, unless their steps take several slots.
        name: If a worker starts again under its name, the tasks of its last process are given to others sooner.
            Default: the beginning that its key demands, the host and the process id.
        labels: Labels that people see, and that the ``selectors`` of steps match.
        secrets: Where the values of secrets are. Default: in the environment, and in Vault.
        encryption: Decrypts inputs and checkpoints, and encrypts what functions return. Log lines and the messages of
            failures are not encrypted, but the decrypted values of the input are masked in them.
        shutdown_grace: Seconds that running attempts may continue when the worker stops.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        queues: str | Sequence[str] = "default",
        concurrency: int = 10,
        name: str | None = None,
        labels: Mapping[str, str] | None = None,
        secrets: Secrets | None = None,
        encryption: Encryption | None = None,
        shutdown_grace: float = 30.0,
        key: str | Callable[[], str] | None = None,
        ca_file: StrPath | None = None,
        cert: tuple[StrPath, StrPath] | None = None,
        region: str | None = None,
    ) -> None:
        if not 1 <= concurrency <= _CONCURRENCY_MAX:
            raise ConfigError(f"the concurrency is {concurrency}, expected 1 to {_CONCURRENCY_MAX}")
        if not queues:
            raise ConfigError("a worker needs a queue")
        if name == "":
            raise ConfigError("the name is empty")
        self._handlers: dict[str, Handler] = {}
        self._settings = Settings(
            name=name,
            queues=(queues,) if isinstance(queues, str) else tuple(queues),
            concurrency=concurrency,
            labels={"quorus.sdk": f"python/{__version__}", **(labels or {})},
            handlers={},
            shutdown_grace=shutdown_grace,
        )
        self._connection = Connection(endpoints, key, ca_file, cert, region)
        self._secrets = secrets or Secrets()
        self._encryption = encryption
        self._driver: Driver | None = None

    @property
    def name(self) -> str | None:
        """The name of the worker. If it finds its name itself, ``None`` until it has connected."""
        return self._driver.name if self._driver else self._settings.name

    @overload
    def task[F: Callable[..., Any]](self, type: F, /) -> F: ...
    @overload
    def task[F: Callable[..., Any]](
        self,
        type: str | None = None,
        /,
        *,
        process: bool = False,
        undo: Sequence[Callable[..., object]] = (),
        children: Sequence[Child] = (),
        queue: str | None = None,
        repairable: bool = False,
        tidy_up: bool = False,
        on_failure: OnFailure | None = None,
        **fields: Unpack[TaskFields],
    ) -> Callable[[F], F]: ...
    def task(
        self,
        type: Any = None,
        /,
        *,
        process: bool = False,
        undo: Sequence[Callable[..., object]] = (),
        children: Sequence[Child] = (),
        queue: str | None = None,
        repairable: bool = False,
        tidy_up: bool = False,
        on_failure: OnFailure | None = None,
        **fields: Unpack[TaskFields],
    ) -> Any:
        """Return a decorator that registers a function, and leaves it as it is.

        The function takes the input of the task, the context, both, or nothing. The input is converted to the type of
        its annotation. A blocking function runs on a thread, and an ``async`` one on the worker's event loop.

        Args:
            type: The type of its tasks. Default: the name of the function.
            process: Run each attempt in a new process, which is killed if it does not stop in time. The main module
                then needs ``if __name__ == "__main__":`` around ``worker.run()``.
            undo: The functions that undo its steps. The worker then also takes the type ``TYPE.undo``.
            children: The workflows, tasks or names of workflows that it starts with ``ctx.child``.
            queue: The queue of the steps that name the function. Default: the first one of the worker.
            repairable: A mistake of its code blocks the function until other code is deployed, and nothing is undone.
                Each step has its own attempts, and a step that is in doubt is undone without a result.
            tidy_up: After a cancellation, the function gets one more attempt, in which steps are still called.
            on_failure: For a function that is started alone. With ``hold``, a failure undoes nothing, and the run
                waits for a person.
            **fields: Defaults for these steps, such as ``retry`` and ``timeout``. They also apply if the function is
                started alone.
        """
        if unknown := fields.keys() - TaskFields.__annotations__.keys():
            raise TypeError(f"task() got an unexpected keyword argument {min(unknown)!r}")
        if queue is not None and queue not in self._settings.queues:
            raise ConfigError(f"the queue {queue!r} is not among those of the worker")

        def register[F: Callable[..., Any]](function: F) -> F:
            name = type if isinstance(type, str) else getattr(function, "__name__", "")
            if not name:
                raise ConfigError(f"{name_of(function)} needs a type: worker.task('TYPE')")
            names, options = [undo_name(one) for one in undo], Options(repairable, tidy_up)
            handlers = {name: Handler(function, process=process, undo=names, options=options)}
            if undo:
                handlers[f"{name}.undo"] = undo_handler(undo, process=process)
            for taken in handlers.keys() & self._handlers.keys():
                other = name_of(self._handlers[taken].function)
                raise ConfigError(f"the type {taken!r} has a function already: {other}")
            if self._is_running():
                raise RuntimeError("register all functions before the worker starts")
            first = queue or self._settings.queues[0]
            declaration = Declaration(name, first, tuple(undo), tuple(children), fields, options, on_failure)
            self._handlers |= handlers
            # Methods can't have attributes. Steps name their types instead.
            with contextlib.suppress(AttributeError):
                setattr(function, TASK_ATTRIBUTE, declaration)
            return function

        return register(type) if callable(type) else register

    def run(self) -> None:
        """Execute tasks until SIGINT, SIGTERM or :meth:`stop`. A second signal ends the shutdown grace.

        While no node answers, the worker keeps trying. If logging is not configured, it logs to stderr.

        Raises:
            ApiError: The cluster refuses the worker or its key.
            Unavailable: No endpoint is a node with a trusted certificate.
        """
        with _default_logging():
            driver = self._prepare(self._connection)
            with _stop_on_signals(driver, self._settings.shutdown_grace):
                driver.start()
                # On Windows, only a wait with a time limit lets signals through.
                while not futures.wait([driver.done], 1.0).done:
                    pass
            driver.done.result()

    async def serve(self) -> None:
        """Execute tasks until this coroutine is cancelled. ``async`` functions run on the caller's event loop.

        After the cancellation, the worker shuts down as in :meth:`stop`. It raises like :meth:`run`.
        """
        driver = self._prepare(self._connection, asyncio.get_running_loop())
        driver.start()
        try:
            await asyncio.wrap_future(driver.done)
        except asyncio.CancelledError:
            try:
                driver.stop(self._settings.shutdown_grace)
                await asyncio.wrap_future(driver.done)
            finally:
                driver.stop(0)
            raise

    def start(self, *, timeout: float | None = 30.0) -> None:
        """Execute tasks in the background, and return when a node has accepted the worker. ``with worker:`` calls it.

        It raises like :meth:`run`, and :class:`Unavailable` if no node answers within ``timeout`` seconds.
        """
        self._start(self._connection, timeout)

    def stop(self, *, grace: float | None = None) -> None:
        """Take no more tasks, and wait until the worker has ended. Raises the error that has ended it earlier, if any.

        Running attempts may continue for ``grace`` seconds, by default for ``shutdown_grace``. Then they are told to
        stop, and other workers continue from their checkpoints.
        """
        if driver := self._driver:
            driver.stop(self._settings.shutdown_grace if grace is None else grace)
            driver.done.result()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def _start(self, connection: Connection, timeout: float | None) -> None:
        driver = self._prepare(connection)
        driver.start()
        if not driver.ready.wait(timeout):
            self.stop(grace=0)
            raise Unavailable(f"no node has accepted the worker within {timeout} s; check the endpoints")
        if driver.done.done():
            driver.done.result()

    def _is_running(self) -> bool:
        return self._driver is not None and not self._driver.done.done()

    def _prepare(self, connection: Connection, loop: asyncio.AbstractEventLoop | None = None) -> Driver:
        if getattr(multiprocessing.current_process(), "_inheriting", False):
            raise RuntimeError(
                'a child process imports the main module: start the worker under `if __name__ == "__main__":`'
            )
        if self._is_running():
            raise RuntimeError("the worker is running already")
        if not self._handlers:
            raise ConfigError("no function is registered: decorate one with @worker.task")
        settings = dataclasses.replace(self._settings, handlers=dict(self._handlers))
        self._driver = Driver(settings, Cluster(connection), Resolver(self._secrets), cipher_of(self._encryption), loop)
        return self._driver


def _stop_on_signals(driver: Driver, grace: float) -> contextlib.AbstractContextManager[None]:
    times: list[float] = []

    def stop() -> None:
        times.append(time.monotonic())
        left = grace if times[-1] - times[0] < _SAME_SIGNAL_WITHIN else 0
        # A handler can interrupt another one, so it must not take the driver's lock itself.
        threading.Thread(target=driver.stop, args=(left,), name="quorus-stop", daemon=True).start()

    is_main = threading.current_thread() is threading.main_thread()
    return signals.handled(stop, [signal.SIGINT, signal.SIGTERM] if is_main else [])


@contextlib.contextmanager
def _default_logging() -> Iterator[None]:
    logger = logging.getLogger("quorus")
    if logger.hasHandlers():
        yield
        return
    handler, level = logging.StreamHandler(), logger.level
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
    logger.addHandler(handler)
    logger.setLevel(level or logging.INFO)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
