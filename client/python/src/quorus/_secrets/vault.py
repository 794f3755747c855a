"""Reads secrets from Vault or OpenBao (KV version 2), with the settings that nodes and other workers have.

Errors name settings, paths and statuses. They never contain text of an answer, since that may be a value.
Logins are rare: a secret id may be limited in uses, and after five failed logins Vault locks the role for everybody.
"""

import contextlib
import functools
import http.client
import json
import logging
import math
import os
import re
import ssl
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urljoin, urlsplit

from quorus._errors import ConfigError
from quorus._files import read_secret, read_text, why

logger = logging.getLogger("quorus.worker")

NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]*")
"""A name of a file or a part of a path that can't lead out of its folder."""

_PREFIX = "QUORUS_VAULT_"
_TIMEOUT = 5.0
_REDIRECTS_MAX = 2
_KEEP = 10.0
_KEEP_ERROR = 1.0
_REFUSED_PAUSE = 3600.0
_USELESS_PAUSE = 60.0


class SecretMissing(Exception):
    """Says why the value of a secret can't be found, and how to provide it."""


class Vault:
    """A client of Vault. ``settings`` has the variables ``QUORUS_VAULT_...``, without this prefix."""

    @staticmethod
    def from_environment() -> Vault | None:
        """Return the client that all workers of the process share, or ``None`` without settings."""
        settings = {
            name.removeprefix(_PREFIX): value
            for name, value in os.environ.items()
            if name.startswith(_PREFIX) and value
        }
        return _shared(frozenset(settings.items())) if "ADDR" in settings else None

    def __init__(self, settings: Mapping[str, str]) -> None:
        has_token = "TOKEN" in settings or "TOKEN_FILE" in settings
        if has_token == ("ROLE_ID" in settings):
            raise ConfigError(
                "Vault needs one way to log in: set QUORUS_VAULT_TOKEN_FILE, QUORUS_VAULT_TOKEN or QUORUS_VAULT_ROLE_ID"
            )
        self._settings = settings
        self._server = _Server(settings)
        self._mount = _mount(settings, "MOUNT", "secret")
        self._role = None if has_token else _Role(self._server, settings)
        # Whoever asks the server holds the lock, and the others then find the same answer.
        self._lock = threading.Lock()
        self._known: dict[str, tuple[float, dict[str, Any] | str]] = {}

    def read(self, entry: str) -> str:
        """Read ``path#field``."""
        path, mark, field = entry.partition("#")
        field = field if mark else "value"
        if not all(NAME.fullmatch(part) for part in [*path.split("/"), field]):
            raise SecretMissing("its place in Vault must be `path#field`, with letters, digits, `.`, `_` and `-`")
        value = self._fields(path).get(field)
        if value is None or value == "" or isinstance(value, list | dict):
            raise SecretMissing(f"the field `{field}` of {self._mount}/{path} in Vault is missing, empty or no text")
        return value if isinstance(value, str) else json.dumps(value)

    def _fields(self, path: str) -> dict[str, Any]:
        with self._lock:
            self._known = {path: known for path, known in self._known.items() if time.monotonic() < known[0]}
            if path not in self._known:
                try:
                    fields = self._ask(path)
                    self._known[path] = (time.monotonic() + _KEEP, fields)
                except SecretMissing as error:
                    self._known[path] = (time.monotonic() + _KEEP_ERROR, str(error))
            _, result = self._known[path]
        if isinstance(result, str):
            raise SecretMissing(result)
        return result

    def _ask(self, path: str) -> dict[str, Any]:
        target, place = f"{self._mount}/data/{path}", f"{self._mount}/{path} in Vault"
        token = self._role.token() if self._role else _credential(self._settings, "TOKEN")
        status, answer = self._server.send(target, token)
        if status == 403 and self._role and self._role.replace_token():
            status, answer = self._server.send(target, self._role.token())
        if status == 403:
            raise SecretMissing(f"{place} is refused: the token has ended, or no policy of it allows to read this path")
        if status not in (200, 404):
            raise self._server.refusal(status)
        fields = (answer.get("data") or {}).get("data")
        if not isinstance(fields, dict):
            raise SecretMissing(f"{place} does not exist, or is deleted: check its rule and QUORUS_VAULT_MOUNT")
        return fields


@functools.lru_cache(maxsize=1)
def _shared(settings: frozenset[tuple[str, str]]) -> Vault:
    return Vault(dict(settings))


class _Server:
    def __init__(self, settings: Mapping[str, str]) -> None:
        self.address = settings["ADDR"].rstrip("/")
        if not re.fullmatch(r"https?://[^/@?#\s]+(/[^?#\s]*)?", self.address):
            raise ConfigError(
                "QUORUS_VAULT_ADDR must be a URL such as https://vault.example.org:8200, without credentials or a query"
            )
        # Agents refuse requests without this header.
        self._headers = {"X-Vault-Request": "true"}
        if "NAMESPACE" in settings:
            self._headers["X-Vault-Namespace"] = settings["NAMESPACE"]
        try:
            authorities = read_text(settings["CA"]) if "CA" in settings else None
            self._tls = ssl.create_default_context(cadata=authorities and re.sub(r"[^\0-\x7f]", "", authorities))
        except OSError as error:
            raise ConfigError(f"QUORUS_VAULT_CA: {settings['CA']} can't be used: {why(error)}") from None

    def send(self, path: str, token: str | None, body: object = None) -> tuple[int, dict[str, Any]]:
        """Return the status and the JSON of the answer. A standby server may redirect, but never away from TLS."""
        if token is not None and not re.fullmatch("[!-~]+", token):
            raise SecretMissing("the token of Vault has characters that no token has")
        headers = self._headers | ({"X-Vault-Token": token} if token else {})
        url = f"{self.address}/v1/{path}"
        for _ in range(_REDIRECTS_MAX + 1):
            response, data = self._request(url, headers, body)
            other = urljoin(url, response.getheader("Location", ""))
            if response.status not in (307, 308) or urlsplit(other).scheme not in ("https", urlsplit(url).scheme):
                break
            url = other
        with contextlib.suppress(ValueError):
            if isinstance(answer := json.loads(data), dict):
                return response.status, answer
        return response.status, {}

    def _request(self, url: str, headers: dict[str, str], body: object) -> tuple[http.client.HTTPResponse, bytes]:
        parts = urlsplit(url)
        try:
            connection = (
                http.client.HTTPSConnection(parts.netloc, timeout=_TIMEOUT, context=self._tls)
                if parts.scheme == "https"
                else http.client.HTTPConnection(parts.netloc, timeout=_TIMEOUT)
            )
            with contextlib.closing(connection):
                method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
                connection.request(method, parts.path, data, headers)
                response = connection.getresponse()
                return response, response.read()
        except (OSError, http.client.HTTPException) as error:
            cause = why(error) if isinstance(error, OSError) else type(error).__name__
            raise SecretMissing(
                f"Vault at {self.address} can't be reached ({cause}): check the server, QUORUS_VAULT_ADDR and "
                "QUORUS_VAULT_CA"
            ) from None

    def refusal(self, status: int) -> SecretMissing:
        known = {503: "is sealed, or in maintenance: unseal it", 429: "gets too many requests: raise its quota"}
        what = known.get(status, f"answered with the status {status}: see its log")
        return SecretMissing(f"Vault at {self.address} {what}")


class _Role:
    """The token of an AppRole. Callers hold the lock of the :class:`Vault`."""

    def __init__(self, server: _Server, settings: Mapping[str, str]) -> None:
        self._server = server
        self._settings = settings
        self._mount = _mount(settings, "ROLE_MOUNT", "approle")
        self._token = ""
        self._ends = 0.0
        self._replaced_at = -math.inf
        self._refusal: tuple[str | None, float, str] | None = None

    def token(self) -> str:
        if time.monotonic() >= self._ends:
            self._log_in()
        return self._token

    def replace_token(self) -> bool:
        """Log in again if a read was refused because the token was revoked."""
        if time.monotonic() < self._replaced_at + _USELESS_PAUSE:
            return False
        if self._server.send("auth/token/lookup-self", self._token)[0] != 403:
            return False
        self._replaced_at = time.monotonic()
        self._log_in()
        return True

    def _log_in(self) -> None:
        secret, asked = _credential(self._settings, "SECRET_ID"), time.monotonic()
        if self._refusal and self._refusal[0] == secret and asked < self._refusal[1]:
            raise SecretMissing(self._refusal[2])
        login = {"role_id": self._settings["ROLE_ID"]} | ({"secret_id": secret} if secret else {})
        status, answer = self._server.send(f"auth/{self._mount}/login", None, login)
        if status in (400, 403, 404):
            pause = _REFUSED_PAUSE if status == 400 else _USELESS_PAUSE
            message = (
                f"Vault at {self._server.address} refuses the role: check QUORUS_VAULT_ROLE_ID, QUORUS_VAULT_SECRET_ID "
                f"and QUORUS_VAULT_ROLE_MOUNT. Failed logins lock the role, so the next one waits for {pause:.0f} s, "
                "or for a new secret id in QUORUS_VAULT_SECRET_ID_FILE"
            )
            self._refusal = (secret, asked + pause, message)
            raise SecretMissing(message)
        auth = answer.get("auth") or {}
        if status != 200 or "client_token" not in auth:
            raise self._server.refusal(status)
        self._token, self._ends = auth["client_token"], asked + (auth.get("lease_duration") or math.inf)
        if auth.get("renewable") and self._ends < math.inf:
            threading.Thread(target=self._keep_renewed, args=(self._token,), name="quorus-vault", daemon=True).start()

    def _keep_renewed(self, token: str) -> None:
        """Renew a token whenever half of its remaining life has passed, also while no secret is read."""
        while self._token == token and (left := self._ends - time.monotonic()) > 0.5:
            time.sleep(left / 2)
            asked = time.monotonic()
            try:
                status, answer = self._server.send("auth/token/renew-self", token, {})
            except SecretMissing as error:
                logger.warning("the token of Vault was not renewed: %s", error)
                continue
            if status in (400, 403):
                logger.warning("Vault does not renew the token: it has ended, or lacks the policy `default`")
                return
            if status == 200 and self._token == token:
                self._ends = asked + (answer.get("auth") or {}).get("lease_duration", 0)


def _credential(settings: Mapping[str, str], name: str) -> str | None:
    """Return a credential. Its file is read for each use, because agents replace it."""
    file = settings.get(f"{name}_FILE")
    if file is None:
        return settings.get(name)
    try:
        return read_secret(Path(file)).strip()
    except OSError as error:
        raise SecretMissing(f"{file} can't be used to log in to Vault: {why(error)}") from None


def _mount(settings: Mapping[str, str], name: str, default: str) -> str:
    path = settings.get(name, default).strip("/")
    if not all(NAME.fullmatch(part) for part in path.split("/")):
        raise ConfigError(f"{_PREFIX}{name} must be the path of a mount, such as {default}")
    return path
