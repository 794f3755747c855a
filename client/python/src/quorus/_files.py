"""Reads the text files that people hand to a program. A file is UTF-8, or has a byte-order mark."""

import codecs
import errno
import os
from pathlib import Path

type StrPath = str | os.PathLike[str]

FILE_BYTES_MAX = 64 * 1024


def _decode(data: bytes) -> str:
    encoding = "UTF-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "UTF-8"
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError:
        # That error contains the bytes, which may be a secret.
        raise OSError(f"it is not valid {encoding}; save it as UTF-8") from None
    if "\0" in text:
        raise OSError("it has NUL characters, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8")
    # Files that were joined have a mark each.
    return text.removeprefix("\ufeff").replace("\n\ufeff", "\n")


def read_text(path: StrPath) -> str:
    """Read a file that the person who starts the program has chosen."""
    data = Path(path).read_bytes()
    try:
        return _decode(data)
    except OSError as error:
        raise OSError(errno.EILSEQ, str(error), os.fspath(path)) from None


def read_secret(path: Path) -> str:
    """Read a file that a definition has chosen, which could be an endless device or a pipe without a writer."""
    if path.exists() and not path.is_file():
        raise OSError("it is no regular file")
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise OSError(f"it has more than {FILE_BYTES_MAX} bytes")
    return _decode(data)


def why(error: OSError) -> str:
    """Describe an error without its number and path."""
    return error.strerror or str(error)
