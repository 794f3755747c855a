"""Reads the text files that people hand to a program, however their editor has saved them."""

import codecs
import os
from pathlib import Path

type StrPath = str | os.PathLike[str]

FILE_BYTES_MAX = 64 * 1024


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, UTF-16 or UTF-32. Without a byte-order mark, the first character must be ASCII."""
    if data.startswith(codecs.BOM_UTF32_LE) or data[1:4] == b"\0\0\0":
        encoding = "utf-32-le"
    elif data.startswith(b"\0\0"):
        encoding = "utf-32-be"
    elif data.startswith(codecs.BOM_UTF16_LE) or data[1:2] == b"\0":
        encoding = "utf-16-le"
    elif data.startswith((codecs.BOM_UTF16_BE, b"\0")):
        encoding = "utf-16-be"
    else:
        encoding = "utf-8"
    try:
        text = data.decode(encoding, errors)
    except UnicodeDecodeError:
        # That error contains the bytes, which may be a secret.
        raise OSError("it is not text in UTF-8 or UTF-16; save it as UTF-8") from None
    # Files that were joined have a mark each.
    return text.removeprefix("\ufeff").replace("\n\ufeff", "\n")


def read_text(path: StrPath, errors: str = "strict") -> str:
    """Read a file that the person who starts the program has chosen."""
    return decode_text(Path(path).read_bytes(), errors)


def read_secret(path: Path) -> str:
    """Read a file that a definition has chosen, which could be an endless device or a pipe without a writer."""
    if path.exists() and not path.is_file():
        raise OSError("it is no regular file")
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise OSError(f"it has more than {FILE_BYTES_MAX} bytes")
    return decode_text(data)


def why(error: OSError) -> str:
    """Describe an error without its number and path."""
    return error.strerror or str(error)
