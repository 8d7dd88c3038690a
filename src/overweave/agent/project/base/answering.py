"""Answers the tool's requests. Each is the name of a function, the project's name, arguments, and the
time that containers have to stop.

Arguments and answers travel as JSON, so a tuple arrives as a list, and a named one without its names.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import TYPE_CHECKING, Any

from .frames import ANSWER, FAILED, Failure, read_frame, send_frame
from .reserve import FULL, DiskFull

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable

    from .host_project import HostProject


def answer_requests(
    requests: Iterable[Any],
    attaching: Container[Any],
    open_project: Callable[[Any, str], contextlib.AbstractContextManager[HostProject]],
) -> None:
    """Serve requests until one fails, which may leave input unread, or is one of the ``attaching``, which
    take over the input. ``open_project`` gets each request and its project's name."""
    os.umask(0o022)
    functions = {function.__name__: function for function in requests}
    kind, function = ANSWER, None
    with contextlib.suppress(EOFError, BrokenPipeError):
        while kind == ANSWER and function not in attaching:
            request, name, values, keywords, stop_limit = json.loads(read_frame()[1])
            function = functions[request]
            try:
                with open_project(function, name) as project:
                    project.stop_seconds, project.least_stop_seconds = stop_limit
                    value = function(project, *values, **keywords)
            except Exception as e:
                kind, value = FAILED, _describe_error(request, e)
            send_frame(kind, value)
    # A thread may be reading the input, and Python would abort at its end.
    os._exit(0)


def _describe_error(request: str, error: Exception) -> tuple[Any, ...]:
    """Return the arguments of the `Failure` for any error."""
    if isinstance(error, OSError) and error.errno in FULL and error.filename:
        return DiskFull(error.filename).args
    return error.args if isinstance(error, Failure) else (f"{request} failed: {error}",)
