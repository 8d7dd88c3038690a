"""Why an engine has died: its panic, or its last words before it ended with an error."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable

from overweave.core.command import query_script
from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.parallel import meanwhile
from overweave.core.printable import one_line
from overweave.core.protocols import Reader
from overweave.core.render import script

from .docker_unit import UNIT
from .engine import Engine

QUERY = query_script(script("engine-death.sh"), UNIT)
LOGGED = re.compile(r'level=(panic|fatal) msg="((?:[^"\\]|\\.)*)"(?: error="((?:[^"\\]|\\.)*))?')
POLL_SECONDS = 1.0


@frozen
class Death:
    """``line`` is "" if the engine has not died. ``loops``: it dies at each start, and systemd goes on."""

    line: str = ""
    loops: bool = False


def parse_death(output: str) -> Death:
    how, _, line = output.strip().partition("\n")
    if logged := LOGGED.search(line):
        line = ": ".join(filter(None, logged.groups())).replace('\\"', '"')
    return Death(one_line(line, 300), how == "loops")


def await_engine(answer: Callable[[], Engine], reader: Reader, *, active: bool) -> Engine:
    """The engine's ``answer``, with the reason if it has died. ``active`` is the state of its unit.

    docker.socket accepts calls for an engine that dies at each start, and nobody ever answers them. So while
    the unit is not active, its journal is watched, too.
    """

    def death() -> Death:
        return parse_death(reader.ask(QUERY)[0].stdout)

    if not active:
        answered = _when_done(answer)
        while not answered.wait(POLL_SECONDS):
            if (found := death()).loops:
                return _dead(found)
    try:
        engine = answer()
    except EngineError:
        if (found := death()).line:
            return _dead(found)
        raise
    if engine.running:
        return engine
    found = death()
    # One that has died once and hangs at its next start does hang.
    return _dead(found) if found.loops or (found.line and not engine.hangs) else engine


def _dead(death: Death) -> Engine:
    return Engine(running=False, reason=f"it died with `{death.line}`", last_words=death.line)


def _when_done(work: Callable[[], object]) -> threading.Event:
    done = threading.Event()

    def run() -> None:
        try:
            work()
        finally:
            done.set()

    meanwhile(run)
    return done
