"""Answers the tool's requests, for the programs that take one line of JSON at a time.

A line has the name of a method of the program's handler, its arguments, and its keywords. A tuple arrives as
a list, and a named one without its names. The reply is ``answer JSON``, or ``failed WHY``.
"""

from __future__ import annotations

import signal
import sys

from overweave.agent.model.record_json import encode_json_word, load_json_text

from .protocol import report


def serve_requests(
    token: str, handler: object, failures: tuple[type[Exception], ...] = (), idle_seconds: int = 0
) -> None:
    """Answer each request on standard input. One of the ``failures`` fails only its request. With
    ``idle_seconds``, the program ends so long after its last request."""
    for line in sys.stdin:
        if idle_seconds:
            signal.alarm(idle_seconds)
        name, values, keywords = load_json_text(line)
        try:
            report(token, "answer", encode_json_word(getattr(handler, name)(*values, **keywords)))
        except failures as e:
            report(token, "failed", e)
