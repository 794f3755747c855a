"""What all calls of a client share: defaults of requests, encryption, and the parts that large answers leave out."""

import contextlib
import uuid
from collections.abc import AsyncGenerator, Iterable
from typing import Any

from quorus._client.models import FINAL, Principal
from quorus._client.transport import Transport
from quorus._encryption import Cipher
from quorus._errors import ApiError, EncryptionError
from quorus._proto import Message, method, word
from quorus._values import Payload, decode, encode

_REFERENCE = "quorus-reference"


class Session:
    """Calls the API with the settings of one client."""

    def __init__(
        self, transport: Transport, namespace: str, principal: Principal | None, cipher: Cipher | None
    ) -> None:
        self.transport = transport
        self.namespace = namespace
        self._principal = principal
        self.cipher = cipher

    def within(self, namespace: str) -> Session:
        """Return a session for another namespace, with the same connections."""
        return Session(self.transport, namespace, self._principal, self.cipher)

    def request(self, name: str, /, **fields: Any) -> Message:
        """Make the request of a method. It gets the namespace, the principal, and an id that makes it repeatable."""
        request = method(name).request(**fields)
        for part in (request, *(value for field, value in request.ListFields() if field.name == "start")):
            known = getattr(getattr(part, "DESCRIPTOR", None), "fields_by_name", ())
            if "namespace" in known and "namespace" not in fields and not part.namespace:
                part.namespace = self.namespace
            if "principal" in known and self._principal and not part.HasField("principal"):
                part.principal.subject = self._principal.subject
                part.principal.roles.extend(self._principal.roles)
            for field in ("request_id", "signal_id"):
                if field in known and not getattr(part, field):
                    setattr(part, field, str(uuid.uuid4()))
        return request

    async def call(self, name: str, /, **fields: Any) -> Message:
        """Call a method that has one answer."""
        return await self.transport.call(name, self.request(name, **fields))

    def write(self, value: object, request_id: str) -> dict[str, Any] | None:
        """Convert a value to the payload of a request. With the id, a repeated request is encrypted alike."""
        if value is None:
            return None
        payload = encode(value)
        return (self.cipher.encrypt(payload, request_id.encode()) if self.cipher else payload)._asdict()

    def read(self, message: Message, kind: Any = Any) -> Any:
        """Convert the payload of an answer. Values whose keys are not there stay encrypted."""
        payload = Payload(message.data, message.encoding or "json")
        if self.cipher:
            with contextlib.suppress(EncryptionError):
                payload = self.cipher.decrypt(payload)
        return decode(payload, kind)

    async def find(self, name: str, /, **fields: Any) -> Message | None:
        """Like :meth:`call`, but return ``None`` for what does not exist."""
        try:
            return await self.call(name, **fields)
        except ApiError as error:
            if error.code != "NOT_FOUND":
                raise
            return None

    async def get_run(self, run_id: str, uid: str) -> Message:
        """Return a run with all its steps and values."""
        run = (await self.call("RunService/GetRun", run_id=run_id, run_uid=uid)).run
        while run.more_steps:
            page = await self.call("RunService/GetRun", run_id=run_id, run_uid=run.run_uid, page_token=run.more_steps)
            run.steps.extend(page.run.steps)
            run.more_steps = page.run.more_steps
        await self.fetch([run.input, run.output, run.failure.details])
        for step in run.steps:
            await self.fetch([step.output, step.checkpoint, step.failure.details])
        return run

    async def fetch(self, payloads: Iterable[Message]) -> None:
        """Replace references by their values. One that the run no longer has is left out, as in a later answer."""
        for payload in payloads:
            if payload.encoding != _REFERENCE:
                continue
            reference, parts = payload.data.decode(), []
            try:
                while reference:
                    answer = await self.call("RunService/GetPayload", reference=reference)
                    parts.append(answer.payload)
                    reference = answer.next_reference
            except ApiError as error:
                if error.reason != "PAYLOAD_NOT_FOUND":
                    raise
                payload.Clear()
            else:
                payload.data, payload.encoding = b"".join(part.data for part in parts), parts[-1].encoding

    async def watch(self, run_id: str, uid: str, first: int, *, whole: bool = False) -> AsyncGenerator[Message]:
        """Yield the answers of a watch until the run has ended. Each event is in one of them, across all failovers."""
        name = "RunService/WatchRun"
        request = self.request(name, run_id=run_id, run_uid=uid, from_sequence=max(first, 1), whole_run=whole)
        request.keep_alive = True
        async with contextlib.aclosing(self.transport.stream(name, request)) as answers:
            async for answer in answers:
                if not answer.events and not answer.HasField("run"):
                    continue
                del answer.events[: sum(event.sequence < request.from_sequence for event in answer.events)]
                if answer.events:
                    request.from_sequence = answer.events[-1].sequence + 1
                run = answer.run
                if request.run_uid and run.run_uid and request.run_uid != run.run_uid:
                    message = "another run has this id now; the one that was watched has ended"
                    raise ApiError("FAILED_PRECONDITION", message, reason="RUN_ENDED")
                request.run_uid = request.run_uid or run.run_uid
                yield answer
                if word(run, "status") in FINAL and request.from_sequence > run.sequence:
                    return

    async def wait(self, run_id: str, uid: str) -> Message:
        """Return a run with all its steps and values when it has ended."""
        try:
            # No event has this sequence, so the node sends none.
            last = [answer async for answer in self.watch(run_id, uid, 2**64 - 1, whole=True)][-1]
        except ApiError as error:
            if error.reason != "RUN_ENDED" or not uid:
                raise
            # Another run has its id now.
            return await self.get_run(run_id, uid)
        if last.whole_run and not last.run.references and not last.run.more_steps:
            return last.run
        return await self.get_run(run_id, last.run.run_uid)
