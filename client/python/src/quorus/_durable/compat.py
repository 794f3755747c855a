"""The variable that gives ``ctx.step`` the results and failures of version 0.3.0."""

import os

from quorus._errors import ConfigError

VARIABLE = "QUORUS_STEP_COMPAT"


def is_wanted() -> bool:
    """True if the variable is set. Raises ``ConfigError`` for an unknown value."""
    value = os.environ.get(VARIABLE, "")
    if value not in ("", "0.3", "0.3.0"):
        raise ConfigError(f"{VARIABLE} is `{value}`, expected `0.3` or nothing")
    return bool(value)
