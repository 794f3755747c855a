"""The handles of child runs that run beside their function."""

from collections.abc import Generator
from typing import Any

from quorus._durable.async_journal import AsyncJournal
from quorus._durable.journal import BlockingJournal
from quorus._durable.matching import Call


class ChildHandle[T]:
    """A child run that :meth:`Context.start_child` has started."""

    def __init__(self, journal: BlockingJournal, call: Call, kind: Any) -> None:
        self._journal, self._call, self._kind = journal, call, kind

    def result(self) -> T:
        """Wait for the end of the run, and return its output. Raises like :meth:`Context.child`."""
        output: T = self._journal.output_in(self._journal.result(self._call), self._kind)
        return output

    def cancel(self) -> None:
        """Cancel the run, unless it has ended. This does not wait for its end."""
        self._journal.cancel(self._call)


class AsyncChildHandle[T]:
    """A child run that :meth:`AsyncContext.start_child` has started. Awaiting it gives its :meth:`result`."""

    def __init__(self, journal: AsyncJournal, call: Call, kind: Any) -> None:
        self._journal, self._call, self._kind = journal, call, kind

    def __await__(self) -> Generator[Any, None, T]:
        return self.result().__await__()

    async def result(self) -> T:
        """See :meth:`ChildHandle.result`. The run goes on if the code that awaits this is cancelled."""
        output: T = self._journal.output_in(await self._journal.result(self._call), self._kind)
        return output

    def cancel(self) -> None:
        """See :meth:`ChildHandle.cancel`."""
        self._journal.cancel(self._call)
