"""One attempt: puts secrets into its task and decrypts it, passes on its reports, and makes its outcome."""

import logging
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any, Protocol

from quorus._durable import replies, wire
from quorus._durable.entries import Entry, Options, Suspension
from quorus._encryption import Cipher
from quorus._errors import Cancelled, CheckpointRefused, Continued, EncryptionError, Mistake, Released, TaskError
from quorus._proto import PAYLOAD_BYTES_MAX, Message, v1
from quorus._secrets.mask import Mask
from quorus._secrets.provider import Resolver, insert
from quorus._values import Payload
from quorus._worker.handler import Handler
from quorus._worker.job import Blocked, Cancellation, Job, Result, failed_future, running_future
from quorus._worker.leases import Action, Leases
from quorus._worker.lines import LINE_BYTES_MAX, TEXT_BYTES_MAX, cut

logger = logging.getLogger("quorus.worker")

NOBODY_ASKED = "the function says that it was cancelled, but nobody asked it to stop"

_NO_MASK = Mask()


class Owner(Protocol):
    """The driver, as an attempt sees it."""

    lock: threading.Lock
    leases: Leases
    resolver: Resolver
    cipher: Cipher | None

    @property
    def is_working(self) -> bool:
        """False once the worker shuts down."""

    def carry_out(self, actions: list[Action]) -> None:
        """Carry out actions. The caller holds the lock."""

    def ended(self, attempt: Attempt, outcome: Message) -> None:
        """Take the outcome of an attempt. The caller holds the lock."""


def options_for(handler: Handler, task: Message) -> Options:
    """Return the options that are in force. A function stays repairable when older code gets its journal."""
    is_repairable = handler.options.repairable or any(entry.repairable for entry in task.journal)
    return handler.options._replace(repairable=is_repairable)


class Attempt:
    """An attempt, from the arrival of its task to the end of its function. It is the ``Reporter`` of the function.

    Attributes:
        interrupt: Set by runners that can stop a function. The argument is true if its grace is over.
        told: The request to stop, if there was one.
        is_late: True if the grace of that request is over.
    """

    def __init__(self, task: Message, handler: Handler, slots: int, owner: Owner) -> None:
        self.task = task
        self.lease: bytes = task.lease
        self.handler = handler
        self.slots = slots
        self.interrupt: Callable[[bool], None] | None = None
        self._owner = owner
        self._mask = _NO_MASK
        self._encrypted_input: Payload | None = None
        self._decrypted_mask: Mask | None = None
        self.told: Cancellation | None = None
        self.is_late = False
        self._event: threading.Event | None = None
        self._usage: dict[str, float] = {}
        self._checkpoint_count = 0
        self._stored: Message | None = task.checkpoint if task.HasField("checkpoint") else None
        self._pending: dict[int, tuple[Message, Future[None]]] = {}
        self._has_lease = True
        self._answer: tuple[int, Future[Sequence[Entry]]] | None = None
        self._options = options_for(handler, task)
        self._is_tidying = False

    def __str__(self) -> str:
        return f"attempt {self.task.attempt} of step {self.task.step} of run {self.task.run_id}"

    # The runner calls these, without the lock.

    def prepare(self) -> Job | Result:
        """Return the job, or why the function is not called. With secrets, this blocks."""
        task, owner = self.task, self._owner
        given = Payload(task.input.data, task.input.encoding or "json")
        checkpoint = None if self._stored is None else Payload(self._stored.data, self._stored.encoding or "json")
        try:
            if task.secrets:
                values = owner.resolver.resolve(task)
                given, self._mask = insert(given, values), Mask(values.values())
            # After the secrets, or an encrypted value could refer to one, which only the definition may do.
            if owner.cipher:
                self._encrypted_input = given
                given, checkpoint = owner.cipher.decrypt(given), checkpoint and owner.cipher.decrypt(checkpoint)
            journal, undo = ([wire.entry_from(one, owner.cipher) for one in part] for part in (task.journal, task.undo))
        except TaskError as error:
            return self._blocking(error)
        except EncryptionError as error:
            return self._blocking(TaskError("DecryptionFailed", str(error), nothing_done=True))
        self._is_tidying = any(entry.kind == "stop" for entry in journal)
        del task.journal[:], task.undo[:]
        if self.cancellation():
            return Cancelled(nothing_done=True)
        keys = owner.cipher.fingerprint_keys if owner.cipher else ()
        return Job(task, given, checkpoint, self._mask, journal, undo, keys, self._options)

    def finish(self, result: Result) -> None:
        """Report how the function ended."""
        if isinstance(result, Cancelled) and not self.cancellation() and not self._is_tidying:
            result = self._blocking(TaskError("Cancelled", NOBODY_ASKED))
        fields = None if isinstance(result, Cancelled | Released) else self._protected(result)
        with self._owner.lock:
            self._end(fields or self._stopped(result))

    def crash(self, error: Exception) -> None:
        """Fail because of an error outside of the function. Without an outcome, the lease would be renewed for ever."""
        may_reveal = self.task.secrets or self._owner.cipher
        logger.error("%s could not be executed", self, exc_info=None if may_reveal else error)
        self.finish(TaskError("WorkerError", f"{type(error).__name__}: {error}"))

    def _blocking(self, error: TaskError) -> Blocked | TaskError:
        """Return the result for an error that another worker may not have."""
        return Blocked(error) if self._options.repairable else error

    def _protected(self, result: Payload | TaskError | Suspension | Blocked | Continued) -> dict[str, Any]:
        """Mask and encrypt a result, and make it fit into a message."""
        try:
            return self._outcome(result)
        except EncryptionError as error:
            return self._outcome(self._blocking(Mistake("EncryptionFailed", str(error))))
        except Mistake as mistake:
            return self._outcome(self._blocking(mistake))

    def _outcome(self, result: Payload | TaskError | Suspension | Blocked | Continued) -> dict[str, Any]:
        match result:
            case TaskError():
                return {"failed": self._logged("failed", result)}
            case Blocked():
                return {"blocked": self._logged("is blocked until other code is deployed", result.error)}
            case Suspension(waits=[(entry, wait)]) if wait.child_input and not entry.begin:
                given = self._fitting(wait.child_input, "InvalidStep", "the input of the child run")
                return {"suspended": wire.suspended(result, self._options, given)}
            case Suspension():
                return {"suspended": wire.suspended(result, self._options, None)}
            case Continued():
                given = self._fitting(result.input, "InvalidStep", "the input of the next round")
                return {"continued": {"input": given._asdict(), **self._options._asdict()}}
        return {"succeeded": self._fitting(result, "OutputTooLarge", "the output")._asdict()}

    def _fitting(self, payload: Payload, kind: str, what: str) -> Payload:
        payload = self._outgoing(payload)
        if (size := len(payload.data)) > PAYLOAD_BYTES_MAX:
            raise Mistake(kind, f"{what} has {size} bytes, more than {PAYLOAD_BYTES_MAX}; store it elsewhere")
        return payload

    def _logged(self, how: str, error: TaskError) -> Message:
        failure = self._failure(error)
        logger.warning("%s %s: %s", self, how, TaskError(failure.type, failure.message))
        return failure

    def _outgoing(self, payload: Payload) -> Payload:
        payload = self._mask.payload(payload)
        return self._owner.cipher.encrypt(payload) if self._owner.cipher else payload

    def private_mask(self) -> Mask:
        """Return the mask for what was encrypted in the input. Most attempts never need it, so it is made late."""
        if self._decrypted_mask is None and self._owner.cipher and self._encrypted_input:
            self._decrypted_mask = self._owner.cipher.mask_of(self._encrypted_input)
        return self._decrypted_mask or _NO_MASK

    def _failure(self, error: TaskError) -> Message:
        decrypted = self.private_mask()
        # Workflows match the type, so it must not depend on the input.
        kind = cut(self._mask.text(error.type), TEXT_BYTES_MAX)
        message = cut(decrypted.text(self._mask.text(error.message)), TEXT_BYTES_MAX)
        # After the encryption, so that the encrypted fields keep their values.
        details = decrypted.payload(self._outgoing(error.details)) if isinstance(error.details, Payload) else None
        if details and len(details.data) > PAYLOAD_BYTES_MAX:
            details, message = None, f"{message} (details left out: too large)"
        return v1.Failure(
            type=kind,
            message=message,
            details=details and details._asdict(),
            non_retryable=not error.retryable,
            nothing_done=error.nothing_done,
            retry_after_ms=max(0, round(1000 * (error.retry_after or 0))),
        )

    # The function calls these, without the lock.

    def cancellation(self) -> Cancellation | None:
        """See ``Reporter``."""
        # After a pause of the whole process, the function may wake before the driver's timer.
        owner = self._owner
        if time.monotonic_ns() >= owner.leases.earliest_stop:
            with owner.lock:
                owner.carry_out(owner.leases.tick(time.monotonic_ns()))
        return self.told

    def stop_event(self) -> threading.Event:
        """See ``Reporter``."""
        with self._owner.lock:
            self._event = self._event or threading.Event()
            if self.told:
                self._event.set()
            return self._event

    def is_overdue(self) -> bool:
        """See ``Reporter``."""
        return self.is_late

    def now(self) -> float:
        """See ``Reporter``."""
        return time.time()

    def store(self, checkpoint: Payload) -> Future[None]:
        """See ``Reporter``."""
        return self._send(
            lambda: v1.Payload(**self._sealed(checkpoint, "checkpoint", Cipher.encrypt_checkpoint)._asdict())
        )

    def append(self, offset: int, entries: Sequence[Entry]) -> Future[None]:
        """See ``Reporter``."""
        return self._send(lambda: v1.JournalAppend(offset=offset, entries=[self._entry(one) for one in entries]))

    def poll(self, waits: Suspension) -> Future[None]:
        """See ``Reporter``."""
        if not self._owner.is_working:
            return failed_future(Released())
        return self._send(
            lambda: v1.JournalAppend(offset=waits.journal_length, poll=wire.waits_message(waits, self._options))
        )

    def answer(self, offset: int) -> Future[Sequence[Entry]]:
        """See ``Reporter``."""
        self._answer = offset, running_future()
        return self._answer[1]

    def _entry(self, entry: Entry) -> Message:
        is_reply = entry.kind == "publish" and entry.name == replies.NAME
        encrypt = Cipher.encrypt_checkpoint if entry.kind == "step" else Cipher.encrypt
        value = entry.value and self._sealed(entry.value, "value", Cipher.encrypt_reply if is_reply else encrypt)
        return wire.entry_message(entry, self._options, value, entry.failure and self._failure(entry.failure))

    def _sealed(self, payload: Payload, what: str, encrypt: Callable[[Cipher, Payload], Payload]) -> Payload:
        if cipher := self._owner.cipher:
            payload = encrypt(cipher, payload)
        if (size := len(payload.data)) > PAYLOAD_BYTES_MAX:
            raise CheckpointRefused(f"the {what} has {size} bytes, more than {PAYLOAD_BYTES_MAX}; store it elsewhere")
        return payload

    def _send(self, make: Callable[[], Message]) -> Future[None]:
        owner, future = self._owner, running_future()
        try:
            payload = make()
        except (EncryptionError, CheckpointRefused) as error:
            return failed_future(error if isinstance(error, CheckpointRefused) else CheckpointRefused(str(error)))
        with owner.lock:
            if self._has_lease:
                self._checkpoint_count += 1
                self._pending[self._checkpoint_count] = (payload, future)
                owner.carry_out(
                    owner.leases.checkpoint(time.monotonic_ns(), self.lease, self._checkpoint_count, payload)
                )
            else:
                future.set_exception(Cancelled())
        return future

    def log(self, text: str) -> None:
        """See ``Reporter``."""
        text = cut(self.private_mask().text(text), LINE_BYTES_MAX)
        line = v1.LogLine(time_ms=time.time_ns() // 1_000_000, stream="worker", text=text)
        with self._owner.lock:
            self._owner.carry_out(self._owner.leases.log(time.monotonic_ns(), self.lease, line))

    def progress(self) -> None:
        """See ``Reporter``."""
        with self._owner.lock:
            self._owner.carry_out(self._owner.leases.progress(time.monotonic_ns(), self.lease))

    def add_usage(self, unit: str, amount: float) -> None:
        """See ``Reporter``."""
        with self._owner.lock:
            self._usage[unit] = self._usage.get(unit, 0.0) + amount
            self._owner.carry_out(self._owner.leases.usage(time.monotonic_ns(), self.lease, dict(self._usage)))

    # The driver calls these, with the lock.

    def cancel(self, cancellation: Cancellation) -> bool:
        """Tell the attempt to stop. Only the first request counts, and the loss of the lease."""
        if not self._has_lease or (self.told and cancellation.reason != "lease_lost"):
            return False
        self.told = cancellation
        if cancellation.reason == "lease_lost":
            self._give_up_checkpoints()
        if self._event:
            self._event.set()
        if self.interrupt:
            self.interrupt(False)
        return True

    def end_unstarted(self) -> None:
        """End an attempt that was told to stop while it waited for a slot."""
        self._end(self._stopped(Cancelled(nothing_done=True)))

    def settle(self, number: int, refusal: str | None) -> None:
        """Take the decision about a checkpoint. It also counts for earlier ones that this one has replaced."""
        for earlier in [known for known in self._pending if known <= number]:
            payload, future = self._pending.pop(earlier)
            if refusal is None:
                self._stored = payload if isinstance(payload, v1.Payload) else self._stored
                future.set_result(None)
            else:
                future.set_exception(CheckpointRefused(refusal))

    def answered(self, answer: Message) -> None:
        """Take a ``JournalAnswer``. One for another length of the journal is late, and is ignored."""
        if self._answer is None or self._answer[0] != answer.offset or not answer.entries:
            return
        (_, future), self._answer = self._answer, None
        try:
            future.set_result([wire.entry_from(entry, self._owner.cipher) for entry in answer.entries])
        except EncryptionError as error:
            future.set_exception(error)

    def _stopped(self, result: Result) -> dict[str, Any]:
        if isinstance(result, Cancelled) and (self.told.reason != "shutdown" if self.told else self._is_tidying):
            return {"cancelled": {"nothing_done": result.nothing_done}}
        pending = [payload for payload, _ in self._pending.values() if isinstance(payload, v1.Payload)]
        newest = pending[-1] if pending else self._stored
        return {"released": v1.TaskReleased(checkpoint=newest)}

    def _end(self, fields: dict[str, Any]) -> None:
        outcome = v1.TaskOutcome(lease=self.lease, usage=self._usage or None, **fields)
        self._give_up_checkpoints()
        self.interrupt = None
        self._owner.ended(self, v1.WorkRequest(outcome=outcome))

    def _give_up_checkpoints(self) -> None:
        self._has_lease = False
        while self._pending:
            self._pending.popitem()[1][1].set_exception(Cancelled())
