"""What a user depends on, each as a measurement: peers, egress, published ports, a policy.

A measurement is a generator. It yields probes, gets their answers, and returns an `Outcome`. `run` advances
all of them together, so that a round takes as long as its longest measurement.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from .namespaces import HOST
from .records import (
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
from .sender import REPLY, Answer, Probe, send
from .syn_probe import CLOSED, OPEN

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    from .policy import Denial

    Measurement = Generator[Sequence[Probe], Sequence[Answer], "Outcome"]
    Outward = Callable[[str, int], Denial | None]

DISCARD = 9
"""The port for a container that listens at none. Its kernel answers with a reset."""
EGRESS_HOSTS = 2


class Outcome(NamedTuple):
    """``problem`` is "" if it passed. ``probe`` is the one that failed; it went to ``host``, if the
    measurement has chosen one. ``check`` is "" if a policy leaves nothing to measure."""

    check: str
    problem: str = ""
    probe: Probe | None = None
    host: str = ""


def run(measurements: Sequence[Measurement]) -> list[Outcome]:
    outcomes: dict[int, Outcome] = {}
    asked: dict[int, Sequence[Probe]] = {}
    answers: dict[Probe, Answer] = {}
    while len(outcomes) < len(measurements):
        for number, measurement in enumerate(measurements):
            try:
                if number in asked:
                    asked[number] = measurement.send([answers[probe] for probe in asked.pop(number)])
                elif number not in outcomes:
                    asked[number] = next(measurement)
            except StopIteration as end:
                outcomes[number] = end.value
        answers = send(probe for probes in asked.values() for probe in probes)
    return [outcomes[number] for number in range(len(measurements))]


def reach(source: Endpoint, target: Endpoint) -> Measurement:
    """A full-size SYN must get the answer that the target's sockets would give. Unlike a ping, that also
    shows a fault that only TCP has, and no firewall needs to allow it besides the application's port."""
    ports = target.ports or (DISCARD,)
    outcome = yield from arrives(REACH, source.namespace, target.address, ports, listens=bool(target.ports))
    if source.address6 and target.address6 and not outcome.problem:
        # Many servers listen only for IPv4.
        return (yield from arrives(REACH, source.namespace, target.address6, ports, listens=False))
    return outcome


def arrives(check: str, namespace: str, address: str, ports: Sequence[int], *, listens: bool) -> Measurement:
    """One of the ports must answer; if nothing ``listens``, with a reset."""
    good = (OPEN,) if listens else (OPEN, CLOSED)
    # A host's route may have a larger MTU than the containers.
    large = [Probe(namespace, address, port, full=namespace != HOST) for port in ports]
    (first,) = yield large[:1]
    if first.source == address:
        return Outcome(check, f"the sender has the address {address} itself")
    if first.kind in good:
        return Outcome(check)
    small = [probe._replace(full=False) for probe in large]
    answers = yield large + small
    passed = [probe for probe, answer in zip(large + small, answers) if answer.kind in good]
    if not passed:
        return Outcome(check, describe_failure(small[0], answers[len(large)]), small[0])
    if passed[0] in large:
        return Outcome(check)
    return Outcome(SIZE, _too_large(first), passed[0]._replace(full=True))


def kept_out(probe: Probe, denial: Denial, *, resets: bool = True) -> Measurement:
    """A policy forbids this probe. If it is watched, its arrival is a hole, even if the answer is dropped.
    Else an answer is; with ``resets`` also a reset, because no firewall on the path would send one."""
    if not denial.numbers:
        return Outcome("")
    (answer,) = yield [probe]
    # It is also noticed where other probes of its batch are watched, as on the host by docker-proxy.
    if not (
        answer.arrived if probe.watch else answer.kind in (OPEN, REPLY) or (resets and answer.kind == CLOSED)
    ):
        return Outcome(FORBIDDEN, "", probe)
    first, *more = denial.numbers
    rules = f"rule {first} forbids" if not more else f"rule {first} and {len(more)} more forbid"
    return Outcome(FORBIDDEN, f"a hole: it reaches {_at(probe)}, which {rules}", probe)


def let_in(probe: Probe) -> Measurement:
    """A policy allows this datagram or ping. It must be seen to arrive, or be answered."""
    (answer,) = yield [probe]
    return Outcome(ALLOWED, "" if answer.kind or answer.arrived else describe_failure(probe, answer), probe)


def reach_fleet(namespace: str, hosts: Sequence[Host], denial: Outward | None = None) -> Measurement:
    """A container must get the answer from another host that its own host gets. So no firewall of that other
    host causes an alarm. Pings come last, because they would miss a fault that only TCP has."""
    near = hosts[:EGRESS_HOSTS]
    choices = [
        *((host, Probe(HOST, host.address, host.port)) for host in near),
        *((host, Probe(HOST, host.address)) for host in near),
        *((host, Probe(HOST, host.inner_address)) for host in near if host.inner_address != host.address),
    ]
    allowed = [one for one in choices if not denial(one[1].address, one[1].port)] if denial else choices
    if not allowed:
        return Outcome("")
    (host, probe), *rest = allowed
    # The first choice is usually answered, and each further step takes new sockets in every container.
    expected, answer = yield [probe, _large_from(namespace, probe)]
    if not expected.kind:
        answers = yield [probe for _, probe in rest]
        if not (answered := [(*choice, its) for choice, its in zip(rest, answers) if its.kind]):
            names = " or ".join(host.name for host in near)
            return Outcome(
                NO_TARGET if allowed == choices else "", f"its host itself gets no answer from {names}"
            )
        host, probe, expected = answered[0]
        (answer,) = yield [_large_from(namespace, probe)]
    outcome = yield from _like_its_host(_large_from(namespace, probe), answer, expected.kind)
    return outcome._replace(host=host.name, probe=outcome.probe or probe)


def _large_from(namespace: str, of_host: Probe) -> Probe:
    return of_host._replace(namespace=namespace, full=bool(of_host.port))


def _like_its_host(large: Probe, answer: Answer, expected: str) -> Measurement:
    small = large._replace(full=False)
    if answer.kind == expected:
        return Outcome(TO_FLEET)
    # If a router has reported a smaller MTU meanwhile, the second large probe has that size.
    answer, again, reference = yield [small, large, large._replace(namespace=HOST)]
    if answer.kind != expected:
        return Outcome(TO_FLEET, f"{describe_failure(small, answer)}, which its host reaches", small)
    if again.kind != expected and reference.kind == expected:
        return Outcome(EGRESS_SIZE, _too_large(again), large)
    return Outcome(TO_FLEET)


def local_port(
    address: str, published: Published, namespace: str, proxied: Callable[[], Target | None]
) -> Measurement:
    """The SYN must arrive in the container. If the host's own stack answers it, docker-proxy must have the
    port, and the address that it is ``proxied`` to must lead to the container."""
    port = published.port
    probe = Probe(HOST, address, port, watch=(namespace, HOST))
    (answer,) = yield [probe]
    if answer.kind == OPEN and set(answer.arrived) == {HOST}:
        if (target := proxied()) is None:
            return Outcome(LOCAL_PORT, f"{_at(probe)} leads to a program of the host", probe)
        probe = Probe(HOST, *target, watch=(namespace,))
        (answer,) = yield [probe]
    if answer.kind and (inner := answer.arrived.get(namespace)):
        wrong = answer.kind == CLOSED and inner != published.inner_port
        problem = f"{_at(probe)} leads to port {inner} of the container, not to {published.inner_port}"
        return Outcome(LOCAL_PORT, problem if wrong else "", probe)
    if answer.kind == OPEN:
        return Outcome(LOCAL_PORT, f"{_at(probe)} is answered by something other than the container", probe)
    via = "" if (probe.address, probe.port) == (address, port) else f", where docker-proxy sends port {port}"
    return Outcome(LOCAL_PORT, describe_failure(probe, answer) + via, probe)


def remote_port(address: str, port: int) -> Measurement:
    """A reset is an answer: the container may not listen at the port that it publishes."""
    probe = Probe(HOST, address, port)
    (answer,) = yield [probe]
    return Outcome(REMOTE_PORT, "" if answer.kind else describe_failure(probe, answer), probe)


def _at(probe: Probe) -> str:
    address = f"[{probe.address}]" if ":" in probe.address else probe.address
    return f"{address}:{probe.port}{'/udp' if probe.by_udp else ''}" if probe.port else address


def describe_failure(probe: Probe, answer: Answer) -> str:
    if answer.error:
        return f"can't send to {_at(probe)} ({answer.error})"
    if answer.kind:
        return f"{'a reset' if answer.kind == CLOSED else 'a wrong answer'} from {_at(probe)}"
    return f"no answer from {_at(probe)}"


def _too_large(answer: Answer) -> str:
    return f"packets of {answer.size} bytes are lost, and small ones arrive"
