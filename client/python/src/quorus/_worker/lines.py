"""The log lines of an attempt on their way to a node. They are numbered, so readers learn of each that is missing."""

from collections import deque

from quorus._proto import Message

LINE_BYTES_MAX = 4 * 1024
TEXT_BYTES_MAX = 7 * 1024
"""Of the type and the message of a failure. The cluster stores no more."""

_CUT_MARK = "… [cut]"
_PART_BYTES = 128 * 1024
_LINE_OVERHEAD = 32


def cut(text: str, bytes_max: int) -> str:
    """Make a text fit for a message: valid Unicode, and not too long. If it is cut, it says so."""
    data = text.encode(errors="backslashreplace")
    if len(data) <= bytes_max:
        return data.decode()
    return data[: bytes_max - len(_CUT_MARK.encode())].decode(errors="ignore") + _CUT_MARK


class UnsentLines:
    """The lines that wait for a heartbeat. If there are too many, those in the middle are dropped."""

    def __init__(self) -> None:
        self._first: list[Message] = []
        self._last: deque[Message] = deque()
        self._first_bytes = self._last_bytes = 0
        self._written = 0
        self._newest_sent: Message | None = None

    def __bool__(self) -> bool:
        return bool(self._first)

    @property
    def size(self) -> int:
        """Their size in bytes."""
        return self._first_bytes + self._last_bytes

    def push(self, line: Message) -> None:
        """Number a line and add it."""
        self._written += 1
        line.number = self._written
        self._keep(line)

    def take(self) -> list[Message]:
        """Remove the lines, for a heartbeat."""
        lines = [*self._first, *self._last]
        self._first, self._first_bytes, self._last_bytes = [], 0, 0
        self._last.clear()
        if lines:
            self._newest_sent = lines[-1]
        return lines

    def stream_closed(self) -> None:
        """Note that sent lines may be lost. Only a later line shows such a gap, so the newest is sent again."""
        line, self._newest_sent = self._newest_sent, None
        if line is not None and not self:
            self._keep(line)

    def _keep(self, line: Message) -> None:
        if self._first_bytes < _PART_BYTES:
            self._first_bytes += _size(line)
            self._first.append(line)
            return
        self._last_bytes += _size(line)
        self._last.append(line)
        while self._last_bytes > _PART_BYTES:
            self._last_bytes -= _size(self._last.popleft())


def _size(line: Message) -> int:
    return len(line.text.encode()) + _LINE_OVERHEAD
