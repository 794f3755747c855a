"""Decides which node to try next, and how long to wait before that.

The failure of one node says nothing about the others, so each is tried once without a pause. After each round the
pause doubles. It is partly random, so that clients that lost the same node don't all come back at the same moment.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence

from quorus._client.nodes import Node
from quorus._client.status import NoAnswer
from quorus._errors import ApiError, Unavailable

_PAUSE_FIRST = 0.05
_PAUSE_MAX = 1.0

SETTLED_AFTER = 2.0
"""A stream that breaks sooner counts as never opened, or a node that closes each at once would get no pause."""


class Rotation:
    """Goes through a list of nodes again and again."""

    def __init__(self, nodes: Sequence[Node], first: Node) -> None:
        self.nodes = nodes
        self.node = first if first in nodes else nodes[0]
        self.succeeded()

    def succeeded(self) -> None:
        """Begin a new round with the next failure, with the shortest pause."""
        self._failures = 0
        self._pause = _PAUSE_FIRST

    def failed(self) -> float:
        """Go to the next node, and return the seconds to wait before trying it."""
        self.node = self.nodes[(self.nodes.index(self.node) + 1) % len(self.nodes)]
        self._failures += 1
        if self._failures % len(self.nodes):
            return 0.0
        pause, self._pause = self._pause, min(2 * self._pause, _PAUSE_MAX)
        return random.uniform(pause / 2, pause)


class Tries:
    """The tries of one call, or those of a watch since its last answer."""

    def __init__(self, rotation: Rotation, timeout: float) -> None:
        self._rotation = rotation
        self._deadline = time.monotonic() + timeout
        self._count = 0
        self._lasting = 0
        self._best: ApiError | None = None

    @property
    def time_left(self) -> float:
        """Seconds until the call is given up."""
        return self._deadline - time.monotonic()

    def failed(self, error: ApiError) -> float:
        """Return the seconds to wait before the next try, or raise if there must not be one."""
        if isinstance(error, NoAnswer) or error.code == "UNAVAILABLE":
            pause = self._rotation.failed()
        elif error.code == "RESOURCE_EXHAUSTED" and error.retry_after is not None:
            pause = error.retry_after
        else:
            raise error from None
        self._count += 1
        self._lasting = self._lasting + 1 if isinstance(error, NoAnswer) and error.is_lasting else 0
        if self._best is None or _tells(error) >= _tells(self._best):
            self._best = error
        if pause >= self.time_left or self._lasting >= len(self._rotation.nodes):
            nodes = ", ".join(map(str, self._rotation.nodes))
            tries = "1 try" if self._count == 1 else f"{self._count} tries"
            raise Unavailable(f"no answer from {nodes} after {tries}: {self._best.message}") from self._best
        return pause


def _tells(error: ApiError) -> int:
    """Rank errors: if a majority is down, the refused connections say less than the node that is left."""
    return 0 if error.code == "DEADLINE_EXCEEDED" else 1 if isinstance(error, NoAnswer) else 2
