"""Plans the probes that prove a policy, round after round."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING

from overweave.agent.model.policy import TCP, UDP
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.records import (
    ALLOWED,
    FORBIDDEN,
    OTHER_POLICY,
    POLICY,
    Endpoint,
    Published,
    Result,
)
from overweave.agent.probe.sender import Probe

from .expectations import PolicyExpectations
from .grace import get_result_key
from .measurements import measure_allowed_probe, measure_forbidden_probe, measure_tcp_reach
from .planned import PlannedMeasurement, add_result_target, start_result_from
from .trials import PolicyTrial, choose_round_trials, choose_tcp_trials, choose_udp_icmp_trials

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

ROLLOUT_SECONDS = 60
"""For so long, two hosts may have different policies."""
MAX_REPEATED_PAIRS = 100
"""How many failing pairs are still probed when their turn is over."""


class PolicyTrialPlanner:
    """A planner of the test connections that verify the firewall policy in each round. It also tracks which
    hosts have a different policy."""

    def __init__(self, host: str, *, in_turns: bool) -> None:
        """Set up planning for ``host``. With ``in_turns``, a large policy's probes are spread over several
        rounds."""
        self._host, self._turn = host, 0 if in_turns else None
        self._differing: dict[str, float] = {}

    def plan(
        self,
        expected: PolicyExpectations,
        local_listing: Listing,
        others: Iterable[Listing],
        failing: Collection[tuple[str, ...]],
    ) -> Iterable[PlannedMeasurement]:
        """Plan this round's policy probes, and repeat those that failed. ``failing`` has the key
        (`get_result_key`) of each failure of the last round."""
        remote, planned = [e for listing in others for e in listing.endpoints], []
        for network in expected.networks:
            planned += self._plan_on_network(
                expected,
                expected.host(self._host, network),
                [endpoint for endpoint in local_listing.endpoints if endpoint.network == network],
                [endpoint for endpoint in remote if endpoint.network == network],
                failing,
            )
        if self._turn is not None:
            self._turn += 1
        return planned

    def _plan_on_network(
        self,
        expected: PolicyExpectations,
        host: Endpoint,
        local: list[Endpoint],
        remote: list[Endpoint],
        failing: Collection[tuple[str, ...]],
    ) -> list[PlannedMeasurement]:
        """Plan the probes between this host and the containers of one network."""
        chosen = choose_round_trials(expected, host, local, remote, self._turn)
        planned = {
            get_result_key(item.subject): item for trial in chosen for item in _plan_trial_measurements(trial)
        }
        known = {e.id: e for e in (*local, *remote) if e.policy == expected.digest}
        known[host.id] = host
        unplanned_failures = (key[1:3] for key in failing if key[0] == POLICY and key not in planned)
        pairs = dict.fromkeys(
            (known[source_id], known[target_id])
            for source_id, target_id in unplanned_failures
            if source_id in known and target_id in known
        )
        failing_trials = (
            trial
            for pair in list(pairs)[:MAX_REPEATED_PAIRS]
            for trial in (*choose_tcp_trials(expected, *pair), *choose_udp_icmp_trials(expected, *pair))
        )
        repeated = (item for trial in failing_trials for item in _plan_trial_measurements(trial))
        planned.update(
            (get_result_key(item.subject), item)
            for item in repeated
            if get_result_key(item.subject) in failing
        )
        return list(planned.values())

    def find_policy_mismatches(
        self, local_listing: Listing, others: Mapping[str, Listing], now: float
    ) -> list[Result]:
        """Return a failure for each host whose firewall policy has differed from this host's for longer
        than a rollout takes.

        Containers on hosts with different policies don't probe each other, so a lasting difference would
        hide faults.
        """
        digests = {endpoint.network_id: endpoint.policy for endpoint in local_listing.endpoints}
        self._differing = {
            host: self._differing.get(host, now)
            for host, listing in others.items()
            if any(digests.get(e.network_id, e.policy) != e.policy for e in listing.endpoints)
        }
        result = Result(OTHER_POLICY, source_host=self._host, problem="they have different policies")
        lasting = (host for host, since in self._differing.items() if now - since > ROLLOUT_SECONDS)
        return [result._replace(target_host=host, target_id=host) for host in lasting]


def _plan_trial_measurements(trial: PolicyTrial) -> Iterator[PlannedMeasurement]:
    """Plan the probes that show whether one test connection is allowed or blocked as the policy says."""
    client, server, ports, denial, protocol = trial
    subject = add_result_target(start_result_from(FORBIDDEN if denial else ALLOWED, client), server)
    is_local = client.host == server.host
    if protocol != TCP:
        watched = (server.namespace,) if is_local and protocol == UDP else ()
        probe = Probe(client.namespace, server.address, ports[0], watch=watched, by_udp=protocol == UDP)
        probe_subject = subject._replace(
            network=client.network, address=probe.address, port=probe.port, protocol=protocol
        )
        yield PlannedMeasurement(
            probe_subject,
            measure_forbidden_probe(probe, denial) if denial else measure_allowed_probe(probe),
            client.young or server.young,
        )
        return
    for address in (server.address, *([server.address6] if client.address6 and server.address6 else [])):
        if denial:
            watch = (server.namespace,) if is_local else ()
            measurement = measure_forbidden_probe(
                Probe(client.namespace, address, ports[0], watch=watch), denial
            )
        else:
            # A host resets its own SYNs to a container that its agent has not seen.
            listens = (
                is_local and not client.container and address == server.address and ports[0] in server.ports
            )
            measurement = measure_tcp_reach(ALLOWED, client.namespace, address, ports, listens=listens)
        probe_subject = subject._replace(network=client.network, address=address, port=ports[0])
        yield PlannedMeasurement(probe_subject, measurement, client.young or server.young)


def plan_proxy_bypass_probe(
    expected: PolicyExpectations, local_listing: Listing, server: Endpoint, port: Published, address: str
) -> Iterator[PlannedMeasurement]:
    """Plan a probe that shows that docker-proxy does not let an unauthorized container of the same host in at
    a published port."""
    unauthorized = next(
        (endpoint for endpoint in local_listing.endpoints if endpoint.policy and not endpoint.terms), None
    )
    if (
        unauthorized
        and not ip_address(address).is_loopback
        and (denial := expected.find_denial(unauthorized, server, port.inner_port))
    ):
        measurement = measure_forbidden_probe(
            Probe(unauthorized.namespace, address, port.port), denial, reset_is_hole=False
        )
        yield PlannedMeasurement(
            add_result_target(start_result_from(FORBIDDEN, unauthorized), server),
            measurement,
            port.young or unauthorized.young,
        )
