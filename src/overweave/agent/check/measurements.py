"""Measures what users depend on: reaching peers, egress, published ports and the policy.

A measurement is a generator. It yields probes, gets their answers, and returns an `MeasurementOutcome`. `run`
advances all measurements together, so that a round takes as long as its longest measurement.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.records import (
    ALLOWED,
    EGRESS_SIZE,
    FORBIDDEN,
    LOCAL_PORT,
    NO_TARGET,
    REACH,
    REMOTE_PORT,
    SIZE,
    TO_FLEET,
    Endpoint,
    Host,
    Published,
    Target,
)
from overweave.agent.probe.sender import REPLY, Probe, ProbeAnswer, send_probes
from overweave.agent.probe.syn import CLOSED, OPEN

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    from overweave.agent.model.policy import Denial

    Measurement = Generator[Sequence[Probe], Sequence[ProbeAnswer], "MeasurementOutcome"]
    Outward = Callable[[str, int], Denial | None]

DISCARD_PORT = 9
"""The port for a container that listens at none. Its kernel answers with a reset."""
MAX_EGRESS_HOSTS = 2
INITIAL_TTLS = (64, 128, 255)


class MeasurementOutcome(NamedTuple):
    """The result of one connectivity measurement.

    - ``check``: the name of the check; "" if a network policy leaves nothing to measure.
    - ``problem``: what went wrong; "" if the measurement passed.
    - ``probe``: the probe packet that failed, if any.
    - ``host``: the host to which that probe went; "" unless the measurement chose a host.
    """

    check: str
    problem: str = ""
    probe: Probe | None = None
    host: str = ""


def run_measurements(measurements: Sequence[Measurement]) -> list[MeasurementOutcome]:
    """Advance all measurements together, sending each step's probes as one batch, and return their outcomes
    in order."""
    outcomes: dict[int, MeasurementOutcome] = {}
    pending_probes: dict[int, Sequence[Probe]] = {}
    answers: dict[Probe, ProbeAnswer] = {}
    while len(outcomes) < len(measurements):
        for number, measurement in enumerate(measurements):
            try:
                if number in pending_probes:
                    pending_probes[number] = measurement.send(
                        [answers[probe] for probe in pending_probes.pop(number)]
                    )
                elif number not in outcomes:
                    pending_probes[number] = next(measurement)
            except StopIteration as end:
                outcomes[number] = end.value
        answers = send_probes(probe for probes in pending_probes.values() for probe in probes)
    return [outcomes[number] for number in range(len(measurements))]


def measure_peer_reach(source: Endpoint, target: Endpoint) -> Measurement:
    """Measure whether one container reaches another, over IPv4 and, if both have it, IPv6.

    The probe is a TCP SYN padded to the MTU. A port at which the target is known to listen must accept it;
    otherwise a reset suffices. Unlike a ping, a SYN reveals faults that affect only TCP, and passes any
    firewall that allows the application's port.
    """
    ports = target.ports or (DISCARD_PORT,)
    outcome = yield from measure_tcp_reach(
        REACH, source.namespace, target.address, ports, listens=bool(target.ports)
    )
    if source.address6 and target.address6 and not outcome.problem:
        # Many servers listen only for IPv4.
        return (yield from measure_tcp_reach(REACH, source.namespace, target.address6, ports, listens=False))
    return outcome


def measure_tcp_reach(
    check: str, namespace: str, address: str, ports: Sequence[int], *, listens: bool
) -> Measurement:
    """Measure whether one of the ports answers a SYN, and tell an MTU problem from a total loss. A reset
    counts as an answer unless the target ``listens``.

    ``check`` is the name under which the outcome is reported.
    """
    accepted_kinds = (OPEN,) if listens else (OPEN, CLOSED)
    # A host's route may have a larger MTU than the containers.
    large = [Probe(namespace, address, port, full=namespace != HOST_NAMESPACE) for port in ports]
    (first,) = yield large[:1]
    if first.source == address:
        return MeasurementOutcome(check, f"the sender has the address {address} itself", large[0])
    if first.kind in accepted_kinds:
        return MeasurementOutcome(check)
    small = [probe._replace(full=False) for probe in large]
    answers = yield large + small
    passed = [probe for probe, answer in zip(large + small, answers) if answer.kind in accepted_kinds]
    if not passed:
        return MeasurementOutcome(check, describe_failure(small[0], answers[len(large)]), small[0])
    if passed[0] in large:
        return MeasurementOutcome(check)
    return MeasurementOutcome(SIZE, _describe_mtu_loss(first), passed[0]._replace(full=True))


def measure_forbidden_probe(probe: Probe, denial: Denial, *, reset_is_hole: bool = True) -> Measurement:
    """Verify that a probe which the firewall policy forbids is blocked. Send nothing if ``denial`` names
    no rules.

    If ``probe.watch`` names namespaces to capture in, the measurement fails when the probe arrives, even
    if the answer is dropped. Otherwise it fails when the probe is answered. A TCP reset counts as an
    answer only with ``reset_is_hole``, which is for paths where no firewall would send one.
    """
    if not denial.numbers:
        return MeasurementOutcome("")
    (answer,) = yield [probe]
    # It is also noticed where other probes of its batch are watched, as on the host by docker-proxy.
    if not (
        answer.arrived
        if probe.watch
        else answer.kind in (OPEN, REPLY) or (reset_is_hole and answer.kind == CLOSED)
    ):
        return MeasurementOutcome(FORBIDDEN, "", probe)
    first, *more = denial.numbers
    rules = f"rule {first} forbids" if not more else f"rule {first} and {len(more)} more forbid"
    return MeasurementOutcome(
        FORBIDDEN, f"a hole: it reaches {_format_probe_target(probe)}, which {rules}", probe
    )


def measure_allowed_probe(probe: Probe) -> Measurement:
    """Measure that a datagram or ping which the policy allows is answered or seen to arrive."""
    (answer,) = yield [probe]
    return MeasurementOutcome(
        ALLOWED, "" if answer.kind or answer.arrived else describe_failure(probe, answer), probe
    )


def measure_egress_to_hosts(
    namespace: str, hosts: Sequence[Host], find_denial: Outward | None = None, *, masqueraded: bool = False
) -> Measurement:
    """Measure a container's outbound connectivity: probe one of ``hosts`` from both the container's
    ``namespace`` and this host, and expect the same answer.

    The comparison keeps the remote host's firewall from causing a false alarm. Pings are only a fallback,
    because they would miss a fault that affects only TCP. An address and port are skipped if
    ``find_denial`` says that the policy forbids them.

    Unlike the outside, a host can answer a container's own address, through the network that they share. So
    the answer to a ``masqueraded`` container must have been routed by its host, which lowers the TTL.
    """
    nearest_hosts = hosts[:MAX_EGRESS_HOSTS]
    choices = [
        *((host, Probe(HOST_NAMESPACE, host.address, host.port)) for host in nearest_hosts),
        *((host, Probe(HOST_NAMESPACE, host.address)) for host in nearest_hosts),
        *(
            (host, Probe(HOST_NAMESPACE, host.inner_address))
            for host in nearest_hosts
            if host.inner_address != host.address
        ),
    ]
    allowed = (
        [candidate for candidate in choices if not find_denial(candidate[1].address, candidate[1].port)]
        if find_denial
        else choices
    )
    if not allowed:
        return MeasurementOutcome("")
    (host, probe), *rest = allowed
    # The first choice is usually answered, and each further step takes new sockets in every container.
    expected, answer = yield [probe, _build_container_probe(namespace, probe)]
    if not expected.kind:
        answers = yield [probe for _, probe in rest]
        if not (
            answered := [
                (*choice, host_answer) for choice, host_answer in zip(rest, answers) if host_answer.kind
            ]
        ):
            names = " or ".join(host.name for host in nearest_hosts)
            return MeasurementOutcome(
                NO_TARGET if allowed == choices else "", f"its host itself gets no answer from {names}"
            )
        host, probe, expected = answered[0]
        (answer,) = yield [_build_container_probe(namespace, probe)]
    may_be_guarded = not answer.kind and probe.port not in (0, DISCARD_PORT)
    if may_be_guarded and not (find_denial and find_denial(probe.address, DISCARD_PORT)):
        # The guard admits only the address that a host advertises, and masquerading may take another.
        unguarded = probe._replace(port=DISCARD_PORT)
        answers = yield [unguarded, _build_container_probe(namespace, unguarded)]
        if answers[0].kind and answers[1].kind:
            probe, (expected, answer) = unguarded, answers
    # Hosts behind different NAT routers may have the same address, and then this host answers itself.
    is_remote = expected.source != probe.address
    if masqueraded and is_remote and answer.ttl in INITIAL_TTLS and answer.ttl >= expected.ttl:
        problem = f"its packets reach {probe.address} without masquerading, so only the fleet can answer"
        return MeasurementOutcome(TO_FLEET, problem, probe, host.name)
    outcome = yield from _compare_with_host_answer(
        _build_container_probe(namespace, probe), answer, expected.kind
    )
    return outcome._replace(host=host.name, probe=outcome.probe or probe)


def _build_container_probe(namespace: str, host_probe: Probe) -> Probe:
    """Return a copy of the host's probe that is sent from ``namespace``, at full size unless it is a ping."""
    return host_probe._replace(namespace=namespace, full=bool(host_probe.port))


def _compare_with_host_answer(large_probe: Probe, answer: ProbeAnswer, expected: str) -> Measurement:
    """Compare the answer to a container's probe with ``expected``, the kind of answer that its host got. If
    they differ, probe again to tell blocked egress from an MTU problem."""
    small_probe = large_probe._replace(full=False)
    if answer.kind == expected:
        return MeasurementOutcome(TO_FLEET)
    # If a router has reported a smaller MTU meanwhile, the second large probe has that size.
    answer, large_answer, host_answer = yield [
        small_probe,
        large_probe,
        large_probe._replace(namespace=HOST_NAMESPACE),
    ]
    if answer.kind != expected:
        return MeasurementOutcome(
            TO_FLEET, f"{describe_failure(small_probe, answer)}, which its host reaches", small_probe
        )
    if large_answer.kind != expected and host_answer.kind == expected:
        return MeasurementOutcome(EGRESS_SIZE, _describe_mtu_loss(large_answer), large_probe)
    return MeasurementOutcome(TO_FLEET)


def measure_local_port(
    address: str, published: Published, namespace: str, find_proxy_target: Callable[[], Target | None]
) -> Measurement:
    """Measure whether a SYN from this host to a port published at ``address`` arrives in the container's
    ``namespace``.

    If a process on the host accepts the SYN instead, it must be docker-proxy. The proxy's destination,
    from ``find_proxy_target``, is then probed, and must lead to the container.
    """
    port = published.port
    probe = Probe(HOST_NAMESPACE, address, port, watch=(namespace, HOST_NAMESPACE))
    (answer,) = yield [probe]
    if answer.kind == OPEN and set(answer.arrived) == {HOST_NAMESPACE}:
        if (target := find_proxy_target()) is None:
            return MeasurementOutcome(
                LOCAL_PORT, f"{_format_probe_target(probe)} leads to a program of the host", probe
            )
        probe = Probe(HOST_NAMESPACE, *target, watch=(namespace,))
        (answer,) = yield [probe]
    if answer.kind and (arrival_port := answer.arrived.get(namespace)):
        is_wrong_port = answer.kind == CLOSED and arrival_port != published.inner_port
        problem = (
            f"{_format_probe_target(probe)} leads to port {arrival_port} of the container, "
            f"not to {published.inner_port}"
        )
        return MeasurementOutcome(LOCAL_PORT, problem if is_wrong_port else "", probe)
    if answer.kind == OPEN:
        return MeasurementOutcome(
            LOCAL_PORT,
            f"{_format_probe_target(probe)} is answered by something other than the container",
            probe,
        )
    via = "" if (probe.address, probe.port) == (address, port) else f", where docker-proxy sends port {port}"
    return MeasurementOutcome(LOCAL_PORT, describe_failure(probe, answer) + via, probe)


def measure_remote_port(address: str, port: int) -> Measurement:
    """Measure whether another host's published port answers a SYN.

    A reset is an answer: the container may not listen at the port that it publishes.
    """
    probe = Probe(HOST_NAMESPACE, address, port)
    (answer,) = yield [probe]
    return MeasurementOutcome(REMOTE_PORT, "" if answer.kind else describe_failure(probe, answer), probe)


def _format_probe_target(probe: Probe) -> str:
    address = f"[{probe.address}]" if ":" in probe.address else probe.address
    return f"{address}:{probe.port}{'/udp' if probe.by_udp else ''}" if probe.port else address


def describe_failure(probe: Probe, answer: ProbeAnswer) -> str:
    """Describe how a probe failed: a send error, a reset, a wrong answer or no answer."""
    if answer.error:
        return f"can't send to {_format_probe_target(probe)} ({answer.error})"
    if answer.kind:
        return (
            f"{'a reset' if answer.kind == CLOSED else 'a wrong answer'} from {_format_probe_target(probe)}"
        )
    return f"no answer from {_format_probe_target(probe)}"


def _describe_mtu_loss(answer: ProbeAnswer) -> str:
    """Return the message that packets of this probe's size are lost while small ones arrive."""
    return f"packets of {answer.size} bytes are lost, and small ones arrive"
