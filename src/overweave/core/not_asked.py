"""Hosts that don't answer, and that a task continues without: which, why, and what to do about each. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from shlex import quote

from .errors import ConnectionProblem, EngineSilent, FleetError, OverweaveError, Unreachable
from .frozen import frozen
from .parallel import ParallelResults

NAME_ALL_HOSTS = "name all hosts, also those that may be gone: the run then says how to go on without them"


@frozen
class UnreachableHosts:
    """The hosts that did not answer, and that a task continues without. An instance is false if there are
    none.

    - ``hosts``: all hosts of the task in order, including those that answered.
    - ``errors``: for each unreachable host, why it does not answer.
    - ``addresses``: for each unreachable host, the addresses that the inventory has for it.
    - ``store``: the unreachable hosts that have a server of the cluster store.
    """

    hosts: tuple[str, ...] = ()
    errors: Mapping[str, OverweaveError] = field(default_factory=dict)
    addresses: Mapping[str, Collection[str | None]] = field(default_factory=dict)
    store: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.errors)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the hosts that did not answer, in the task's order."""
        return tuple(name for name in self.hosts if name in self.errors)

    def with_more_hosts(
        self, errors: Mapping[str, OverweaveError], addresses: Mapping[str, Collection[str | None]]
    ) -> UnreachableHosts:
        """Return a copy with more hosts that don't answer."""
        return replace(
            self, errors={**self.errors, **errors}, addresses={**self.addresses, **addresses}, store=()
        )

    def with_store_servers(self, server_addresses: Collection[str]) -> UnreachableHosts:
        """Return a copy that marks which unreachable hosts run a Consul or etcd server.

        ``server_addresses`` are the server addresses that match no reachable host.
        """
        servers = tuple(name for name in self.names if {*server_addresses} & {*self.addresses.get(name, ())})
        # The address for ssh may be another one than the server's.
        return replace(
            self, store=servers or (self.names if server_addresses and len(self.names) == 1 else ())
        )

    def list_reasons(self) -> Iterator[tuple[str, str, str]]:
        """Yield the name, the reason and the suggested fix for each unreachable host."""
        for name in self.names:
            has_server = "; it has a server of the store" if name in self.store else ""
            error = self.errors[name]
            # The cause may be at another host, such as a jump host.
            origin = f"{error.host}: " if error.host not in ("", name) else ""
            yield name, f"{origin}{error.message}{has_server}", error.hint


def advise_on_removal(name: str, error: OverweaveError) -> str:
    """Return the command that removes a host as dead, or "" unless nothing answers at its address.

    No other code words this advice. A host that refuses a login, whose engine hangs or whose jump host is
    away may well be serving. So may one that was not named: the advice for that is `NAME_ALL_HOSTS`.
    """
    is_silent = isinstance(error, Unreachable) and error.host in ("", name)
    return f"`overweave remove-host {quote(name)} --dead`" if is_silent else ""


def list_removal_hints(errors: Mapping[str, OverweaveError]) -> list[str]:
    """Return a line for each of these hosts at which nothing answers."""
    commands = {name: advise_on_removal(name, error) for name, error in errors.items()}
    return [f"-> if {name} is gone for good: {command}" for name, command in commands.items() if command]


def format_not_asked(hosts: Sequence[str]) -> str:
    """Return a phrase like "host2 and host4 were not asked", or "" for no hosts."""
    if not hosts:
        return ""
    *others, last = hosts
    return f"{', '.join(others)} and {last} were not asked" if others else f"{last} was not asked"


def find_unresponsive_hosts(error: OverweaveError) -> dict[str, OverweaveError]:
    """Return the hosts that don't answer according to an error, each with its own error."""
    return {
        problem.host: problem
        for problem in (error.failures if isinstance(error, FleetError) else (error,))
        if isinstance(problem, ConnectionProblem | EngineSilent) and problem.host
    }


def collect_connection_errors(outcome: ParallelResults[str, None]) -> Mapping[str, OverweaveError]:
    """Return the error of each host that could not be connected to, so that a task can continue without
    those hosts.

    Raises the errors instead if no host connected, or if any error is not a `ConnectionProblem`.
    """
    errors = outcome.errors.values()
    if not outcome.values or not all(isinstance(error, ConnectionProblem) for error in errors):
        outcome.all()
    return outcome.errors


def require_all_connected(outcome: ParallelResults[str, None], *, offers_skipping: bool = False) -> None:
    """Raise the errors of any hosts that could not be connected to.

    If some hosts connected and the rest did not answer at all, the error says how to continue without the
    rest. A task that ``offers_skipping`` must be told of the hosts that have services or networks.
    """
    try:
        outcome.all()
    except OverweaveError as e:
        if outcome.values and all(isinstance(error, Unreachable) for error in outcome.errors.values()):
            unreachable, others = outcome.errors, f"use -H {','.join(outcome.values)}"
            skipping = (
                f"add --skip-unreachable\n  -> before a first deployment, or with a cluster store, {others}"
            )
            e.also += [
                "nothing was changed: this command needs all of its hosts",
                f"-> to go on without {', '.join(unreachable)}, {skipping if offers_skipping else others}",
                *list_removal_hints(unreachable),
            ]
        raise
