"""Reads what a function has recorded: from the history of its run, or from a file of the command line."""

import json
import os
import re
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any

from google.protobuf import json_format

from quorus._client.session import Session
from quorus._errors import ApiError, ConfigError
from quorus._files import read_text
from quorus._proto import Message, v1, word
from quorus._values import Payload, encode

_WITH_INPUT = ("step_queued", "step_leased")


@dataclass
class Definition:
    """What the run's version of the workflow allows a function."""

    children: set[str]
    has_undo: bool
    signals: list[str]


@dataclass
class Past:
    """The current round of a function. Its values may be encrypted.

    Attributes:
        fields: Those of its ``Task`` that are known.
        waiting: The event of its suspension, while it sleeps.
        definition: ``None`` if it is unknown, or if the function has ended.
    """

    run_id: str
    journal: list[Message] = field(default_factory=list)
    input: Payload | None = None
    checkpoint: Payload | None = None
    fields: dict[str, Any] = field(default_factory=dict)
    waiting: Message | None = None
    definition: Definition | None = None


async def past_of(session: Session, run_id: str, uid: str, step: str) -> Past | None:
    """Return the past of a step. ``None`` if it has not begun."""
    answer = await session.get_run(run_id, uid)
    if answer.data_hidden:
        raise ApiError("PERMISSION_DENIED", "a replay reads recorded values, but the caller may not see data of runs")
    state = next((one for one in answer.steps if one.step == step), None)
    if state is None and "[" not in step:
        steps = ", ".join(one.step for one in answer.steps if one.HasField("journal")) or "none"
        raise ConfigError(f"run {run_id!r} has no step `{step}`; pass as `step` one that has a journal: {steps}")
    known = {"namespace": answer.namespace, "workflow": answer.workflow, "run_uid": answer.run_uid, "step": step}
    past = Past(run_id, fields=known)
    if state is not None and state.HasField("checkpoint"):
        past.checkpoint = _payload(state.checkpoint)
    entries = [event async for event in _events(session, run_id, answer.run_uid, journal_of=step)][::-1]
    for event in entries:
        if word(event, "type") == "step_journaled":
            await session.fetch([event.payload, event.failure.details])
            past.journal.append(_entry(event))
    # The run may go on meanwhile. Its input and its wait must be those of this journal.
    last, given, rounds = max([answer.sequence, *(event.sequence for event in entries)]), None, 0
    async for event in _events(session, run_id, answer.run_uid):
        if event.sequence > last:
            break
        if event.step != step:
            continue
        kind = word(event, "type")
        if kind in ("attempt_ended", "step_journaled", "step_ended"):
            is_current = state is None or state.journal.length == len(entries)
            past.waiting = event if event.outcome == "suspended" and is_current else None
        if event.outcome == "continued" or (kind in _WITH_INPUT and (not given or event.HasField("payload"))):
            given, rounds = event, rounds + (event.outcome == "continued")
    if given is None:
        return None
    await session.fetch([given.payload])
    past.input, past.fields["round"] = _payload(given.payload), rounds
    if not (answer.HasField("ended_at") or (state is not None and state.HasField("ended_at"))):
        past.definition = await _definition_of(session, answer, step)
    return past


async def _definition_of(session: Session, run: Message, step: str) -> Definition | None:
    found = await session.find("WorkflowService/GetWorkflow", name=run.workflow, version=run.workflow_version)
    if found is None:
        return None
    spec, id = found.workflow.workflow.spec, re.split(r"[./]", step)[-1]
    # Steps in different containers may have the same id.
    steps = [one for one in _steps_in(spec) if one.id == id and one.HasField("task")]
    children = {child for one in steps for child in one.task.children}
    return Definition(children, any(one.HasField("compensate") for one in steps), list(spec.signals)) if steps else None


def _steps_in(spec: Message) -> Iterator[Message]:
    steps = [*spec.steps, *getattr(spec, "finally"), *spec.on_attention]
    steps += [step for template in spec.templates.values() for step in template.steps]
    while steps:
        yield (step := steps.pop())
        steps += [*step.group.steps, *step.for_each.steps, *step.repeat.steps]


async def check_workflows(session: Session, filter: str) -> None:
    """Fail if a filter can select no run, because of a wrong name or namespace."""
    where = f"the namespace {session.namespace!r}"
    remedy = "check the namespace, and give a `filter` with the workflows that use the function"
    names = ",".join(re.findall(r"(?:^|\s)workflow=([\w.,-]+)(?=\s|$)", filter))
    for name in names.split(",") if names else ():
        if await session.find("WorkflowService/GetWorkflow", name=name) is None:
            raise ConfigError(f"there is nothing to replay: {where} has no workflow {name!r}; {remedy}")
    if not names and not (await session.call("WorkflowService/ListWorkflows", page_size=1)).workflows:
        raise ConfigError(f"there is nothing to replay: {where} has no workflows; {remedy}")


async def _events(session: Session, run_id: str, uid: str, **fields: Any) -> AsyncIterator[Message]:
    token = ""
    while True:
        page = await session.call(
            "RunService/GetRunHistory", run_id=run_id, run_uid=uid, page_size=1000, page_token=token, **fields
        )
        for event in page.events:
            yield event
        if not (token := page.next_page_token):
            return


def past_in_file(path: str | os.PathLike[str]) -> Past:
    """Read what ``quorus runs journal RUN -o json`` has printed."""
    try:
        saved = json.loads(read_text(path))
        past = Past(os.fspath(path), [_entry(_event(event)) for event in saved["events"]])
        past.input = encode(saved["input"]) if "input" in saved else None
        past.waiting = _event(saved["waiting"]) if saved.get("waiting") else None
        past.fields["round"] = saved.get("round", 0)
    except (ValueError, TypeError, KeyError, AttributeError, json_format.ParseError) as error:
        raise ConfigError(f"{path} is not from `quorus runs journal RUN -o json`: {error!r}") from None
    return past


def _event(saved: dict[str, Any]) -> Message:
    """The command line writes payloads as their values, and the names of kinds in short."""
    journal, failure = dict(saved["journal"]), dict(saved.get("failure") or {})
    journal["kind"] = f"JOURNAL_KIND_{journal.get('kind', 'wait').upper()}"
    details = {"details": encode(failure.pop("details"))._asdict()} if "details" in failure else {}
    event = v1.HistoryEvent(
        payload=encode(saved["payload"])._asdict() if "payload" in saved else None,
        failure=details if "failure" in saved else None,
    )
    plain: dict[str, Any] = {name: saved[name] for name in ("signal", "due_at") if name in saved}
    plain |= {"journal": journal} | ({"failure": failure} if failure else {})
    return json_format.ParseDict(plain, event, ignore_unknown_fields=True)


def _entry(event: Message) -> Message:
    entry = v1.JournalEntry()
    entry.CopyFrom(event.journal)
    if event.HasField("payload"):
        entry.value.CopyFrom(event.payload)
    if event.HasField("failure"):
        entry.failure.CopyFrom(event.failure)
    return entry


def _payload(message: Message) -> Payload:
    return Payload(message.data, message.encoding or "json")
