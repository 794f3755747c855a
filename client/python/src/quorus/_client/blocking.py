"""The blocking client."""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Self, overload

from quorus._client import background
from quorus._client.asynchronous import AsyncClient, AsyncRunHandle, OnConflict, OnReuse
from quorus._client.models import Applied, Event, JournalEntry, Logs, Principal, Run
from quorus._encryption import Encryption
from quorus._files import StrPath
from quorus._workflow.builder import Workflow
from quorus._workflow.trigger import Trigger


class Client:
    """Applies workflows, and starts and follows runs. Threads can share a client.

    It connects with its first call. A call that gets no answer is repeated on the next node, and takes effect once.
    Each call can raise :class:`ApiError` and :class:`Unavailable`.

    Args:
        endpoints: Addresses of nodes, as ``host:port`` or ``https://host:port``, in a list or separated by commas.
            Default: ``QUORUS_ENDPOINTS``, or ``127.0.0.1:7401``.
        namespace: Default: ``QUORUS_NAMESPACE``, or ``default``.
        key: A key or token, or a function that returns one for each request. Default: ``QUORUS_KEY``, or the content
            of the file ``QUORUS_KEY_FILE``. An empty text means none.
        ca_file: The cluster's certificate, for ``https://``. Default: ``QUORUS_CA_FILE``.
        cert: The files with the client's own certificate and with its key. Most clients need none. Default:
            ``QUORUS_CERT_FILE`` and ``QUORUS_CERT_KEY_FILE``.
        region: Prefer the nodes whose label ``region`` has this value. Default: ``QUORUS_REGION``.
        timeout: Seconds that a call may take with all its tries, and that a watch may be without a node.
        encryption: Encrypts inputs and signals, and decrypts the values of runs.
        principal: Who makes changes, for clusters without access rules.
    """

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
        self._client = AsyncClient(
            endpoints,
            namespace=namespace,
            key=key,
            ca_file=ca_file,
            cert=cert,
            region=region,
            timeout=timeout,
            encryption=encryption,
            principal=principal,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections."""
        background.run(self._client.close())

    def apply(self, workflow: Workflow | Trigger | Callable[..., object] | str | os.PathLike[str]) -> Applied:
        """Make a new version of a workflow, unless the cluster has this definition already.

        Args:
            workflow: A workflow built in code, the text of one in YAML or JSON, or the ``Path`` of such a file.
                One that names no namespace gets that of the client. A registered function stands for
                :meth:`Workflow.of` it. The ``children`` of functions are applied, too, unless they are names.
                A :class:`Trigger` is stored without the workflows that it names.

        Raises:
            ApiError: With the reason ``INVALID_WORKFLOW``, and each mistake in ``violations``.
        """
        return background.run(self._client.apply(workflow))

    def start(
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
    ) -> RunHandle:
        """Start a run, and return when it is stored.

        Args:
            workflow: A workflow that was applied, or its name. Or a registered function, whose workflow is applied
                first if the key allows that. The run gets that version, and no other caller's runs change.
            input: Any value that can be converted to JSON, also a dataclass or a pydantic model.
            run_id: Default: one that is derived from the request id.
            request_id: A later call with the same id returns the same run, for 7 days. Default: a random one.
            version: Default: the latest.
            labels: Added to those of the workflow.
            on_conflict: What to do if a run with this id is active.
            on_reuse: What to do if a run with this id has ended.
            traceparent: The W3C trace context that the run continues. Default: the current one of OpenTelemetry.
        """
        starting = self._client.start(
            workflow,
            input,
            run_id=run_id,
            request_id=request_id,
            version=version,
            labels=labels,
            on_conflict=on_conflict,
            on_reuse=on_reuse,
            traceparent=traceparent,
        )
        return RunHandle(background.run(starting))

    def signal_with_start(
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
    ) -> RunHandle:
        """Signal the open run with this id, or start one that has the signal. Both happen in one step.

        ``name``, ``value`` and ``signal_id`` are as in :meth:`RunHandle.signal`, and the others as in :meth:`start`.
        """
        starting = self._client.signal_with_start(
            workflow,
            input,
            run_id=run_id,
            name=name,
            value=value,
            signal_id=signal_id,
            version=version,
            labels=labels,
            on_reuse=on_reuse,
            traceparent=traceparent,
        )
        return RunHandle(background.run(starting))

    def run(self, run_id: str) -> RunHandle:
        """Return a handle for the newest run with this id. This makes no call."""
        return RunHandle(self._client.run(run_id))

    def list_runs(self, filter: str = "") -> Iterator[Run]:
        """Yield runs, newest first. A filter is a text such as ``workflow=shop status=failed started>2h``."""
        return background.iterate(self._client.list_runs(filter))

    def call(self, name: str, /, **fields: Any) -> Any:
        """Call any method of the API that has one answer, and return that protobuf message.

        The request gets the client's namespace and a request id. Values are neither converted nor encrypted.

        Example:
            >>> client.call("LifecycleService/PauseRun", run_id="o-17", reason="incident")
        """
        return background.run(self._client.call(name, **fields))


class RunHandle:
    """A run, as :meth:`Client.start` and :meth:`Client.run` return it.

    Attributes:
        id: The id of the run.
        uid: Its id that is never reused. Empty for a handle from :meth:`Client.run`.
        existing: False if the call that returned this handle has started the run.
    """

    def __init__(self, handle: AsyncRunHandle) -> None:
        self._handle = handle
        self.id = handle.id
        self.uid = handle.uid
        self.existing = handle.existing

    def __repr__(self) -> str:
        return f"<RunHandle {self.id!r}>"

    @overload
    def result[T](self, type: type[T], *, timeout: float | None = None) -> T: ...
    @overload
    def result(self, type: Any = Any, *, timeout: float | None = None) -> Any: ...
    def result(self, type: Any = Any, *, timeout: float | None = None) -> Any:
        """Wait for the end of the run, and return the ``output`` of its workflow, converted to ``type``.

        Raises:
            RunFailed: The run did not succeed.
            TimeoutError: It has not ended within ``timeout`` seconds. It continues.
            ValueError: The output does not fit the type.
        """
        return background.run(self._handle.result(type, timeout=timeout))

    def wait(self, *, timeout: float | None = None) -> Run:
        """Wait for the end of the run, and return it, however it ended. Raises ``TimeoutError`` like :meth:`result`."""
        return background.run(self._handle.wait(timeout=timeout))

    def describe(self) -> Run:
        """Return the run as it is now, with all steps and values."""
        return background.run(self._handle.describe())

    def watch(self, *, from_sequence: int = 1) -> Iterator[Event]:
        """Yield the events of the run until it ends: each once and in order, even if nodes fail."""
        return background.iterate(self._handle.watch(from_sequence=from_sequence))

    @overload
    def state[T](self, name: str, type: type[T], *, step: str = "") -> T | None: ...
    @overload
    def state(self, name: str, type: Any = Any, *, step: str = "") -> Any: ...
    def state(self, name: str, type: Any = Any, *, step: str = "") -> Any:
        """Return the newest value that a function has published under a name, or ``None``. This needs no worker."""
        return background.run(self._handle.state(name, type, step=step))

    def follow(self, name: str, type: Any = Any, *, step: str = "") -> Iterator[Any]:
        """Yield all values that are published under a name, from the first one until the run ends."""
        return background.iterate(self._handle.follow(name, type, step=step))

    def journal(self, step: str = "main") -> list[JournalEntry]:
        """Return the journal of a step, oldest first. A function that was started alone is the step ``main``."""
        return background.run(self._handle.journal(step))

    def logs(self, step: str | None = None) -> Logs:
        """Return what the attempts of the run, or of one step, have logged."""
        return background.run(self._handle.logs(step))

    def signal(self, name: str, value: object = None, *, signal_id: str | None = None) -> None:
        """Send a signal. Signals with the same ``signal_id`` count once."""
        background.run(self._handle.signal(name, value, signal_id=signal_id))

    @overload
    def ask[T](
        self, name: str, value: object = None, *, type: type[T], id: str | None = None, timeout: float | None = None
    ) -> T: ...
    @overload
    def ask(
        self, name: str, value: object = None, *, type: Any = Any, id: str | None = None, timeout: float | None = None
    ) -> Any: ...
    def ask(
        self, name: str, value: object = None, *, type: Any = Any, id: str | None = None, timeout: float | None = None
    ) -> Any:
        """Send a signal, wait until the function calls ``ctx.reply``, and return that value as ``type``.

        A later call with the same ``id`` sends no second signal, and gets the same reply.

        Raises:
            AskFailed: The reply is an error, or the run has ended without one.
            TimeoutError: No reply has come within ``timeout`` seconds. The signal stays.
        """
        return background.run(self._handle.ask(name, value, type=type, id=id, timeout=timeout))

    def approve(self, step: str, reason: str = "", *, values: object = None) -> None:
        """Approve a step that waits for an approval. ``values`` are those that it asks for, and are never encrypted."""
        background.run(self._handle.approve(step, reason, values=values))

    def reject(self, step: str, reason: str) -> None:
        """Reject a step that waits for an approval, which then fails."""
        background.run(self._handle.reject(step, reason))

    def cancel(self, reason: str = "", *, compensate: bool = True) -> None:
        """Ask the attempts to stop, and compensate what was done. This does not wait for the end of the run."""
        background.run(self._handle.cancel(reason, compensate=compensate))

    def terminate(self, reason: str = "") -> None:
        """End the run at once, without compensation."""
        background.run(self._handle.terminate(reason))
