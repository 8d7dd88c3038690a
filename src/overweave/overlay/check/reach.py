"""Who reaches whom under a policy: the probes, summed up by groups of containers that the rules treat alike.
Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from overweave.agent.policy import EVERY, describe
from overweave.agent.records import ALLOWED, FORBIDDEN, TO_FLEET, Endpoint, Result
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped


@frozen
class Group:
    """Containers with the same terms, or hosts if it has no ``containers``."""

    name: str
    containers: tuple[str, ...] = ()


@frozen
class Cell:
    """The TCP ports that were probed from one group to another. Allowed ones are ``open`` or ``blocked``, and
    forbidden ones ``closed`` or ``holes``."""

    source: str
    target: str
    open: tuple[int, ...] = ()
    closed: tuple[int, ...] = ()
    holes: tuple[int, ...] = ()
    blocked: tuple[int, ...] = ()

    @property
    def failed(self) -> bool:
        return bool(self.holes or self.blocked)


@frozen
class Reach:
    """Two groups between which nothing was probed have no cell."""

    groups: tuple[Group, ...]
    cells: tuple[Cell, ...]


def reach(results: Iterable[Result], endpoints: Sequence[Endpoint], named: Collection[str]) -> Reach | None:
    """None without a policy. Each of the ``named`` hosts is a group of its own."""
    ends = {endpoint.id: endpoint for endpoint in endpoints if endpoint.policy}
    if not ends:
        return None
    rest = "anchors" if any(EVERY in end.terms for end in ends.values()) else "other containers"
    names = {terms: _name(terms) or rest for terms in {end.terms for end in ends.values()}}
    in_order = sorted(ends.values(), key=lambda end: (not set(end.terms) - {EVERY}, not end.terms, end.terms))
    members = grouped((names[end.terms], end.container) for end in in_order)
    hosts = {host: f"host {host}" for host in sorted(named)} | {"": "other hosts" if named else "hosts"}

    def group(id_: str, host: str) -> str:
        return names[ends[id_].terms] if id_ in ends else hosts.get(host, hosts[""])

    on_network = {(end.host, end.container): end.id for end in ends.values()}
    pairs = grouped(
        (
            (
                group(on_network.get((r.source_host, r.source), ""), r.source_host),
                group(r.target_id, r.target_host),
            ),
            r,
        )
        for r in _direct(results, ends, on_network)
    )
    probed = {name for pair in pairs for name in pair}
    return Reach(
        (
            *(Group(name, tuple(its)) for name, its in members.items()),
            *(Group(name) for name in hosts.values() if name in probed),
        ),
        tuple(_cell(*pair, its) for pair, its in pairs.items()),
    )


def _name(terms: tuple[str, ...]) -> str:
    """The term of a label's value implies that of its key."""
    needed = [term for term in terms if not any(other.startswith(f"{term}=") for other in terms)]
    return "other containers" if needed == [EVERY] else describe(needed) if needed else ""


def _direct(
    results: Iterable[Result], ends: dict[str, Endpoint], on_network: Collection[tuple[str, str]]
) -> Iterator[Result]:
    """Without those for published ports, and for targets of the inventory."""
    for result in results:
        if result.check in (ALLOWED, FORBIDDEN, TO_FLEET) and result.port and not result.protocol:
            if target := ends.get(result.target_id):
                if result.address in (target.address, target.address6):
                    yield result
            elif not result.target and (result.source_host, result.source) in on_network:
                yield result


def _cell(source: str, target: str, results: Sequence[Result]) -> Cell:
    def ports(*, forbidden: bool, failed: bool) -> tuple[int, ...]:
        its = (r for r in results if (r.check == FORBIDDEN, bool(r.problem)) == (forbidden, failed))
        return tuple(sorted({result.port for result in its}))

    holes, blocked = ports(forbidden=True, failed=True), ports(forbidden=False, failed=True)
    return Cell(
        source,
        target,
        tuple(port for port in ports(forbidden=False, failed=False) if port not in blocked),
        tuple(port for port in ports(forbidden=True, failed=False) if port not in holes),
        holes,
        blocked,
    )
