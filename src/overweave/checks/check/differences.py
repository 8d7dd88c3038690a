"""What a failing container, its overlay and its host have unlike others that work. This knows no cause, so it
also shows one that nobody has met before."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from overweave.agent.model.records import FORBIDDEN, NAMES, PEERS, POLICY, Endpoint
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.net import network_state

from .failures import Failure
from .overlays import OverlayPaths

MAX_REFERENCES, MAX_DIFFERENCES = 2, 8
"""With how many working namespaces one is compared, and how many differences a failure gets."""


@frozen
class ComparedNamespace:
    """A network namespace whose state is compared with others to explain a failure.

    - ``path``: its path; empty for the host's own namespace.
    - ``title``: its name in reports.
    """

    host: str
    path: str
    title: str


@frozen
class NamespaceComparison:
    """A suspect network namespace, and the working ones to compare it with.

    - ``own``: the suspect namespace.
    - ``others``: the working namespaces.
    - ``word``: the text that a line of the differences must contain to count; empty to count all lines.
    - ``same_subnets``: whether the subnets must also match.
    """

    own: ComparedNamespace
    others: tuple[ComparedNamespace, ...]
    word: str = ""
    same_subnets: bool = False


def find_state_differences(
    session: Session, failures: Sequence[Failure], endpoints: Mapping[str, Endpoint], overlays: OverlayPaths
) -> list[tuple[str, ...]]:
    """Return, for each failure, how the network state of the suspected containers and hosts differs from that
    of working ones, the likeliest causes first."""
    suspects = [_select_suspect_endpoints(failure, endpoints) for failure in failures]
    blamed = {(end.host, end.container) for ends in suspects for end in ends}
    working = [end for end in endpoints.values() if (end.host, end.container) not in blamed]
    networks_by_container = group_by_key(
        (_get_container_namespace(end), end.network_id) for end in endpoints.values()
    )
    compared = [
        list(_plan_comparisons(f, entries, working, networks_by_container, overlays))
        for f, entries in zip(failures, suspects, strict=True)
    ]
    spaces = {
        space
        for entries in compared
        for comparison in entries
        for space in (comparison.own, *comparison.others)
    }
    by_host = group_by_key((space.host, space) for space in spaces)

    def read_host_states(host: str) -> dict[ComparedNamespace, list[str]]:
        """Read the network state of each compared namespace on one host, as lines of text."""
        questions = {space: network_state.question(space.path) for space in by_host[host]}
        answers = ask_all(session.hosts[host], *questions.values())
        return {space: answers[question] for space, question in questions.items()}

    states = {
        space: entries
        for host in session.each(by_host, read_host_states).values.values()
        for space, entries in host.items()
    }
    found = (
        sorted(
            (line for comparison in entries for line in _diff_namespace_states(comparison, states)),
            key=_rank_suspicious_first,
        )
        for entries in compared
    )
    return [tuple(dict.fromkeys(sentence for _, sentence in lines))[:MAX_DIFFERENCES] for lines in found]


def _select_suspect_endpoints(failure: Failure, endpoints: Mapping[str, Endpoint]) -> list[Endpoint]:
    """Return the container endpoints of a failure's first probe that may be at fault."""
    first, subject = failure.results[0], failure.subject
    ends = [endpoints[id_] for id_ in (first.source_id, first.target_id) if id_ in endpoints]
    if subject is None:
        return [end for end in ends if end.host in failure.hosts]
    return [end for end in ends if end.host == subject.host and subject.container in ("", end.container)]


def _plan_comparisons(
    failure: Failure,
    suspects: Sequence[Endpoint],
    working: Sequence[Endpoint],
    networks_by_container: Mapping[ComparedNamespace, Sequence[str]],
    overlays: OverlayPaths,
) -> Iterator[NamespaceComparison]:
    """Yield the network namespaces to compare in order to explain a failure. For each suspect endpoint,
    the namespaces of its container, overlay and host are paired, where relevant, with those of ``working``
    endpoints."""
    kind, subject = failure.results[0].kind, failure.subject
    for end in suspects:
        closest_first = sorted(working, key=lambda e: (e.network_id != end.network_id, e.host != end.host))
        if failure.check != FORBIDDEN and (subject is None or subject.container):
            on_same_networks = [
                e
                for e in closest_first
                if networks_by_container[_get_container_namespace(e)]
                == networks_by_container[_get_container_namespace(end)]
            ]
            yield NamespaceComparison(
                _get_container_namespace(end),
                _pick_references(map(_get_container_namespace, on_same_networks or closest_first)),
                same_subnets=True,
            )
        # With two hosts, the other end is all there is to compare with.
        on_other_hosts = [e for e in closest_first if e.host not in failure.hosts] or [
            e for e in closest_first if e.host != end.host
        ]
        if kind == PEERS and (own := _find_overlay_namespace(end, overlays)):
            others = (
                _find_overlay_namespace(e, overlays) for e in on_other_hosts if e.network_id == end.network_id
            )
            yield NamespaceComparison(own, _pick_references(filter(None, others)))
        # A host forwards the overlay's packets in VXLAN, and treats those of all containers alike.
        is_single_container = kind in (PEERS, NAMES, POLICY) and subject is not None and subject.container
        line_filter = (
            POLICY_TABLE if failure.check == FORBIDDEN else end.address if is_single_container else ""
        )
        yield NamespaceComparison(
            _get_host_namespace(end), _pick_references(map(_get_host_namespace, on_other_hosts)), line_filter
        )


def _get_container_namespace(end: Endpoint) -> ComparedNamespace:
    return ComparedNamespace(end.host, end.namespace, f"in {end.container} ({end.host})")


def _find_overlay_namespace(end: Endpoint, overlays: OverlayPaths) -> ComparedNamespace | None:
    """Return the network namespace that Docker keeps for the endpoint's overlay on the endpoint's host."""
    path = overlays.find_path(end.host, end)
    return ComparedNamespace(end.host, path, f"in network {end.network} on {end.host}") if path else None


def _get_host_namespace(end: Endpoint) -> ComparedNamespace:
    return ComparedNamespace(end.host, "", f"on {end.host}")


def _pick_references(spaces: Iterable[ComparedNamespace]) -> tuple[ComparedNamespace, ...]:
    """Return the first few distinct namespaces, as working examples to compare a failing namespace with."""
    return tuple(dict.fromkeys(spaces))[:MAX_REFERENCES]


def _diff_namespace_states(
    compared: NamespaceComparison, states: Mapping[ComparedNamespace, Sequence[str]]
) -> Iterator[tuple[str, str]]:
    """Yield each line in which a failing namespace's network state differs from that of the working
    namespaces, with a sentence for the report."""
    references = [states[space] for space in compared.others if states.get(space)]
    if states.get(compared.own) and references:
        for word, line in network_state.diff_network_state(
            states[compared.own], references, compared.same_subnets
        ):
            if compared.word in line:
                yield line, f"{word} {compared.own.title}: {to_safe_line(line, 200)}"


def _rank_suspicious_first(difference: tuple[str, str]) -> bool:
    """Return a sort key that puts first the state differences that look like causes of a failure."""
    return not network_state.SUSPICIOUS.search(difference[0])
