"""The client for ``asyncio``."""

import asyncio
import contextlib
import logging
import os
import uuid
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import Any, Literal, Self, overload

from quorus import _tracing
from quorus._client import models
from quorus._client.models import Applied, Event, JournalEntry, Logs, Principal, Run
from quorus._client.nodes import Cluster, Connection
from quorus._client.session import Session
from quorus._client.transport import Transport
from quorus._durable import replies
from quorus._durable.entries import fitting
from quorus._encryption import Encryption, cipher_of
from quorus._errors import ApiError, AskFailed, ConfigError, QuorusError, RunFailed
from quorus._files import StrPath, read_text
from quorus._proto import Message, method, word
from quorus._values import encode
from quorus._workflow.builder import FUNCTION_LABEL, Workflow
from quorus._workflow.trigger import Trigger

type OnConflict = Literal["reject", "use_existing", "terminate_existing", "cancel_existing"]
type OnReuse = Literal["allow", "allow_if_failed", "reject"]

logger = logging.getLogger("quorus.client")


class AsyncClient:
    """Like :class:`Client`, for ``asyncio``. Use it on one event loop at a time."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        namespace: str | None = None,
        key: str | Callable[[], str] | None = None,
        ca_file: StrPath | None = None,
        cert: tuple[StrPath, StrPath] | None = None,
        region: str | None = None,
        timeout: float = 30.0,
        encryption: Encryption | None = None,
        principal: Principal | None = None,
    ) -> None:
        if not timeout > 0:
            raise ConfigError(f"the timeout is {timeout}, expected more than 0 seconds")
        transport = Transport(Cluster(Connection(endpoints, key, ca_file, cert, region)), timeout)
        namespace = namespace or os.environ.get("QUORUS_NAMESPACE") or "default"
        self._session = Session(transport, namespace, principal, cipher_of(encryption))
        self._revision = 0
        self._started: dict[tuple[str, str], tuple[list[str], int]] = {}
        """For each function that this client has started: the definitions that it has applied, and the version."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._session.transport.close()

    async def apply(self, workflow: Workflow | Trigger | Callable[..., object] | str | os.PathLike[str]) -> Applied:
        """See :meth:`Client.apply`."""
        if isinstance(workflow, Trigger):
            return await self._apply_trigger(workflow)
        workflow = Workflow.of(workflow) if callable(workflow) else workflow
        if isinstance(workflow, Workflow):
            namespace = workflow.namespace or self._session.namespace
            self._started.clear()
            return [await self._apply_built(one, namespace) for one in workflow._with_children(set())][-1]
        if isinstance(workflow, os.PathLike):
            text, name = read_text(workflow), os.fspath(workflow)
        elif "\n" not in workflow and workflow.endswith((".yaml", ".yml", ".json")):
            raise ValueError(f"a str is the text of a definition; to apply the file, pass Path({workflow!r})")
        else:
            text, name = workflow, ""
        return await self._apply(text, name, self._session.namespace, {})

    async def _apply_trigger(self, trigger: Trigger) -> Applied:
        namespace = trigger.namespace or self._session.namespace
        answer = await self._session.call("TriggerService/ApplyTrigger", trigger=trigger._to_message(namespace))
        warnings = [models.violation_from(problem) for problem in answer.warnings]
        for warning in warnings:
            logger.warning("trigger %s: %s", trigger.name, warning)
        return Applied(trigger.name, namespace, 0, answer.trigger.digest, answer.changed, warnings)

    async def _apply_built(self, workflow: Workflow, namespace: str, **flags: bool) -> Applied:
        if workflow._function:
            found = await self._session.within(namespace).find("WorkflowService/GetWorkflow", name=workflow.name)
            if found and found.workflow.workflow.metadata.labels.get(FUNCTION_LABEL) != workflow.name:
                raise ConfigError(
                    f"the workflow {workflow.name!r} was not made for a function, so it is not replaced; start it "
                    "by its name, or give the task another type"
                )
        return await self._apply(workflow.to_json(namespace), workflow.name, "default", flags)

    async def _apply_for_start(self, workflow: Workflow, namespace: str) -> int | ApiError:
        """Return the version of a function's workflow. Apply it unless this client has, or return the refusal."""
        all_of_them = list(workflow._with_children(set()))
        texts = [one.to_json(namespace) for one in all_of_them]
        known, version = self._started.get((namespace, workflow.name), ([], 0))
        if known != texts:
            try:
                for one in all_of_them:
                    # Programs of 0.4.0 deploy their functions by starting them.
                    keep_latest = workflow._is_repairable() or one._is_repairable()
                    keep_latest |= one is workflow and workflow._has_options()
                    applied = await self._apply_built(one, namespace, reuse_version=True, keep_latest=keep_latest)
            except ApiError as error:
                if error.code not in ("PERMISSION_DENIED", "FAILED_PRECONDITION"):
                    raise
                return error
            version = applied.version
            self._started[namespace, workflow.name] = texts, version
        return version

    async def _apply(self, text: str, name: str, namespace: str, flags: Mapping[str, bool]) -> Applied:
        """Apply a text. It gets the namespace unless it names one."""
        source = {"text": text, "name": name}
        try:
            answer = await self._session.call(
                "WorkflowService/ApplyWorkflow", source=source, namespace=namespace, **flags
            )
        except ApiError as error:
            if error.reason == "INVALID_WORKFLOW" and "listed" in error.metadata:
                await self._add_all_mistakes(error, source, namespace)
            raise
        self._revision = max(self._revision, answer.revision)
        applied = models.applied_from(answer)
        for warning in applied.warnings:
            logger.warning("workflow %s: %s", applied.name, warning)
        return applied

    async def _add_all_mistakes(self, error: ApiError, source: Mapping[str, str], namespace: str) -> None:
        with contextlib.suppress(QuorusError):
            plan = await self._session.call("WorkflowService/PlanWorkflow", source=source, namespace=namespace)
            mistakes = [models.violation_from(problem) for problem in plan.problems if not problem.warning]
            if len(mistakes) > len(error.violations):
                error.message, error.violations = f"the workflow has {len(mistakes)} mistakes", mistakes
                del error.metadata["listed"]

    async def start(
        self,
        workflow: Workflow | Callable[..., object] | str,
        input: object = None,
        *,
        run_id: str | None = None,
        request_id: str | None = None,
        version: int | None = None,
        labels: Mapping[str, str] | None = None,
        on_conflict: OnConflict = "reject",
        on_reuse: OnReuse = "allow",
        traceparent: str | None = None,
    ) -> AsyncRunHandle:
        """See :meth:`Client.start`."""
        conflict = f"CONFLICT_POLICY_{on_conflict.upper()}"
        fields = {"run_id": run_id, "labels": labels, "on_conflict": conflict}
        return await self._start(workflow, input, request_id, version, on_reuse, traceparent, fields)

    async def signal_with_start(
        self,
        workflow: Workflow | Callable[..., object] | str,
        input: object = None,
        *,
        run_id: str,
        name: str,
        value: object = None,
        signal_id: str | None = None,
        version: int | None = None,
        labels: Mapping[str, str] | None = None,
        on_reuse: OnReuse = "allow",
        traceparent: str | None = None,
    ) -> AsyncRunHandle:
        """See :meth:`Client.signal_with_start`."""
        # With this request id, a repeated call starts no second run after the first has ended.
        request_id = signal_id and str(uuid.uuid5(uuid.NAMESPACE_URL, f"quorus:{run_id}/{name}/{signal_id}"))
        signal_id = signal_id or str(uuid.uuid4())
        signal = {"name": name, "signal_id": signal_id, "payload": self._session.write(value, signal_id)}
        fields = {"run_id": run_id, "labels": labels}
        return await self._start(workflow, input, request_id, version, on_reuse, traceparent, fields, signal)

    async def _start(
        self,
        workflow: Workflow | Callable[..., object] | str,
        input: object,
        request_id: str | None,
        version: int | None,
        on_reuse: OnReuse,
        traceparent: str | None,
        fields: Mapping[str, Any],
        signal: Mapping[str, Any] | None = None,
    ) -> AsyncRunHandle:
        session, request_id = self._session, request_id or str(uuid.uuid4())
        workflow, refusal = Workflow.of(workflow) if callable(workflow) else workflow, None
        if isinstance(workflow, Workflow):
            session = session.within(workflow.namespace or session.namespace)
            if workflow._function and version is None:
                applied = await self._apply_for_start(workflow, session.namespace)
                version, refusal = (None, applied) if isinstance(applied, ApiError) else (applied, None)
            workflow = workflow.name
        start = {
            "workflow": workflow,
            "workflow_version": version,
            "input": session.write(input, request_id),
            "request_id": request_id,
            "on_reuse": f"REUSE_POLICY_{on_reuse.upper()}",
            "min_revision": self._revision,
            **fields,
            **({"traceparent": traceparent} if traceparent else _tracing.headers()),
        }
        try:
            if signal:
                answer = await _signal_with_start(session, start, signal)
            else:
                answer = await session.call("RunService/StartRun", **start)
        except ApiError as error:
            self._started.pop((session.namespace, workflow), None)
            raise (refusal if refusal and error.code == "NOT_FOUND" else error) from None
        for warning in answer.warnings:
            logger.warning("run %s violates the policy %s: %s", answer.run.run_id, warning.policy, warning.message)
        return AsyncRunHandle(session, answer.run.run_id, answer.run.run_uid, existing=answer.existing)

    def run(self, run_id: str) -> AsyncRunHandle:
        """See :meth:`Client.run`."""
        return AsyncRunHandle(self._session, run_id, "", existing=True)

    async def list_runs(self, filter: str = "") -> AsyncGenerator[Run]:
        """See :meth:`Client.list_runs`."""
        token = ""
        while True:
            page = await self._session.call("RunService/ListRuns", filter=filter, page_token=token)
            for run in page.runs:
                yield models.run_from(run, self._session.read)
            if not (token := page.next_page_token):
                return

    async def call(self, name: str, /, **fields: Any) -> Any:
        """See :meth:`Client.call`."""
        if method(name).streams:
            raise ValueError(f"{name} answers with a stream, which `call` can't return")
        return await self._session.call(name, **fields)


class AsyncRunHandle:
    """Like :class:`RunHandle`, for ``asyncio``."""

    def __init__(self, session: Session, id: str, uid: str, *, existing: bool) -> None:
        self._session = session
        self.id = id
        self.uid = uid
        self.existing = existing

    def __repr__(self) -> str:
        return f"<AsyncRunHandle {self.id!r}>"

    @overload
    async def result[T](self, type: type[T], *, timeout: float | None = None) -> T: ...
    @overload
    async def result(self, type: Any = Any, *, timeout: float | None = None) -> Any: ...
    async def result(self, type: Any = Any, *, timeout: float | None = None) -> Any:
        """See :meth:`RunHandle.result`."""
        run = await self._ended(timeout)
        if word(run, "status") != "succeeded":
            raise RunFailed(models.run_from(run, self._session.read))
        return await self._shown(run.output, type, run.run_uid)

    async def wait(self, *, timeout: float | None = None) -> Run:
        """See :meth:`RunHandle.wait`."""
        return models.run_from(await self._ended(timeout), self._session.read)

    async def _ended(self, timeout: float | None) -> Message:
        try:
            return await asyncio.wait_for(self._session.wait(self.id, self.uid), timeout)
        except TimeoutError:
            raise TimeoutError(f"run {self.id!r} has not ended within {timeout} s, and continues") from None

    async def describe(self) -> Run:
        """See :meth:`RunHandle.describe`."""
        return models.run_from(await self._session.get_run(self.id, self.uid), self._session.read)

    async def watch(self, *, from_sequence: int = 1) -> AsyncGenerator[Event]:
        """See :meth:`RunHandle.watch`."""
        async with contextlib.aclosing(self._session.watch(self.id, self.uid, from_sequence)) as answers:
            async for answer in answers:
                for event in answer.events:
                    await self._session.fetch([event.payload, event.failure.details])
                    yield models.event_from(event, self._session.read)

    @overload
    async def state[T](self, name: str, type: type[T], *, step: str = "") -> T | None: ...
    @overload
    async def state(self, name: str, type: Any = Any, *, step: str = "") -> Any: ...
    async def state(self, name: str, type: Any = Any, *, step: str = "") -> Any:
        """See :meth:`RunHandle.state`."""
        if not name:
            raise ValueError("a published value has a name")
        for event in (await self._history(published=fitting(name), journal_of=step)).events:
            if _publishes(event, name):
                await self._session.fetch([event.payload])
                return await self._shown(event.payload, type, self.uid)
        return None

    async def follow(self, name: str, type: Any = Any, *, step: str = "") -> AsyncGenerator[Any]:
        """See :meth:`RunHandle.follow`."""
        async with contextlib.aclosing(self._session.watch(self.id, self.uid, 1)) as answers:
            async for answer in answers:
                for event in answer.events:
                    if _publishes(event, name) and step in ("", event.step):
                        await self._session.fetch([event.payload])
                        yield await self._shown(event.payload, type, self.uid)

    async def journal(self, step: str = "main") -> list[JournalEntry]:
        """See :meth:`RunHandle.journal`."""
        entries, token = [], ""
        while True:
            page = await self._history(journal_of=step, page_size=1000, page_token=token)
            for event in page.events:
                if word(event, "type") == "step_journaled":
                    await self._session.fetch([event.payload, event.failure.details])
                    entries.append(models.entry_from(event, self._session.read))
            if not (token := page.next_page_token):
                return entries[::-1]

    async def _shown(self, payload: Message, kind: Any, uid: str) -> Any:
        """Convert a value. Refuse the text that a node sends in place of one that the caller may not see."""
        if payload.data == b'"[redacted]"':
            answer = await self._session.call("RunService/GetRun", run_id=self.id, run_uid=uid)
            if answer.run.data_hidden:
                message = "the node hides this value, because the caller may not see data of runs"
                raise ApiError("PERMISSION_DENIED", message)
        return self._session.read(payload, kind)

    async def _history(self, **fields: Any) -> Message:
        return await self._session.call("RunService/GetRunHistory", run_id=self.id, run_uid=self.uid, **fields)

    async def logs(self, step: str | None = None) -> Logs:
        """See :meth:`RunHandle.logs`."""
        uid = self.uid or (await self._session.call("RunService/GetRun", run_id=self.id)).run.run_uid
        return models.logs_from(await self._session.call("LogService/GetRunLogs", run_uid=uid, step=step))

    async def signal(self, name: str, value: object = None, *, signal_id: str | None = None) -> None:
        """See :meth:`RunHandle.signal`."""
        signal_id = signal_id or str(uuid.uuid4())
        payload = self._session.write(value, signal_id)
        await self._change("LifecycleService/SignalRun", name=name, signal_id=signal_id, payload=payload)

    @overload
    async def ask[T](
        self, name: str, value: object = None, *, type: type[T], id: str | None = None, timeout: float | None = None
    ) -> T: ...
    @overload
    async def ask(
        self, name: str, value: object = None, *, type: Any = Any, id: str | None = None, timeout: float | None = None
    ) -> Any: ...
    async def ask(
        self, name: str, value: object = None, *, type: Any = Any, id: str | None = None, timeout: float | None = None
    ) -> Any:
        """See :meth:`RunHandle.ask`."""
        try:
            return replies.value_in(await asyncio.wait_for(self._ask(name, value, id), timeout), type)
        except TimeoutError:
            raise TimeoutError(f"run {self.id!r} has not replied within {timeout} s, and may still do so") from None

    async def _ask(self, name: str, value: object, id: str | None) -> Any:
        run = (await self._session.call("RunService/GetRun", run_id=self.id, run_uid=self.uid)).run
        if run.data_hidden:
            remedy = "use a key with the permission `data`, or send a plain signal"
            raise ApiError("PERMISSION_DENIED", f"nothing was asked: the caller may not see data of runs; {remedy}")
        uid, first, is_repeatable = run.run_uid, 1 if id else run.sequence + 1, bool(id)
        id = id or str(uuid.uuid4())
        try:
            await self.signal(name, value, signal_id=id)
        except ApiError as error:
            # The run may have replied to an earlier call with this id.
            if error.reason != "RUN_ENDED" or not is_repeatable:
                raise
        async with contextlib.aclosing(self._session.watch(self.id, uid, first)) as answers:
            async for answer in answers:
                for event in answer.events:
                    if _publishes(event, replies.NAME) and event.journal.signal_id == id:
                        await self._session.fetch([event.payload])
                        return await self._shown(event.payload, Any, uid)
        raise AskFailed("NoReply", f"run {self.id!r} has ended without a reply to `{name}`")

    async def approve(self, step: str, reason: str = "", *, values: object = None) -> None:
        """See :meth:`RunHandle.approve`."""
        payload = None if values is None else encode(values)._asdict()
        await self._change("LifecycleService/ApproveStep", step=step, reason=reason, values=payload)

    async def reject(self, step: str, reason: str) -> None:
        """See :meth:`RunHandle.reject`."""
        await self._change("LifecycleService/ApproveStep", step=step, reason=reason, reject=True)

    async def cancel(self, reason: str = "", *, compensate: bool = True) -> None:
        """See :meth:`RunHandle.cancel`."""
        await self._change("RunService/CancelRun", reason=reason, no_compensate=not compensate)

    async def terminate(self, reason: str = "") -> None:
        """See :meth:`RunHandle.terminate`."""
        await self._change("RunService/TerminateRun", reason=reason)

    async def _change(self, name: str, /, **fields: Any) -> None:
        await self._session.call(name, run_id=self.id, **fields)


async def _signal_with_start(session: Session, start: Mapping[str, Any], signal: Mapping[str, Any]) -> Message:
    """A node signals any open run with the id, so this looks at its workflow first."""

    def check(run: Message, effect: str) -> None:
        if run.workflow != start["workflow"]:
            cause = f"run {run.run_id!r} belongs to the workflow {run.workflow!r}, not to {start['workflow']!r}"
            raise ApiError("ALREADY_EXISTS", f"{cause}; {effect}. Use another id", reason="RUN_OF_OTHER_WORKFLOW")

    found = await session.find("RunService/GetRun", run_id=start["run_id"])
    if found and not found.run.HasField("ended_at"):
        check(found.run, "the signal was not sent")
    answer = await session.call("LifecycleService/SignalWithStartRun", start=start, **signal)
    check(answer.run, "it has begun during this call, and has got the signal")
    return answer


def _publishes(event: Message, name: str) -> bool:
    entry = event.journal
    return word(event, "type") == "step_journaled" and word(entry, "kind") == "publish" and entry.name == fitting(name)
