"""Removes the package's frames from the tracebacks of errors that are about the caller's input."""

import logging
from types import TracebackType

from ._base_errors import AtelierError

_EXPECTED = (AtelierError, OSError, TypeError, ValueError)


def shortened(error: BaseException) -> BaseException:
    """Keeps the frames of other code, such as a generator of items. `DEBUG` logging keeps all."""
    is_debugged = logging.getLogger(__package__).isEnabledFor(logging.DEBUG)
    if is_debugged or not isinstance(error, _EXPECTED):
        return error
    entries: list[TracebackType] = []
    entry = error.__traceback__
    while entry:
        entries.append(entry)
        entry = entry.tb_next
    own = [it for it in entries if it.tb_frame.f_globals.get("__package__") == __package__]
    # A built-in error may be a bug, so the place where it arose stays.
    hidden = own if isinstance(error, AtelierError) else own[:-1]
    kept = None
    for it in reversed(entries):
        if it not in hidden:
            kept = TracebackType(kept, it.tb_frame, it.tb_lasti, it.tb_lineno)
    error.__traceback__ = kept
    return error
