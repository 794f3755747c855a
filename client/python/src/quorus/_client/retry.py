"""Decides which node to try next, and how long to wait before that.

The failure of one node says nothing about the others, so each is tried once without a pause. After each round the
pause doubles. It is partly random, so that clients that lost the same node don't all come back at the same moment.
"""

import random
import time
from collections.abc import Sequence
from typing import NoReturn

from quorus._client.nodes import Node
from quorus._client.status import NoAnswer
from quorus._errors import ApiError, Unavailable

_PAUSE_FIRST = 0.05
_PAUSE_MAX = 1.0
_TRY_MIN = 2.0
"""A refused call is not repeated with less time than this, because the outcome of a try that is cut off is unknown."""

_TOKENS_MAX = 50.0
_TOKENS_PER_SECOND = 10.0
_TOKENS_PER_SUCCESS = 0.1
_TOKENS_PER_SUCCESSFUL_REPEAT = 2.0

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


class Budget:
    """Limits how often a client repeats calls that a busy node has refused, or the refusals alone would keep it busy.

    A repeat needs a token. Tokens come with time, and with calls that succeed.
    """

    def __init__(self) -> None:
        self._tokens = _TOKENS_MAX
        self._counted_at = time.monotonic()

    def take(self) -> bool:
        """Take a token. Return False if there is none."""
        now = time.monotonic()
        tokens = min(_TOKENS_MAX, self._tokens + (now - self._counted_at) * _TOKENS_PER_SECOND)
        self._tokens, self._counted_at = tokens - 1 if tokens >= 1 else tokens, now
        return tokens >= 1

    def succeeded(self, *, had_token: bool) -> None:
        """Record that a call has succeeded."""
        gained = _TOKENS_PER_SUCCESSFUL_REPEAT if had_token else _TOKENS_PER_SUCCESS
        self._tokens = min(_TOKENS_MAX, self._tokens + gained)


class Tries:
    """The tries of one call, or those of a watch since its last answer.

    Attributes:
        needs_token: True if the next try repeats one that a busy node has refused.
    """

    def __init__(self, rotation: Rotation, timeout: float, *, starts: bool = False) -> None:
        self.needs_token = False
        self._rotation = rotation
        self._deadline = time.monotonic() + timeout
        self._try_min = min(_TRY_MIN, timeout / 4)
        self._starts = starts
        self._may_have_started = False
        self._count = 0
        self._lasting = 0
        self._best: ApiError | None = None

    @property
    def time_left(self) -> float:
        """Seconds until the call is given up."""
        return self._deadline - time.monotonic()

    def excuse(self, seconds: float) -> None:
        """Don't count a time in which the caller was blocked itself."""
        self._deadline += seconds

    def failed(self, error: ApiError) -> float:
        """Return the seconds to wait before the next try, or raise if there must not be one."""
        self._count += 1
        self._may_have_started |= self._starts and _may_have_acted(error)
        self.needs_token = False
        if isinstance(error, NoAnswer) or error.code == "UNAVAILABLE":
            pause = self._rotation.failed()
        elif error.code == "RESOURCE_EXHAUSTED" and error.retry_after is not None:
            # The next try of a start that may have had an effect is the only way to find out.
            pause, self.needs_token = error.retry_after, not self._may_have_started
        elif self._may_have_started and error.reason not in ("RUN_EXISTS", "REQUEST_ID_REUSED"):
            self._give_up(error)
        else:
            raise error from None
        self._lasting = self._lasting + 1 if isinstance(error, NoAnswer) and error.is_lasting else 0
        if self._best is None or _tells(error) >= _tells(self._best):
            self._best = error
        if self._lasting >= len(self._rotation.nodes):
            self._give_up(self._best)
        return self.postponed(pause)

    def postponed(self, pause: float) -> float:
        """Return the pause, or raise if no time would be left for a try after it."""
        if self._best and pause >= self.time_left - (self._try_min if self.needs_token else 0):
            self._give_up(self._best)
        return pause

    def _give_up(self, cause: ApiError) -> NoReturn:
        if self._may_have_started and not _may_have_acted(cause):
            advice = "an earlier try may have started the run; repeat the start with the same request id"
            cause = ApiError("UNAVAILABLE", f"{advice}. The last try failed: {cause}", reason="OUTCOME_UNKNOWN")
        nodes = ", ".join(map(str, self._rotation.nodes))
        tries = "1 try" if self._count == 1 else f"{self._count} tries"
        raise Unavailable(f"no answer from {nodes} after {tries}: {cause.message}") from cause


def _may_have_acted(error: ApiError) -> bool:
    if isinstance(error, NoAnswer):
        return not error.is_unsent and not error.is_lasting
    return error.code in ("UNAVAILABLE", "DEADLINE_EXCEEDED") and error.reason in ("", "OUTCOME_UNKNOWN")


def _tells(error: ApiError) -> int:
    """Rank errors: if a majority is down, the refused connections say less than the node that is left."""
    return 0 if error.code == "DEADLINE_EXCEEDED" else 1 if isinstance(error, NoAnswer) else 2
