"""Reads command lines with the tasks' real options, and opens sessions on the hosts."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from invoke.exceptions import ParseError
from invoke.parser import Parser

from overweave.cli.shell import habits
from overweave.cli.shell.collection import collect
from overweave.core.errors import UsageError
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.fleet.session import Session
from overweave.inventory.load import parse_fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.host_lock import FleetLock


@cache
def _load_tasks():
    return collect(Path("/"))


def parse_command(words):
    """Return the task of a command line, and the values of its options. Raises `UsageError`."""
    task = words[0]
    contexts = [context for context in _list_contexts() if context.name == task]
    if task in habits.COMPOSE_FLAGS:
        takes_value = {flag for flag, argument in contexts[0].flags.items() if argument.takes_value}
        words = habits.translate_compose_words(words, takes_value)[0]
    try:
        (parsed,) = Parser(contexts).parse_argv(habits.normalise_arguments(words, [task]))
    except ParseError as e:
        raise UsageError(f"{task} lacks an option: {e}") from e
    return task, parsed.as_kwargs


@cache
def _list_contexts():
    return _load_tasks().to_contexts()


def open_session(hosts, away=(), progress=lambda host, what: None):
    """Return a session on the hosts, which has skipped those whose names are ``away``."""
    connections, cancel = {host.name: host for host in hosts}, CancelFlag()
    wanted = parse_fleet(f"{{backend: swarm, hosts: [{', '.join(sorted((*connections, *away)))}]}}")
    facts, clock = FleetFacts(wanted.only(connections), {}), SystemClock(cancel)
    return Session(wanted, facts, connections, cancel, clock, progress, FleetLock(clock))
