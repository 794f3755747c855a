"""Runs a function in a child process, which can be killed and does not share the interpreter's lock.

The child gets a session of its own, so that Ctrl-C reaches only the worker, and a kill also what the child has started.
It ends when the worker does: otherwise it would go on without a lease.
"""

import contextlib
import ctypes
import functools
import itertools
import multiprocessing
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any

from quorus._durable.entries import Entry, Suspension
from quorus._errors import Cancelled, TaskError
from quorus._proto import v1
from quorus._secrets.mask import Mask
from quorus._values import Payload
from quorus._worker import signals
from quorus._worker.attempt import Attempt
from quorus._worker.handler import Handler
from quorus._worker.job import Cancellation, Job, Result, running_future

_EXIT_GRACE = 1.0
_PR_SET_PDEATHSIG = 1


def run_in_child(attempt: Attempt, job: Job) -> Result:
    """Execute an attempt in a new process, and pass on its reports. gRPC does not survive a fork, so it is spawned."""
    spawn = multiprocessing.get_context("spawn")
    pipe, childs_end = spawn.Pipe()
    arguments = (childs_end, attempt.handler.function, attempt.handler.undo)
    child = spawn.Process(target=_child, args=arguments, name=str(attempt))
    with childs_end:
        child.start()
    # Orders come from callers that hold the driver's lock, and must not wait for a full pipe.
    orders: queue.SimpleQueue[object] = queue.SimpleQueue()
    sender = threading.Thread(target=_send_orders, args=(orders, pipe), name="quorus-child-orders", daemon=True)
    orders.put((job._replace(task=job.task.SerializeToString()), attempt.private_mask()))
    sender.start()

    def interrupt(is_late: bool) -> None:
        if is_late:
            _kill(child)
        else:
            orders.put(attempt.told)

    attempt.interrupt = interrupt
    try:
        if attempt.cancellation():
            return Cancelled(nothing_done=True)
        if (result := _relay(attempt, child, pipe, orders)) is not None:
            child.join(_EXIT_GRACE)
            return result
    finally:
        _kill(child)
        child.join()
        orders.put(None)
        sender.join()
        pipe.close()
    if attempt.cancellation():
        return Cancelled()
    code = child.exitcode or 0
    how = f"was killed by signal {-code}" if code < 0 else f"exited with the code {code}"
    return TaskError("ProcessDied", f"the process of the task {how}; the worker's output may say more")


def _relay(attempt: Attempt, child: BaseProcess, pipe: Connection, orders: queue.SimpleQueue[object]) -> Result | None:
    def answer(number: int, ended: Future[Any]) -> None:
        orders.put((number, ended.exception() or ended.result()))

    with contextlib.suppress(EOFError, OSError):
        # What the child has forked keeps the pipe open after its death.
        while wait([pipe], _EXIT_GRACE) or child.is_alive():
            match pipe.recv() if pipe.poll() else None:
                case ("store", number, checkpoint):
                    attempt.store(checkpoint).add_done_callback(functools.partial(answer, number))
                case ("append", number, offset, entries):
                    attempt.append(offset, entries).add_done_callback(functools.partial(answer, number))
                case ("poll", number, waits):
                    attempt.poll(waits).add_done_callback(functools.partial(answer, number))
                case ("answer", number, offset):
                    attempt.answer(offset).add_done_callback(functools.partial(answer, number))
                case ("log", text):
                    attempt.log(text)
                case ("progress",):
                    attempt.progress()
                case ("usage", unit, amount):
                    attempt.add_usage(unit, amount)
                case ("result", result):
                    ended: Result = result
                    return ended
    child.join(_EXIT_GRACE)
    return None


def _send_orders(orders: queue.SimpleQueue[object], pipe: Connection) -> None:
    with contextlib.suppress(OSError):
        for order in iter(orders.get, None):
            pipe.send(order)


def _kill(child: BaseProcess) -> None:
    if sys.platform != "win32" and child.pid:
        # This fails if the child has no session yet, or if all its processes have ended.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(child.pid, signal.SIGKILL)
    child.kill()


def _child(pipe: Connection, function: Callable[..., Any], undo: Sequence[str]) -> None:
    if sys.platform != "win32":
        os.setsid()
    if sys.platform == "linux":
        # The thread that watches the pipe does not run while an extension holds the interpreter's lock.
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    job, private_mask = pipe.recv()
    parent = _Parent(pipe, private_mask)
    # A service manager sends SIGTERM to all processes of a service. The worker decides when this one has to stop.
    with signals.handled(lambda: None, [signal.SIGTERM]):
        result = Handler(function, undo=undo).run(job._replace(task=v1.Task.FromString(job.task)), parent)
        parent.send("result", result)


class _Parent:
    """The ``Reporter`` of a child."""

    def __init__(self, pipe: Connection, private_mask: Mask) -> None:
        self._pipe = pipe
        self._private_mask = private_mask
        self._sending = threading.Lock()
        self._stop = threading.Event()
        self._cancellation: Cancellation | None = None
        self._numbers = itertools.count()
        self._pending: dict[int, Future[Any]] = {}
        # A request to stop may have come while the interpreter started.
        while pipe.poll():
            self._take(pipe.recv())
        threading.Thread(target=self._listen, name="quorus-parent", daemon=True).start()

    def _listen(self) -> None:
        with contextlib.suppress(EOFError, OSError):
            while True:
                self._take(self._pipe.recv())
        if sys.platform != "win32":
            os.killpg(os.getpid(), signal.SIGKILL)
        os._exit(1)

    def _take(self, order: Cancellation | tuple[int, object]) -> None:
        if isinstance(order, Cancellation):
            self._cancellation = order
            self._stop.set()
        elif isinstance(order[1], BaseException):
            self._pending.pop(order[0]).set_exception(order[1])
        else:
            self._pending.pop(order[0]).set_result(order[1])

    def send(self, *report: object) -> None:
        with self._sending:
            self._pipe.send(report)

    def cancellation(self) -> Cancellation | None:
        return self._cancellation

    def stop_event(self) -> threading.Event:
        return self._stop

    def is_overdue(self) -> bool:
        return False

    def private_mask(self) -> Mask:
        return self._private_mask

    def now(self) -> float:
        return time.time()

    def store(self, checkpoint: Payload) -> Future[None]:
        return self._ask("store", checkpoint)

    def append(self, offset: int, entries: Sequence[Entry]) -> Future[None]:
        return self._ask("append", offset, entries)

    def poll(self, waits: Suspension) -> Future[None]:
        return self._ask("poll", waits)

    def answer(self, offset: int) -> Future[Sequence[Entry]]:
        return self._ask("answer", offset)

    def _ask(self, what: str, *arguments: object) -> Future[Any]:
        number = next(self._numbers)
        future = self._pending[number] = running_future()
        self.send(what, number, *arguments)
        return future

    def log(self, text: str) -> None:
        self.send("log", text)

    def progress(self) -> None:
        self.send("progress")

    def add_usage(self, unit: str, amount: float) -> None:
        self.send("usage", unit, amount)
