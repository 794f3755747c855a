"""Encrypts values before they leave a client or a worker, and decrypts those that come back.

The format is that of all libraries of Quorus. No error has a value or a key.
"""

import base64
import hmac
import itertools
import json
import os
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from quorus._errors import EncryptionError
from quorus._files import StrPath, read_text, why
from quorus._misspelt import Spelling
from quorus._secrets.mask import Mask
from quorus._values import Payload, to_json

_START = "{{quorus.encrypted:"
_END = "}}"
_OPAQUE = "quorus-encrypted+"
_NONCE_BYTES = 12
_ENCRYPTED = re.compile(f"({re.escape(_START)}[\\w.-]+:[\\w-]+{_END})", re.ASCII)
# Each line of a log is searched for each masked text, and shorter texts occur there by chance.
_MASKED_MAX = 100
_MASKED_BYTES_MIN = 4
_DAMAGED = "an encrypted value can't be decrypted: it was changed, or its key has the id of another one"


class Encryption:
    """Encrypts values with AES-256-GCM, so that nodes can't read them. Needs ``quorus-sdk[encryption]``.

    Without ``fields`` and ``whole_values``, values are only decrypted.

    Args:
        keys: A line ``ID:KEY`` for each key, which is 32 bytes in base64. The first encrypts, and all decrypt.
        fields: The fields of inputs, signals and outputs to encrypt, such as ``card`` or ``patient.name``. In a list,
            the field of each element is meant. Checkpoints are then encrypted as a whole.
        whole_values: Encrypt inputs, signals, outputs and checkpoints as a whole.
    """

    def __init__(self, keys: str, *, fields: Iterable[str] = (), whole_values: bool = False) -> None:
        fields = [fields] if isinstance(fields, str) else fields
        paths = [tuple(filter(None, field.split("."))) for field in fields]
        self._cipher = Cipher(_parse_keys(keys), [()] if whole_values else paths, Spelling(paths))

    @classmethod
    def from_file(cls, path: StrPath, *, fields: Iterable[str] = (), whole_values: bool = False) -> Encryption:
        """Read the keys from a file."""
        try:
            keys = read_text(path)
        except OSError as error:
            raise EncryptionError(f"the encryption keys can't be read from {path}: {why(error)}") from None
        return cls(keys, fields=fields, whole_values=whole_values)

    def encrypt_value(self, value: object) -> str:
        """Encrypt a single value. The result can stand anywhere in an input or an output."""
        return self._cipher.seal_value(_parse(to_json(value).encode()), os.urandom(16))


def cipher_of(encryption: Encryption | None) -> Cipher | None:
    """Return the part of an :class:`Encryption` that only the library uses."""
    return encryption._cipher if encryption else None


class _Key:
    def __init__(self, key: bytes) -> None:
        try:
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        except ImportError:
            raise EncryptionError("encryption needs the package cryptography: install quorus-sdk[encryption]") from None
        self._aes = AESGCM(key)
        self._nonces = hmac.digest(key, b"quorus nonces", "sha256")
        self.for_fingerprints = hmac.digest(key, b"quorus fingerprints", "sha256")

    def seal(self, plain: bytes, salt: bytes, bound_to: bytes) -> bytes:
        # A repeated request gets the same text, and a nonce never stands for two different values.
        nonce = hmac.digest(self._nonces, len(salt).to_bytes(8, "big") + salt + plain, "sha256")[:_NONCE_BYTES]
        return nonce + self._aes.encrypt(nonce, plain, bound_to)

    def open(self, data: bytes, bound_to: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        try:
            return self._aes.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], bound_to)
        except InvalidTag, ValueError:
            raise EncryptionError(_DAMAGED) from None


class _DecryptedMask(Mask):
    """Spares encrypted values: they may contain a short text by chance, and could not be decrypted if it is masked."""

    def text(self, text: str) -> str:
        parts = _ENCRYPTED.split(text)
        parts[::2] = map(super().text, parts[::2])
        return "".join(parts)

    def payload(self, payload: Payload) -> Payload:
        return payload if payload.encoding.startswith(_OPAQUE) else super().payload(payload)


class Cipher:
    """Finds the values to encrypt or decrypt in payloads. An empty path stands for the whole value."""

    def __init__(self, keys: dict[str, _Key], paths: Sequence[tuple[str, ...]], spelling: Spelling) -> None:
        self._keys = keys
        self._paths = paths
        self._spelling = spelling

    @property
    def fingerprint_keys(self) -> list[bytes]:
        """The keys for digests of values, without which nodes can't guess the values. The first is for new ones."""
        return [key.for_fingerprints for key in self._keys.values()]

    def encrypt(self, payload: Payload, salt: bytes | None = None) -> Payload:
        """Encrypt the chosen parts. The same salt gives the same result; without one, each call gives another."""
        if not self._paths or not payload.data:
            return payload
        salt = os.urandom(16) if salt is None else salt
        if not payload.is_json:
            if () not in self._paths or payload.encoding.startswith(_OPAQUE):
                return payload
            return Payload(self._seal(payload.data, salt).encode(), _OPAQUE + payload.encoding)
        value = _parse(payload.data)
        for path in self._paths:
            value = self._encrypt_at(value, path, salt)
        return Payload(to_json(value).encode(), payload.encoding)

    def encrypt_checkpoint(self, payload: Payload) -> Payload:
        """Encrypt a checkpoint or the result of a step as a whole, unless values are only decrypted."""
        return Cipher(self._keys, [()], self._spelling).encrypt(payload) if self._paths else payload

    def encrypt_reply(self, payload: Payload) -> Payload:
        """Encrypt a reply, whose fields are inside of its member ``value``."""
        paths = [path and ("value", *path) for path in self._paths]
        return Cipher(self._keys, paths, self._spelling).encrypt(payload)

    def decrypt(self, payload: Payload) -> Payload:
        """Decrypt all encrypted values in a payload."""
        if payload.encoding.startswith(_OPAQUE):
            text = payload.data.decode(errors="replace")
            if not (text.startswith(_START) and text.endswith(_END)):
                raise EncryptionError(_DAMAGED)
            return Payload(self._open(text[len(_START) : -len(_END)]), payload.encoding.removeprefix(_OPAQUE))
        if not payload.is_json or _START.encode() not in payload.data:
            return payload
        return Payload(to_json(self._decrypted(_parse(payload.data))).encode(), payload.encoding)

    def mask_of(self, payload: Payload) -> Mask:
        """Return a mask for the first texts and numbers that are encrypted in a payload."""
        values = []
        for encrypted in _ENCRYPTED.findall(payload.data.decode(errors="replace")):
            try:
                values.append(_parse(self._open(encrypted[len(_START) : -len(_END)])))
            except EncryptionError, RecursionError:
                continue
        return _DecryptedMask(itertools.islice(_lines_in(values), _MASKED_MAX))

    def seal_value(self, value: object, salt: bytes) -> str:
        """Return the text that stands for a JSON value."""
        return self._seal(to_json(value).encode(), salt)

    def _seal(self, plain: bytes, salt: bytes) -> str:
        name, key = next(iter(self._keys.items()))
        return f"{_START}{name}:{_base64(key.seal(plain, salt, (_START + name).encode()))}{_END}"

    def _open(self, inner: str) -> bytes:
        name, colon, text = inner.partition(":")
        if not colon:
            raise EncryptionError(_DAMAGED)
        if name not in self._keys:
            raise EncryptionError(
                f"the value is encrypted with the key {name[:64]!r}, which is not among the keys here; add it"
            )
        try:
            data = base64.urlsafe_b64decode(text + "==")
        except ValueError:
            raise EncryptionError(_DAMAGED) from None
        # The decoder skips characters that it does not know.
        if _base64(data) != text:
            raise EncryptionError(_DAMAGED)
        return self._keys[name].open(data, (_START + name).encode())

    def _encrypt_at(self, value: Any, path: tuple[str, ...], salt: bytes) -> Any:
        if not path:
            return value if isinstance(value, str) and value.startswith(_START) else self.seal_value(value, salt)
        if isinstance(value, list):
            return [self._encrypt_at(element, path, salt) for element in value]
        if isinstance(value, dict) and path[0] in value:
            return {**value, path[0]: self._encrypt_at(value[path[0]], path[1:], salt)}
        if isinstance(value, dict):
            self._spelling.check(path[0], value)
        return value

    def _decrypted(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._decrypted(element) for element in value]
        if isinstance(value, dict):
            return {name: self._decrypted(member) for name, member in value.items()}
        if not isinstance(value, str) or _START not in value:
            return value
        text, *parts = value.split(_START)
        for part in parts:
            inner, end, after = part.partition(_END)
            if not end:
                raise EncryptionError(_DAMAGED)
            plain = _parse(self._open(inner))
            # As with `${...}`: a value that stands alone keeps its type.
            if len(parts) == 1 and not text and not after:
                return plain
            text += (plain if isinstance(plain, str) else to_json(plain)) + after
        return text


def _lines_in(roots: Iterable[Any]) -> Iterator[str]:
    """Yield the lines of the texts and numbers in JSON values, the outer ones first. A log has single lines."""
    values = deque(roots)
    while values:
        value = values.popleft()
        if isinstance(value, list | dict):
            values.extend(value.values() if isinstance(value, dict) else value)
        elif value is not None and not isinstance(value, bool):
            lines = (line.strip().encode(errors="replace") for line in str(value).split("\n"))
            yield from (line.decode() for line in lines if len(line) >= _MASKED_BYTES_MIN)


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _parse(data: bytes) -> Any:
    try:
        return json.loads(data, parse_int=_integer)
    except ValueError:
        raise EncryptionError("the value can't be encrypted or decrypted: it is not JSON") from None


def _integer(text: str) -> int:
    number = int(text)
    if not -(2**63) <= number < 2**64:
        raise EncryptionError("the value has an integer beyond 64 bits, which others would round; write it as a text")
    return number


def _parse_keys(text: str) -> dict[str, _Key]:
    keys: dict[str, _Key] = {}
    for number, written in enumerate(text.split("\n"), 1):
        line = written.lstrip("\ufeff").strip()
        if not line or line.startswith("#"):
            continue
        name, colon, key = line.partition(":")
        if not colon:
            problem = "expected ID:KEY"
        elif not re.fullmatch(r"[A-Za-z0-9._-]{1,64}", name):
            problem = "the id must have 1 to 64 letters, digits, `.`, `_` and `-`"
        elif not re.fullmatch(r"[A-Za-z0-9+/]{43}=", key.strip()):
            problem = "the key must be 32 bytes in base64"
        elif name in keys:
            problem = "another key has the same id"
        else:
            keys[name] = _Key(base64.b64decode(key.strip()))
            continue
        raise EncryptionError(f"the encryption keys can't be used: line {number}: {problem}")
    if not keys:
        raise EncryptionError("the encryption keys can't be used: there are none, expected lines ID:KEY")
    return keys
