"""Reads open files, so that each use of one gives the same bytes."""

import inspect
import io
import threading
import weakref
from contextlib import suppress
from typing import Any

from ._base_errors import InvalidRequestError

# Threads that share a file share its position.
_position_lock = threading.Lock()
# What was read from the streams that cannot seek, such as pipes, for as long as they exist.
_streams: "weakref.WeakKeyDictionary[Any, bytes]" = weakref.WeakKeyDictionary()


def read_open_file(name: str, file: Any) -> tuple[bytes, int]:
    """Returns the rest of a file and its position, which stays. A stream's position is 0."""
    if inspect.iscoroutinefunction(file.read):
        raise TypeError(f"{name}: the file is asynchronous; pass the result of await file.read()")
    try:
        content, position = _read(file)
    except UnicodeDecodeError:
        content, position = "", 0
    except io.UnsupportedOperation:
        raise TypeError(f"{name}: the file is not readable; open it with the mode 'rb'") from None
    except ValueError:
        if not getattr(file, "closed", False):
            raise
        raise InvalidRequestError(
            f"{name}: the file is closed; keep it open until it is used, or pass its path"
        ) from None
    if isinstance(content, str):
        raise TypeError(f"{name}: the file is open as text; open it with the mode 'rb'")
    if not content and position:
        raise InvalidRequestError(f"{name}: the file is at its end; call seek(0) on it first")
    if not content:
        raise InvalidRequestError(f"{name}: the file is empty, or was already read to its end")
    return bytes(content), position


def _read(file: Any) -> tuple[Any, int]:
    if isinstance(file, io.TextIOBase):
        return "", 0
    # Before Python 3.11, a SpooledTemporaryFile has `seek` but not `seekable`.
    if file.seekable() if hasattr(file, "seekable") else hasattr(file, "seek"):
        with _position_lock:
            position = file.tell()
            content = file.read()
            file.seek(position)
        return content, position
    content = file.read()
    # Not every object can be a weak key.
    with suppress(TypeError):
        content = _streams[file] = content or _streams.get(file, b"")
    return content, 0
