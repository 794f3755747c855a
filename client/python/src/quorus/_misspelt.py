"""Warns of a misspelt field to encrypt, which would leave the real one readable."""

import logging
from collections.abc import Iterable

logger = logging.getLogger("quorus.client")

# Shorter names are one edit apart by chance.
_EDITED_MIN = 4


class Spelling:
    """Knows the names in the fields to encrypt, and those that it has warned of."""

    def __init__(self, paths: Iterable[tuple[str, ...]]) -> None:
        self._names = {name for path in paths for name in path}
        self._warned: set[str] = set()

    def check(self, missing: str, members: Iterable[str]) -> None:
        """Warn if an object lacks a name, and has a similar one that stays readable."""
        for member in members:
            if missing not in self._warned and member not in self._names and _is_similar(missing, member):
                self._warned.add(missing)
                logger.warning("`%s` is to be encrypted, but a value has only `%s`, which is not", missing, member)


def _is_similar(one: str, other: str) -> bool:
    one, other = (name.lower().replace("_", "").replace("-", "") for name in (one, other))
    if max(len(one), len(other)) < _EDITED_MIN:
        return one == other
    for _end in range(2):
        while one and one[-1:] == other[-1:]:
            one, other = one[:-1], other[:-1]
        one, other = one[::-1], other[::-1]
    return max(len(one), len(other)) <= 1 or (len(one) == 2 and one == other[::-1])
