"""Hosts that don't answer, and that a task continues without: which, why, and what to do about each. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace

from .errors import ConnectionProblem, EngineSilent, FleetError, OverweaveError, Unreachable
from .frozen import frozen
from .parallel import Outcome


@frozen
class NotAsked:
    """``hosts`` are all hosts of the task, in order; ``errors`` says why some of them don't answer.
    ``addresses`` are those that the inventory has for them; ``store`` names those with a server of the
    store."""

    hosts: tuple[str, ...] = ()
    errors: Mapping[str, OverweaveError] = field(default_factory=dict)
    addresses: Mapping[str, Collection[str | None]] = field(default_factory=dict)
    store: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.errors)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(name for name in self.hosts if name in self.errors)

    def without(
        self, errors: Mapping[str, OverweaveError], addresses: Mapping[str, Collection[str | None]]
    ) -> NotAsked:
        """The same with more hosts that don't answer."""
        return replace(
            self, errors={**self.errors, **errors}, addresses={**self.addresses, **addresses}, store=()
        )

    def with_store(self, away: Collection[str]) -> NotAsked:
        """``away``: addresses of the store's servers that belong to none of the hosts that answer."""
        servers = tuple(name for name in self.names if {*away} & {*self.addresses.get(name, ())})
        # The address for ssh may be another one than the server's.
        return replace(self, store=servers or (self.names if away and len(self.names) == 1 else ()))

    def lines(self) -> Iterator[tuple[str, str, str]]:
        """The host, the reason and the next step for each."""
        for name in self.names:
            has_server = "; it has a server of the store" if name in self.store else ""
            error = self.errors[name]
            # The cause may be at another host, such as a jump host.
            where = f"{error.host}: " if error.host not in ("", name) else ""
            yield name, f"{where}{error.message}{has_server}", error.hint


def were_not_asked(hosts: Sequence[str]) -> str:
    """A phrase like "host2 and host4 were not asked", "" for none."""
    if not hosts:
        return ""
    *others, last = hosts
    return f"{', '.join(others)} and {last} were not asked" if others else f"{last} was not asked"


def unanswered(error: OverweaveError) -> dict[str, OverweaveError]:
    """The hosts that don't answer according to an error, each with its own error."""
    return {
        problem.host: problem
        for problem in (error.failures if isinstance(error, FleetError) else (error,))
        if isinstance(problem, ConnectionProblem | EngineSilent) and problem.host
    }


def unreached(outcome: Outcome[str, None]) -> Mapping[str, OverweaveError]:
    """The hosts that could not be connected to. Raises their errors if no host is left, or if one has a
    different kind of problem."""
    errors = outcome.errors.values()
    if not outcome.values or not all(isinstance(error, ConnectionProblem) for error in errors):
        outcome.all()
    return outcome.errors


def all_needed(outcome: Outcome[str, None]) -> None:
    """Raises the errors of hosts that could not be connected to. If they may stay off for long, the error
    says how to continue without them."""
    try:
        outcome.all()
    except OverweaveError as e:
        if outcome.values and all(isinstance(error, Unreachable) for error in outcome.errors.values()):
            silent = outcome.errors
            e.also += [
                "nothing was changed: this command needs all of its hosts",
                f"-> to go on without {', '.join(silent)}, use -H {','.join(outcome.values)}",
                *(f"-> if {name} is gone for good: `fab remove-host {name} --dead`" for name in silent),
            ]
        raise
