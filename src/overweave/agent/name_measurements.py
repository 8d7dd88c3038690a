"""The measurements that begin with a name: of containers, of the outside, and of the inventory's targets."""

from __future__ import annotations

import ipaddress
from itertools import takewhile
from typing import TYPE_CHECKING

from .dns import RESOLVER
from .measurements import Outcome, describe_failure, kept_out
from .namespaces import HOST
from .records import LOOKUP, OUTSIDE_NAMES, TO_TARGET, Endpoint, Target, is_ip
from .resolv_conf import ResolverOptions, is_public
from .sender import RCODES, REPLY, Answer, Probe
from .syn_probe import OPEN

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from .measurements import Measurement, Outward

ASK_THE_NEXT = ("connection refused", "REFUSED", "SERVFAIL")
"""After these, the C library asks its next name server at once. After silence, it waits for seconds."""
LOCAL_QUESTION = "1.0.0.127.in-addr.arpa"
"""The engine forwards it, and name servers answer it without asking others (RFC 6303)."""
DEFAULT_OPTIONS = ResolverOptions()


def resolve(
    source: Endpoint,
    resolvers: Sequence[str],
    target: Endpoint,
    stale: str = "",
    options: ResolverOptions = DEFAULT_OPTIONS,
) -> Measurement:
    """Look up all names of the target. ``stale`` is a wrong address of it in the source's /etc/hosts, which
    comes before DNS."""
    if stale:
        return Outcome(LOOKUP, f"its /etc/hosts gives {stale} for {target.container}, not {target.address}")
    if is_public(resolvers[0]):
        return Outcome(LOOKUP, f"its resolv.conf names {resolvers[0]}, which knows no containers")
    private = list(takewhile(lambda resolver: not is_public(resolver), resolvers))
    outcome = yield from _resolve_full_name(source, private, target, options)
    for alias in target.aliases:
        if not outcome.problem:
            outcome = yield from _resolve_short_name(source, private, alias, options)
    return outcome


def _resolve_short_name(
    source: Endpoint, resolvers: Sequence[str], name: str, options: ResolverOptions
) -> Measurement:
    """Any address counts: replicas share the name, and so may a container on another of the networks."""
    resolver, answer = yield from look_up(source.namespace, resolvers, name, by_tcp=options.by_tcp)
    if not answer.addresses:
        return Outcome(LOOKUP, describe_unresolved(name, resolver, answer))
    if earlier := options.list_earlier_names(name):
        answers = yield [
            Probe(source.namespace, resolver, RESOLVER[1], one, by_tcp=options.by_tcp) for one in earlier
        ]
        for searched, first in [pair for pair in zip(earlier, answers) if pair[1].addresses][:1]:
            if set(first.addresses).isdisjoint(answer.addresses):
                found = f"{name} resolves to {first.addresses[0]}, the address of {searched}"
                return Outcome(LOOKUP, f"{found}: with ndots:{options.ndots}, search domains come first")
    return Outcome(LOOKUP)


def _resolve_full_name(
    source: Endpoint, resolvers: Sequence[str], target: Endpoint, options: ResolverOptions
) -> Measurement:
    resolver, answer = yield from look_up(source.namespace, resolvers, target.name, by_tcp=options.by_tcp)
    # Containers on many hosts may share a name, and a datagram has room for only 30 addresses.
    if target.address in answer.addresses or (answer.truncated and answer.addresses):
        return Outcome(LOOKUP)
    if answer.addresses and "/" in target.network_id:
        # A routed network, whose id is its range, leaves out a replica that is unhealthy or stopping. Its
        # resolver then still has the reverse name of that address, which it would else not know.
        reverse_name = ipaddress.ip_address(target.address).reverse_pointer
        if (yield from look_up(source.namespace, resolvers, reverse_name))[1].error == RCODES[0]:
            return Outcome(LOOKUP)
    if answer.addresses:
        return Outcome(LOOKUP, f"{target.name} resolves to {answer.addresses[0]}, not to {target.address}")
    why = "" if RESOLVER[0] in resolvers else f": its resolv.conf lacks Docker's resolver {RESOLVER[0]}"
    return Outcome(LOOKUP, describe_unresolved(target.name, resolver, answer) + why)


def resolve_outside(
    namespace: str, resolvers: Sequence[str], options: ResolverOptions, of_host: Sequence[str]
) -> Measurement:
    """A container's resolver must get an answer from the outside if its host gets one."""
    references = yield [Probe(HOST, server, RESOLVER[1], LOCAL_QUESTION) for server in of_host]
    if not any(map(_is_final, references)):
        return Outcome("")
    resolver, answer = yield from look_up(namespace, resolvers, LOCAL_QUESTION, by_tcp=options.by_tcp)
    problem = f"{describe_unresolved('outside names', resolver, answer)}, and its host's resolver works"
    return Outcome(OUTSIDE_NAMES, "" if _is_final(answer) else problem)


def _is_final(answer: Answer) -> bool:
    return answer.kind == REPLY and answer.error not in ASK_THE_NEXT


def look_up(
    namespace: str, resolvers: Sequence[str], name: str, *, by_tcp: bool = False
) -> Generator[Sequence[Probe], Sequence[Answer], tuple[str, Answer]]:
    """Ask the name servers in turn, and return the last one with its answer."""
    for resolver in resolvers:
        probe = Probe(namespace, resolver, RESOLVER[1], name, by_tcp=by_tcp)
        (answer,) = yield [probe]
        if not answer.kind:
            # The engine answers, not a kernel, and it may be busy. The C library would wait for 5 s, twice.
            (answer,) = yield [probe]
        if answer.error not in ASK_THE_NEXT:
            break
    return resolver, answer


def reach_target(
    namespace: str, resolvers: Sequence[str], target: Target, denial: Outward | None = None
) -> Measurement:
    addresses = [target.host]
    if not is_ip(target.host):
        resolver, answer = yield from look_up(namespace, resolvers, target.host)
        if not (addresses := answer.addresses[:3]):
            return Outcome(TO_TARGET, describe_unresolved(target.host, resolver, answer))
    denials = {
        Probe(namespace, at, target.port): denial(at, target.port) if denial else None for at in addresses
    }
    if not (probes := [probe for probe, its in denials.items() if not its]):
        probe, its = min((probe, its) for probe, its in denials.items() if its)
        return (yield from kept_out(probe, its))
    answers = yield probes
    if any(answer.kind in (OPEN, REPLY) for answer in answers):
        return Outcome(TO_TARGET)
    (of_host,) = yield [probes[0]._replace(namespace=HOST)]
    host = "which its host reaches" if of_host.kind in (OPEN, REPLY) else "which its host can't reach either"
    return Outcome(TO_TARGET, f"{describe_failure(probes[0], answers[0])}, {host}", probes[0])


def describe_unresolved(name: str, resolver: str, answer: Answer) -> str:
    if answer.kind:
        return f"its resolver {resolver} answers {answer.error} for {name}"
    why = f" ({answer.error})" if answer.error else ""
    return f"its resolver {resolver} gives no answer for {name}{why}"
