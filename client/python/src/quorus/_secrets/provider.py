"""Finds the values of a task's secrets.

A definition can name only secrets: whoever may write one must not be able to read other variables or files.
"""

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path

from quorus._errors import TaskError
from quorus._files import StrPath, read_secret, why
from quorus._proto import Message
from quorus._secrets.vault import NAME, SecretMissing, Vault
from quorus._values import Payload

_PREFIX = "QUORUS_SECRET_"
_MARKER = re.compile(rb"\{\{quorus\.secret:([^{}]*)\}\}")


class Secrets:
    """Where a worker finds the values of secrets. They are looked up again for each attempt.

    A secret is in the variable ``QUORUS_SECRET_<NAME>``, or else in the file ``<name>`` of the folder. Its rule in the
    cluster may name another variable or file, or a place in Vault, whose settings are ``QUORUS_VAULT_...``.

    Args:
        folder: The folder with a file for each secret.
        values: Values by name, which come before all other places.
    """

    def __init__(self, folder: StrPath | None = None, *, values: Mapping[str, str] | None = None) -> None:
        self._folder = None if folder is None else Path(folder)
        self._values = dict(values or {})


class Resolver:
    """Looks up secrets for one worker."""

    def __init__(self, secrets: Secrets) -> None:
        self._folder = secrets._folder
        self._values = secrets._values
        self._vault = Vault.from_environment()

    def resolve(self, task: Message) -> dict[str, str]:
        """Return the values of the secrets that a task lists. This reads files, and may ask Vault."""
        places = {place.name: place for place in task.secret_places}
        values = {}
        for name in task.secrets:
            try:
                values[name] = self._find(name, places.get(name))
            except SecretMissing as error:
                message = f"secret `{name}` is not available here: {error}"
                raise TaskError("QuorusSecretUnavailable", message, nothing_done=True) from None
        return values

    def _find(self, name: str, place: Message | None) -> str:
        if name in self._values:
            return self._values[name]
        if place is not None and place.HasField("vault"):
            if self._vault is None:
                raise SecretMissing("it is in Vault: set QUORUS_VAULT_ADDR and a way to log in, where the worker runs")
            return self._vault.read(place.vault)
        if place is not None and place.HasField("file"):
            return self._read(place.file, "")
        if place is not None and place.HasField("env"):
            if not re.fullmatch(_PREFIX + "[A-Za-z0-9_]+", place.env):
                raise SecretMissing(f"its variable must begin with `{_PREFIX}`, so that no other variable is read")
            if value := _variable(place.env):
                return value
            raise SecretMissing(f"set {place.env}")
        variable = _PREFIX + re.sub("[^A-Za-z0-9]", "_", name).upper()
        return _variable(variable) or self._read(name, f"set {variable}, or ")

    def _read(self, name: str, instead: str) -> str:
        if not NAME.fullmatch(name):
            raise SecretMissing("the name must have letters, digits, `.`, `_` and `-`, and must not begin with `.`")
        if self._folder is None:
            raise SecretMissing(f"{instead}give the worker a folder: Worker(secrets=Secrets(FOLDER))")
        path = self._folder / name
        try:
            value = re.sub(r"\r\n?", "\n", read_secret(path)).removesuffix("\n")
        except FileNotFoundError:
            raise SecretMissing(f"{instead}write {path}") from None
        except OSError as error:
            raise SecretMissing(f"{path} can't be used: {why(error)}") from None
        if not value:
            raise SecretMissing(f"{path} is empty")
        return value


def _variable(name: str) -> str:
    value = os.environ.get(name, "")
    if re.search("[\ud800-\udfff]", value):
        raise SecretMissing(f"{name} is not text in UTF-8")
    return value


def insert(payload: Payload, values: Mapping[str, str]) -> Payload:
    """Replace the markers of these secrets. They stand inside of JSON strings, so all other text stays as it is."""
    escaped = {name.encode(): json.dumps(value, ensure_ascii=False)[1:-1].encode() for name, value in values.items()}
    return Payload(_MARKER.sub(lambda found: escaped.get(found[1], found[0]), payload.data), payload.encoding)
