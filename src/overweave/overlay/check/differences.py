"""What a failing container, its overlay and its host have unlike others that work. This knows no cause, so it
also shows one that nobody has met before."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from overweave.agent.records import FORBIDDEN, NAMES, PEERS, POLICY, Endpoint
from overweave.agent.routed_config import POLICY_TABLE
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.remote.facts import network_state
from overweave.remote.facts.namespaces import FOLDER
from overweave.remote.facts.question import ask_all

from .failures import Failure

REFERENCES, MOST = 2, 8
"""With how many working namespaces one is compared, and how many differences a failure gets."""


@frozen
class Space:
    """A network namespace. ``pattern`` matches its path; "" is the host's own."""

    host: str
    pattern: str
    title: str


@frozen
class Comparison:
    """With a ``word``, only lines that have it count. ``same_subnets``: subnets must match, too."""

    own: Space
    others: tuple[Space, ...]
    word: str = ""
    same_subnets: bool = False


def differences(
    session: Session, failures: Sequence[Failure], endpoints: Mapping[str, Endpoint]
) -> list[tuple[str, ...]]:
    """For each failure, the likeliest differences first."""
    suspects = [_suspects(failure, endpoints) for failure in failures]
    blamed = {(end.host, end.container) for ends in suspects for end in ends}
    working = [end for end in endpoints.values() if (end.host, end.container) not in blamed]
    joined = grouped((_container(end), end.network_id) for end in endpoints.values())
    compared = [
        list(_comparisons(f, its, working, joined)) for f, its in zip(failures, suspects, strict=True)
    ]
    spaces = {space for its in compared for one in its for space in (one.own, *one.others)}
    by_host = grouped((space.host, space) for space in spaces)

    def read(host: str) -> dict[Space, list[str]]:
        questions = {space: network_state.question(space.pattern) for space in by_host[host]}
        answers = ask_all(session.hosts[host], *questions.values())
        return {space: answers[question] for space, question in questions.items()}

    states = {
        space: its for host in session.each(by_host, read).values.values() for space, its in host.items()
    }
    found = (sorted((line for one in its for line in _unlike(one, states)), key=_rank) for its in compared)
    return [tuple(dict.fromkeys(sentence for _, sentence in lines))[:MOST] for lines in found]


def _suspects(failure: Failure, endpoints: Mapping[str, Endpoint]) -> list[Endpoint]:
    first, subject = failure.results[0], failure.subject
    ends = [endpoints[id_] for id_ in (first.source_id, first.target_id) if id_ in endpoints]
    if subject is None:
        return [end for end in ends if end.host in failure.hosts]
    return [end for end in ends if end.host == subject.host and subject.container in ("", end.container)]


def _comparisons(
    failure: Failure,
    suspects: Sequence[Endpoint],
    working: Sequence[Endpoint],
    joined: Mapping[Space, Sequence[str]],
) -> Iterator[Comparison]:
    """``joined`` has the networks of each container."""
    kind, subject = failure.results[0].kind, failure.subject
    for end in suspects:
        near = sorted(working, key=lambda e: (e.network_id != end.network_id, e.host != end.host))
        if failure.check != FORBIDDEN and (subject is None or subject.container):
            alike = [e for e in near if joined[_container(e)] == joined[_container(end)]]
            yield Comparison(_container(end), _first(map(_container, alike or near)), same_subnets=True)
        # With two hosts, the other end is all there is to compare with.
        far = [e for e in near if e.host not in failure.hosts] or [e for e in near if e.host != end.host]
        if kind == PEERS:
            yield Comparison(
                _overlay(end), _first(_overlay(e) for e in far if e.network_id == end.network_id)
            )
        # A host forwards the overlay's packets in VXLAN, and treats those of all containers alike.
        alone = kind in (PEERS, NAMES, POLICY) and subject is not None and subject.container
        word = POLICY_TABLE if failure.check == FORBIDDEN else end.address if alone else ""
        yield Comparison(_host(end), _first(map(_host, far)), word)


def _container(end: Endpoint) -> Space:
    return Space(end.host, end.namespace, f"in {end.container} ({end.host})")


def _overlay(end: Endpoint) -> Space:
    return Space(end.host, f"{FOLDER}/*-{end.network_id[:8]}*", f"in network {end.network} on {end.host}")


def _host(end: Endpoint) -> Space:
    return Space(end.host, "", f"on {end.host}")


def _first(spaces: Iterable[Space]) -> tuple[Space, ...]:
    return tuple(dict.fromkeys(spaces))[:REFERENCES]


def _unlike(compared: Comparison, states: Mapping[Space, Sequence[str]]) -> Iterator[tuple[str, str]]:
    references = [states[space] for space in compared.others if states.get(space)]
    if states.get(compared.own) and references:
        for word, line in network_state.compare(states[compared.own], references, compared.same_subnets):
            if compared.word in line:
                yield line, f"{word} {compared.own.title}: {one_line(line, 200)}"


def _rank(difference: tuple[str, str]) -> bool:
    return not network_state.SUSPICIOUS.search(difference[0])
