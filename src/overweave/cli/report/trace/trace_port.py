"""What a trace found out about the target's name, addresses and port, in words."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from overweave.agent.probe.syn import CLOSED
from overweave.checks.probing.syn_verdicts import MAX_LISTED_NAMES, format_sorted_names
from overweave.core.grouping import group_by_key
from overweave.traffic.trace.find_container import ResolvedAlias
from overweave.traffic.trace.model import Translation
from overweave.traffic.trace.port import TCP, PortCheck


def describe_alias(alias: ResolvedAlias) -> Iterator[str]:
    """Yield lines that say which containers have the DNS name given as a trace's target, and where the
    source container's DNS answer differs."""
    followed, *others = alias.backends
    if not others:
        yield f"{alias.name} is {followed}"
    else:
        yield f"{alias.name} leads to {len(alias.backends)} containers; the trace follows the first:"
        for backend in alias.backends[: 2 * MAX_LISTED_NAMES]:
            hidden = alias.resolved and backend.address not in alias.resolved
            yield f"  {backend}" + (", which DNS does not give to the client" if hidden else "")
        if len(alias.backends) > 2 * MAX_LISTED_NAMES:
            yield "  and more: --json has all"
        yield f"{others[0].word} as the target follows another"
    if len(alias.projects) > 1:
        yield "they are not of one Compose project: give each project's service a name of its own"
    if not alias.ok:
        yield f"the client's DNS gives {format_sorted_names(alias.resolved or ()) or 'no address'} for it"
    elif unknown := (alias.resolved or frozenset()) - {backend.address for backend in alias.backends}:
        yield f"the client's DNS also gives {format_sorted_names(unknown)}"


def describe_translations(translations: Iterable[Translation]) -> Iterator[str]:
    """Yield a line for each address to which the source container sends others."""
    groups = group_by_key(((t.target, t.container, _describe_duration(t)), t.address) for t in translations)
    for (target, container, until), addresses in groups.items():
        subject = f"{format_sorted_names(addresses)} {'are' if addresses[1:] else 'is'}"
        yield f"{subject} translated to {target}, {container or 'which no container has'}{until}"


def _describe_duration(translation: Translation) -> str:
    if not translation.project:
        return ", while a replica fails"
    return ", while an update hides a container" if translation.expires else ""


def describe_port_check(check: PortCheck) -> str:
    """Say whether the packet arrives, and whether a program listens."""
    if check.problem:
        outcome = f"not sent: {check.problem}"
    elif check.arrives is None and not check.answer:
        outcome = "no answer, and the target could not be watched"
    elif check.arrives is False:
        outcome = "the packet is refused before it arrives" if check.answer else "the packet does NOT arrive"
    elif check.port.protocol == TCP and not check.answer:
        outcome = "the packet arrives, and NO answer comes back"
    else:
        outcome = "the packet arrives"
    return f"{check.address}, {check.port}: {outcome}; {_describe_listener(check)}"


def format_port_verdict(check: PortCheck, *, pinged: bool = True) -> str:
    """Return the one-sentence conclusion of a packet trace whose --port test did not pass.

    ``pinged`` is true if pings arrived, and false if the access policy drops pings but allows the port.
    """
    firewall_hint = "look for a firewall rule in the containers or on their hosts"
    if not check.listens and (pinged or check.arrives or check.answer):
        return f"the network works, but at {check.port} {_describe_listener(check)}"
    if check.problem or (check.arrives is None and check.answer != CLOSED):
        return (
            f"{'pings pass' if pinged else 'the policy drops pings'}, and {check.port} could not be checked"
        )
    if not pinged:
        return (
            f"the policy allows {check.port}, but it does not pass: run `overweave doctor`, or "
            f"{firewall_hint}"
        )
    return f"pings pass and {check.port} does not: {firewall_hint}"


def _describe_listener(check: PortCheck) -> str:
    """Say whether a program in the target container listens at the traced port, or where it listens
    instead."""
    if check.listens:
        return "a program listens"
    if check.bound:
        return f"the program listens only on {format_sorted_names(check.bound)}: let it listen on 0.0.0.0"
    others = ", ".join(map(str, check.other_ports[:MAX_LISTED_NAMES])) + (
        ", ..." if len(check.other_ports) > MAX_LISTED_NAMES else ""
    )
    return "nothing listens" + (f" (the container listens at {others})" if others else "")
