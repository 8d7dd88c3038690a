"""Measurements that begin with a DNS lookup: of container names, of outside names, and of the inventory's
targets."""

from __future__ import annotations

import ipaddress
from itertools import takewhile
from typing import TYPE_CHECKING

from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.record_json import is_ip
from overweave.agent.model.records import LOOKUP, OUTSIDE_NAMES, TO_TARGET, Endpoint, Target
from overweave.agent.probe.dns import RESOLVER
from overweave.agent.probe.sender import RCODES, REPLY, Probe, ProbeAnswer
from overweave.agent.probe.syn import OPEN
from overweave.agent.runtime.resolv_conf import ResolverOptions, is_public_address

from .measurements import MeasurementOutcome, describe_failure, measure_forbidden_probe

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from .measurements import Measurement, Outward

NEXT_SERVER_ERRORS = ("connection refused", "REFUSED", "SERVFAIL")
"""After these, the C library asks its next name server at once. After silence, it waits for seconds."""
LOOPBACK_REVERSE_NAME = "1.0.0.127.in-addr.arpa"
"""A name that the engine forwards, and that name servers answer without asking others (RFC 6303)."""
DEFAULT_OPTIONS = ResolverOptions()


def measure_container_names(
    source: Endpoint,
    resolvers: Sequence[str],
    target: Endpoint,
    stale_address: str = "",
    options: ResolverOptions = DEFAULT_OPTIONS,
) -> Measurement:
    """Measure whether the source container resolves all names of the target.

    ``stale_address`` is a wrong address for the target in the source's /etc/hosts, which takes precedence
    over DNS.
    """
    if stale_address:
        return MeasurementOutcome(
            LOOKUP, f"its /etc/hosts gives {stale_address} for {target.container}, not {target.address}"
        )
    if is_public_address(resolvers[0]):
        return MeasurementOutcome(LOOKUP, f"its resolv.conf names {resolvers[0]}, which knows no containers")
    private = list(takewhile(lambda resolver: not is_public_address(resolver), resolvers))
    outcome = yield from _measure_full_name_lookup(source, private, target, options)
    for alias in target.aliases:
        if not outcome.problem:
            outcome = yield from _measure_alias_lookup(source, private, alias, options)
    return outcome


def _measure_alias_lookup(
    source: Endpoint, resolvers: Sequence[str], name: str, options: ResolverOptions
) -> Measurement:
    """Measure that an alias resolves, and that no search domain shadows it.

    Any address counts: replicas share the name, and so may a container on another of the networks.
    """
    resolver, answer = yield from query_name_servers(source.namespace, resolvers, name, by_tcp=options.by_tcp)
    if not answer.addresses:
        return MeasurementOutcome(LOOKUP, describe_unresolved(name, resolver, answer))
    if earlier := options.list_earlier_names(name):
        answers = yield [
            Probe(source.namespace, resolver, RESOLVER[1], candidate, by_tcp=options.by_tcp)
            for candidate in earlier
        ]
        for searched, first in [pair for pair in zip(earlier, answers) if pair[1].addresses][:1]:
            if set(first.addresses).isdisjoint(answer.addresses):
                found = f"{name} resolves to {first.addresses[0]}, the address of {searched}"
                return MeasurementOutcome(
                    LOOKUP, f"{found}: with ndots:{options.ndots}, search domains come first"
                )
    return MeasurementOutcome(LOOKUP)


def _measure_full_name_lookup(
    source: Endpoint, resolvers: Sequence[str], target: Endpoint, options: ResolverOptions
) -> Measurement:
    """Measure that the target container's DNS name resolves to its address in the source container."""
    resolver, answer = yield from query_name_servers(
        source.namespace, resolvers, target.name, by_tcp=options.by_tcp
    )
    # Containers on many hosts may share a name, and a datagram has room for only 30 addresses.
    if target.address in answer.addresses or (answer.truncated and answer.addresses):
        return MeasurementOutcome(LOOKUP)
    if answer.addresses and "/" in target.network_id:
        # A routed network, whose id is its range, leaves out a replica that is unhealthy or stopping. Its
        # resolver then still has the reverse name of that address, which it would else not know.
        reverse_name = ipaddress.ip_address(target.address).reverse_pointer
        if (yield from query_name_servers(source.namespace, resolvers, reverse_name))[1].error == RCODES[0]:
            return MeasurementOutcome(LOOKUP)
    if answer.addresses:
        return MeasurementOutcome(
            LOOKUP, f"{target.name} resolves to {answer.addresses[0]}, not to {target.address}"
        )
    hint = "" if RESOLVER[0] in resolvers else f": its resolv.conf lacks Docker's resolver {RESOLVER[0]}"
    return MeasurementOutcome(LOOKUP, describe_unresolved(target.name, resolver, answer) + hint)


def measure_outside_names(
    namespace: str, resolvers: Sequence[str], options: ResolverOptions, host_resolvers: Sequence[str]
) -> Measurement:
    """Measure whether a container's resolver gets answers from outside name servers, provided that its host
    does."""
    references = yield [
        Probe(HOST_NAMESPACE, server, RESOLVER[1], LOOPBACK_REVERSE_NAME) for server in host_resolvers
    ]
    if not any(map(_is_final_answer, references)):
        return MeasurementOutcome("")
    resolver, answer = yield from query_name_servers(
        namespace, resolvers, LOOPBACK_REVERSE_NAME, by_tcp=options.by_tcp
    )
    problem = f"{describe_unresolved('outside names', resolver, answer)}, and its host's resolver works"
    return MeasurementOutcome(OUTSIDE_NAMES, "" if _is_final_answer(answer) else problem)


def _is_final_answer(answer: ProbeAnswer) -> bool:
    """Return whether a client would accept this DNS answer instead of trying its next name server."""
    return answer.kind == REPLY and answer.error not in NEXT_SERVER_ERRORS


def query_name_servers(
    namespace: str, resolvers: Sequence[str], name: str, *, by_tcp: bool = False
) -> Generator[Sequence[Probe], Sequence[ProbeAnswer], tuple[str, ProbeAnswer]]:
    """Look up ``name`` from a network namespace, moving on to the next of ``resolvers`` when one refuses
    or reports SERVFAIL.

    Yield the probes to send, and return the last server asked with its answer.
    """
    for resolver in resolvers:
        probe = Probe(namespace, resolver, RESOLVER[1], name, by_tcp=by_tcp)
        (answer,) = yield [probe]
        if not answer.kind:
            # The engine answers, not a kernel, and it may be busy. The C library would wait for 5 s, twice.
            (answer,) = yield [probe]
        if answer.error not in NEXT_SERVER_ERRORS:
            break
    return resolver, answer


def measure_egress_target(
    namespace: str, resolvers: Sequence[str], target: Target, find_denial: Outward | None = None
) -> Measurement:
    """Measure whether a container resolves and reaches an outside destination that the user configured, or is
    blocked if the policy forbids that destination."""
    addresses = [target.host]
    if not is_ip(target.host):
        resolver, answer = yield from query_name_servers(namespace, resolvers, target.host)
        if not (addresses := answer.addresses[:3]):
            return MeasurementOutcome(TO_TARGET, describe_unresolved(target.host, resolver, answer))
    denials = {
        Probe(namespace, address, target.port): find_denial(address, target.port) if find_denial else None
        for address in addresses
    }
    if not (probes := [probe for probe, probe_denial in denials.items() if not probe_denial]):
        probe, probe_denial = min(
            (probe, probe_denial) for probe, probe_denial in denials.items() if probe_denial
        )
        return (yield from measure_forbidden_probe(probe, probe_denial))
    answers = yield probes
    if any(answer.kind in (OPEN, REPLY) for answer in answers):
        return MeasurementOutcome(TO_TARGET)
    (host_answer,) = yield [probes[0]._replace(namespace=HOST_NAMESPACE)]
    host_remark = (
        "which its host reaches" if host_answer.kind in (OPEN, REPLY) else "which its host can't reach either"
    )
    return MeasurementOutcome(
        TO_TARGET, f"{describe_failure(probes[0], answers[0])}, {host_remark}", probes[0]
    )


def describe_unresolved(name: str, resolver: str, answer: ProbeAnswer) -> str:
    if answer.kind:
        return f"its resolver {resolver} answers {answer.error} for {name}"
    detail = f" ({answer.error})" if answer.error else ""
    return f"its resolver {resolver} gives no answer for {name}{detail}"
