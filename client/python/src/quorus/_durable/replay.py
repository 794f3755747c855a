"""Feeds the journals of real runs to the code of a function, and executes nothing."""

import dataclasses
import os
import time
from collections.abc import Callable, Iterator, Sequence

from quorus._client import background
from quorus._client.blocking import Client, RunHandle
from quorus._durable import wire
from quorus._durable.entries import NULL, Entry, Options
from quorus._durable.history import Definition, Past, check_workflows, past_in_file, past_of
from quorus._durable.marks import Mark
from quorus._durable.memory import Memory, World, execute
from quorus._durable.recorded import Recorded
from quorus._encryption import Cipher, Encryption, cipher_of
from quorus._errors import ConfigError, TaskError
from quorus._proto import Message, v1
from quorus._secrets.mask import Mask
from quorus._values import Payload, encode, name_of
from quorus._worker.handler import Handler
from quorus._worker.job import Blocked, Job
from quorus._workflow.builder import TASK_ATTRIBUTE, Declaration, child_name, undo_name

_NO_INPUT = object()


def replay(
    task: Callable[..., object],
    source: Client | RunHandle | str | os.PathLike[str],
    *,
    filter: str | None = None,
    step: str = "main",
    input: object = _NO_INPUT,
    encryption: Encryption | None = None,
) -> int:
    """Check that a function fits the journals of real runs, and return how many there were.

    No step is called, and no run changes. Each replay ends at the first call that has no entry.

    Example:
        >>> replay(checkout, client)  # all open runs of its workflow

    Args:
        task: A function, registered or not.
        source: A client, a run, or a file that ``quorus runs journal RUN -o json`` has written.
        filter: For a client: the runs, as in ``list_runs``. Default: the open runs of the function's workflow.
        step: The step that names the function.
        input: In place of the recorded input. That has markers where the step has secrets.
        encryption: The keys for a file. A client has its own.

    Raises:
        AssertionError: A worker with this code would block or fail. The message has a line for each such run.
            That includes an open run whose version of the workflow lacks a child or the undo of the function.
        ConfigError: The filter selects no run, and its workflow does not exist in the client's namespace.
    """
    declared: Declaration | None = getattr(task, TASK_ATTRIBUTE, None)
    count, misfits = 0, []
    for past, cipher in _pasts(source, declared, filter, step, cipher_of(encryption)):
        given = past.input if input is _NO_INPUT else encode(input)
        count += 1
        if blocked := _first_misfit(task, declared, past, given, cipher):
            mask = cipher.mask_of(given) if cipher and given else Mask()
            misfits.append(f"{past.run_id}: {blocked.error.type}: {mask.text(blocked.error.message)}")
    if misfits:
        raise AssertionError("\n".join([f"{name_of(task)} does not fit {len(misfits)} of {count} journals:", *misfits]))
    return count


def _pasts(
    source: Client | RunHandle | str | os.PathLike[str],
    declared: Declaration | None,
    filter: str | None,
    step: str,
    cipher: Cipher | None,
) -> Iterator[tuple[Past, Cipher | None]]:
    if not isinstance(source, Client | RunHandle):
        yield past_in_file(source), cipher
        return
    if isinstance(source, RunHandle):
        session, runs = source._handle._session, [(source.id, source.uid)]
    else:
        if filter is None and declared is None:
            raise ConfigError("the function is not registered, so its workflow is unknown; give a `filter`")
        filter = f"workflow={declared.type} status=open" if filter is None and declared else filter
        session, runs = source._client._session, [(run.id, run.uid) for run in source.list_runs(filter or "")]
        if not runs:
            background.run(check_workflows(session, filter or ""))
    for id, uid in runs:
        if past := background.run(past_of(session, id, uid, step)):
            yield past, cipher or session.cipher


def _first_misfit(
    function: Callable[..., object],
    declared: Declaration | None,
    past: Past,
    given: Payload | None,
    cipher: Cipher | None,
) -> Blocked | None:
    handler = Handler(function, undo=[undo_name(one) for one in declared.undo] if declared else ())
    if given is None and handler.takes_input:
        raise ConfigError(f"the input of {past.run_id} is not recorded there; pass it: replay(..., input=VALUE)")
    given, checkpoint = given or NULL, past.checkpoint
    if cipher:
        given, checkpoint = cipher.decrypt(given), checkpoint and cipher.decrypt(checkpoint)
    journal = [wire.entry_from(entry, cipher) for entry in past.journal]
    options = declared.options if declared else Options()
    options = options._replace(repairable=options.repairable or any(entry.repairable for entry in past.journal))
    task = v1.Task(run_id=past.run_id, has_compensation=True, **past.fields)
    task.children.extend(map(child_name, declared.children if declared else ()))
    keys = cipher.fingerprint_keys if cipher else ()
    signals = past.definition.signals if past.definition else ()
    for waiting in _open_waits(past.waiting, journal):
        job = Job(task, given, checkpoint, Mask(), [*journal, *waiting], (), keys, options, True, signals)
        if isinstance(ended := execute(handler, job, Memory(World(time.time()))), Blocked):
            return ended
    if declared and past.definition and (lacks := " and ".join(_lacks(past.definition, declared))):
        remedy = "Apply the workflow, and move open runs to that version with `quorus runs migrate`"
        return Blocked(TaskError("InvalidStep", f"the run's version of the workflow lacks {lacks}. {remedy}"))
    return None


def _lacks(definition: Definition, declared: Declaration) -> Iterator[str]:
    yield from (f"the child `{name}`" for name in map(child_name, declared.children) if name not in definition.children)
    if declared.undo and not definition.has_undo:
        yield "a `compensate` for the undo"


def _open_waits(event: Message | None, journal: Sequence[Entry]) -> Iterator[list[Entry]]:
    """Yield the wait at which a function sleeps as a call that has begun, once for each signal that may end it.

    Of several waits, the event names only the first, with the signals of all.
    """
    entry = event and wire.entry_from(event.journal, None)
    begun = {(slot.entry.call, slot.entry.name) for slot in Recorded(journal).open}
    if not event or not entry or not entry.call or (entry.call, entry.name) in begun:
        yield []
        return
    mark = Mark.unpack(entry.fingerprint)
    entry = dataclasses.replace(entry, kind="begin", fingerprint=mark._replace(is_wait=True).pack() if mark else b"")
    is_child = not event.signal and not event.HasField("due_at")
    for signal in sorted(set(event.signal.split(", ")) & set(entry.name.split(", "))) or [""]:
        yield [dataclasses.replace(entry, signal=signal, child=entry.name if is_child else "")]
