"""Who reaches whom under a policy: the probes, summed up by groups of containers that the rules treat alike.
Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from overweave.agent.model.policy import EVERY_CONTAINER, describe_selector
from overweave.agent.model.records import ALLOWED, FORBIDDEN, TO_FLEET, Endpoint, Result
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key


@frozen
class ReachGroup:
    """A row or column of the reachability table: containers that the network policy treats alike, or hosts if
    ``containers`` is empty."""

    name: str
    containers: tuple[str, ...] = ()


@frozen
class ReachCell:
    """The TCP ports that were probed from one group of containers to another, to test the network policy.

    - ``open``: allowed ports that could be reached, as intended.
    - ``closed``: forbidden ports that could not be reached, as intended.
    - ``holes``: ports that could be reached although they are forbidden.
    - ``blocked``: ports that could not be reached although they are allowed.
    """

    source: str
    target: str
    open: tuple[int, ...] = ()
    closed: tuple[int, ...] = ()
    holes: tuple[int, ...] = ()
    blocked: tuple[int, ...] = ()

    @property
    def failed(self) -> bool:
        """Whether a forbidden port is open, or an allowed one is blocked."""
        return bool(self.holes or self.blocked)


@frozen
class ReachMatrix:
    """The table of which groups reach each other under a policy. Two groups between which nothing was probed
    have no cell."""

    groups: tuple[ReachGroup, ...]
    cells: tuple[ReachCell, ...]


def build_reach_matrix(
    results: Iterable[Result], endpoints: Sequence[Endpoint], named: Collection[str]
) -> ReachMatrix | None:
    """Build the table of which container groups reach each other, or return None without a network policy.
    ``named`` are the hosts that the policy names; each is a group of its own."""
    ends = {endpoint.id: endpoint for endpoint in endpoints if endpoint.policy}
    if not ends:
        return None
    fallback_name = (
        "anchors" if any(EVERY_CONTAINER in end.terms for end in ends.values()) else "other containers"
    )
    names = {
        terms: _format_group_name(terms) or fallback_name for terms in {end.terms for end in ends.values()}
    }
    in_order = sorted(
        ends.values(), key=lambda end: (not set(end.terms) - {EVERY_CONTAINER}, not end.terms, end.terms)
    )
    members = group_by_key((names[end.terms], end.container) for end in in_order)
    hosts = {host: f"host {host}" for host in sorted(named)} | {"": "other hosts" if named else "hosts"}

    def get_group_name(id_: str, host: str) -> str:
        """Return the name of the row or column for a probe's source or target: the container's group if
        the policy covers endpoint ``id_``, else the group of ``host``."""
        return names[ends[id_].terms] if id_ in ends else hosts.get(host, hosts[""])

    on_network = {(end.host, end.container): end.id for end in ends.values()}
    pairs = group_by_key(
        (
            (
                get_group_name(on_network.get((r.source_host, r.source), ""), r.source_host),
                get_group_name(r.target_id, r.target_host),
            ),
            r,
        )
        for r in _select_direct_probes(results, ends, on_network)
    )
    probed = {name for pair in pairs for name in pair}
    return ReachMatrix(
        (
            *(ReachGroup(name, tuple(items)) for name, items in members.items()),
            *(ReachGroup(name) for name in hosts.values() if name in probed),
        ),
        tuple(_build_cell(*pair, items) for pair, items in pairs.items()),
    )


def _format_group_name(terms: tuple[str, ...]) -> str:
    """Return a display name for the containers that match these policy selectors (``terms``). A bare label
    key is left out if a key=value selector implies it."""
    needed = [term for term in terms if not any(other.startswith(f"{term}=") for other in terms)]
    return "other containers" if needed == [EVERY_CONTAINER] else describe_selector(needed) if needed else ""


def _select_direct_probes(
    results: Iterable[Result], ends: dict[str, Endpoint], on_network: Collection[tuple[str, str]]
) -> Iterator[Result]:
    """Yield the TCP probes that test the network policy, except those of published ports and of the
    inventory's egress targets. ``ends`` are the policy's endpoints by ID, and ``on_network`` their (host,
    container) pairs."""
    for result in results:
        if result.check in (ALLOWED, FORBIDDEN, TO_FLEET) and result.port and not result.protocol:
            if target := ends.get(result.target_id):
                if result.address in (target.address, target.address6):
                    yield result
            elif not result.target and (result.source_host, result.source) in on_network:
                yield result


def _build_cell(source: str, target: str, results: Sequence[Result]) -> ReachCell:
    """Summarize the probes from one group to another as an entry of the reachability table."""

    def select_ports(*, forbidden: bool, failed: bool) -> tuple[int, ...]:
        """Return the sorted ports that the policy forbids (or allows), and whose probes failed (or
        passed)."""
        matching = (r for r in results if (r.check == FORBIDDEN, bool(r.problem)) == (forbidden, failed))
        return tuple(sorted({result.port for result in matching}))

    holes, blocked = select_ports(forbidden=True, failed=True), select_ports(forbidden=False, failed=True)
    return ReachCell(
        source,
        target,
        tuple(port for port in select_ports(forbidden=False, failed=False) if port not in blocked),
        tuple(port for port in select_ports(forbidden=True, failed=False) if port not in holes),
        holes,
        blocked,
    )
