"""Plans the probes that prove a policy, round after round."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING

from .expectations import Expectations
from .grace import identity
from .measurements import arrives, kept_out, let_in
from .planned import Planned, aimed, subject_of
from .policy import TCP, UDP
from .records import ALLOWED, FORBIDDEN, OTHER_POLICY, POLICY, Endpoint, Listing, Published, Result
from .sender import Probe
from .trials import Trial, between, choose_other_protocols, trials

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

ROLLOUT_SECONDS = 60
"""For so long, two hosts may have different policies."""
MOST_REPEATED = 100
"""So many failing pairs stay when their turn is over."""


class TrialRounds:
    def __init__(self, host: str, *, in_turns: bool) -> None:
        """``in_turns``: a round has only some of a large policy's probes, and the next one others."""
        self._host, self._turn = host, 0 if in_turns else None
        self._differing: dict[str, float] = {}

    def plan(
        self,
        expected: Expectations,
        own: Listing,
        others: Iterable[Listing],
        failing: Collection[tuple[str, ...]],
    ) -> Iterable[Planned]:
        """``failing`` has the `identity` of each failure of the last round."""
        host, remote = expected.host(self._host), [e for listing in others for e in listing.endpoints]
        chosen = trials(expected, host, own.endpoints, remote, self._turn)
        planned = {identity(one.subject): one for trial in chosen for one in _of_trial(trial)}
        if self._turn is not None:
            self._turn += 1
        known = {e.id: e for e in (*own.endpoints, *remote) if e.policy == expected.digest}
        known[host.id] = host
        left = (key[1:3] for key in failing if key[0] == POLICY and key not in planned)
        pairs = dict.fromkeys((known[a], known[b]) for a, b in left if a in known and b in known)
        again = (
            trial
            for pair in list(pairs)[:MOST_REPEATED]
            for trial in (*between(expected, *pair), *choose_other_protocols(expected, *pair))
        )
        repeated = (one for trial in again for one in _of_trial(trial))
        planned.update((identity(one.subject), one) for one in repeated if identity(one.subject) in failing)
        return planned.values()

    def other_policies(self, own: Listing, others: Mapping[str, Listing], now: float) -> list[Result]:
        """No pair is probed whose hosts have different rules. That must not last unnoticed."""
        digests = {endpoint.network_id: endpoint.policy for endpoint in own.endpoints}
        self._differing = {
            host: self._differing.get(host, now)
            for host, listing in others.items()
            if any(digests.get(e.network_id, e.policy) != e.policy for e in listing.endpoints)
        }
        result = Result(OTHER_POLICY, source_host=self._host, problem="they have different policies")
        lasting = (host for host, since in self._differing.items() if now - since > ROLLOUT_SECONDS)
        return [result._replace(target_host=host, target_id=host) for host in lasting]


def _of_trial(trial: Trial) -> Iterator[Planned]:
    client, server, ports, denial, protocol = trial
    subject = aimed(subject_of(FORBIDDEN if denial else ALLOWED, client), server)
    is_local = client.host == server.host
    if protocol != TCP:
        watched = (server.namespace,) if is_local and protocol == UDP else ()
        probe = Probe(client.namespace, server.address, ports[0], watch=watched, by_udp=protocol == UDP)
        at = subject._replace(
            network=client.network, address=probe.address, port=probe.port, protocol=protocol
        )
        yield Planned(at, kept_out(probe, denial) if denial else let_in(probe), client.young or server.young)
        return
    for address in (server.address, *([server.address6] if client.address6 and server.address6 else [])):
        if denial:
            watch = (server.namespace,) if is_local else ()
            measurement = kept_out(Probe(client.namespace, address, ports[0], watch=watch), denial)
        else:
            # A host resets its own SYNs to a container that its agent has not seen.
            listens = (
                is_local and not client.container and address == server.address and ports[0] in server.ports
            )
            measurement = arrives(ALLOWED, client.namespace, address, ports, listens=listens)
        at = subject._replace(network=client.network, address=address, port=ports[0])
        yield Planned(at, measurement, client.young or server.young)


def through_proxy(
    expected: Expectations, own: Listing, server: Endpoint, port: Published, address: str
) -> Iterator[Planned]:
    """docker-proxy must not let a stranger on the same host in at a published port."""
    stranger = next((one for one in own.endpoints if one.policy and not one.terms), None)
    if (
        stranger
        and not ip_address(address).is_loopback
        and (denial := expected.denial(stranger, server, port.inner_port))
    ):
        closed = kept_out(Probe(stranger.namespace, address, port.port), denial, resets=False)
        yield Planned(aimed(subject_of(FORBIDDEN, stranger), server), closed, port.young or stranger.young)
