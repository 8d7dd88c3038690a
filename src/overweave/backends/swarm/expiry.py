"""Nodes whose certificate has expired, and the way back for them and for their swarm. Pure."""

from __future__ import annotations

from dataclasses import replace
from shlex import quote

from overweave.agent.model.docker_insides import SWARM_STATE_FILE
from overweave.core.findings import Finding, Outage, error
from overweave.core.ip import join_address_port
from overweave.core.model import MANAGER_PORT
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.steps import abbreviate_names

from .endpoints import find_manager_ports

CHECK = "swarm.certificate"
RENEWAL_SECONDS = 90.0
"""How long a working node may take for a new certificate. Its pauses between tries begin at 5 s, and grow."""


def _get_certificates(facts: FleetFacts) -> dict[str, NodeCertificate]:
    return {name: host.node_certificate for name, host in facts.hosts.items() if host.node_certificate}


def find_expired_nodes(facts: FleetFacts) -> dict[str, NodeCertificate]:
    """Return the certificates that have expired by the clocks of all hosts. One wrong clock is no reason for
    a node to leave its swarm."""
    certificates = _get_certificates(facts)
    now = min((certificate.now for certificate in certificates.values()), default=None)
    return {name: c for name, c in certificates.items() if now and c.ends <= now}


def is_renewing(facts: FleetFacts, name: str) -> bool:
    """Return whether a host's node still works, and so renews an expired certificate by itself. A manager
    that has just gone on alone is such a one."""
    node = facts.node(name)
    return bool(facts.led_swarm and node and (node.ready or node.leader) and facts.hosts[name].member.active)


def find_nodes_to_rejoin(facts: FleetFacts) -> dict[str, NodeCertificate]:
    """Return the expired certificates of the nodes that must join again. None can while that of a working
    manager has expired, too."""
    expired = find_expired_nodes(facts)
    if any(certificate.manager and is_renewing(facts, name) for name, certificate in expired.items()):
        return {}
    return {name: c for name, c in expired.items() if facts.node(name) and not is_renewing(facts, name)}


def describe_expiry(certificate: NodeCertificate) -> str:
    return f"its certificate as a node of the swarm expired on {certificate.ends:%Y-%m-%d}"


def check_expired_nodes(facts: FleetFacts) -> list[Finding]:
    """Return an error for each host whose certificate has expired by its own clock. If that has cost the
    swarm its leader, the manager with which to begin comes first."""
    certificates, expired = _get_certificates(facts), find_expired_nodes(facts)
    managers = [name for name, certificate in certificates.items() if certificate.manager]
    lost = [name for name in managers if name in expired]
    is_swarm_lost = not facts.led_swarm and bool(lost) and 2 * len(lost) >= len(managers)
    # The last to renew its certificate was the last to hear of a change.
    able = (name for name in managers if is_swarm_lost and facts.hosts[name].running)
    first = max(able, key=lambda name: certificates[name].ends, default="")

    def choose_fix(name: str) -> str:
        if name not in expired:
            return "by the other hosts' clocks it has not: `timedatectl set-ntp true` there"
        if not facts.hosts[name].running:
            return "`systemctl start docker` there, then `overweave repair`"
        if is_renewing(facts, name):
            return (
                "wait until its engine has renewed it; `journalctl -u docker` there says why if it does not"
            )
        if facts.led_swarm and not (facts.node(name) and facts.hosts[name].before):
            return "`docker swarm leave --force` there, then `overweave deploy-overlay` lets it join"
        if facts.led_swarm:
            return "`overweave repair` lets it join again, with its containers"
        if first and certificates[first].has_locked_key:
            return _advise_on_new_swarm(lost)
        if first == name or (first and first not in expired):
            return _advise_on_takeover(facts, first, lost)
        step = f"begin with {first}" if first else "name or start the swarm's managers"
        return f"{step}; `overweave repair` then lets it join again"

    matters = "its engine can't be in the swarm any more (moby#42660)"
    ended = sorted((name for name, c in certificates.items() if c.ended), key=lambda name: name != first)
    return [
        replace(
            error(
                CHECK, describe_expiry(certificates[name]), matters=matters, fix=choose_fix(name), host=name
            ),
            breaks=Outage.CONTROL | Outage.MEMBER,
        )
        for name in ended
    ]


def _advise_on_new_swarm(lost: list[str]) -> str:
    """Return the way on with autolock. `--force-new-cluster` takes no unlock key."""
    return (
        f"without {abbreviate_names(lost)} the swarm has no leader, and with autolock no manager can go on "
        "alone. Unless you have left out a manager that works, run `docker swarm leave --force` on all "
        "hosts, then `overweave deploy-overlay`, and `overweave up` for each project. That keeps their data, "
        "and loses the swarm's own services, secrets and configs"
    )


def _advise_on_takeover(facts: FleetFacts, name: str, lost: list[str]) -> str:
    """Return the steps by which a manager goes on alone, with all that the swarm has stored.

    `--force-new-cluster` accepts an expired certificate, and renews it. But an engine that has failed to
    start its node refuses that option, so it must first start without knowing of its swarm.
    """
    host, state = facts.hosts[name], quote(f"{facts.engines[name].root}/{SWARM_STATE_FILE}")
    port = find_manager_ports(facts)[name]
    options = f"--advertise-addr {quote(join_address_port(host.member.address, port))}"
    options += f" --listen-addr 0.0.0.0:{port}" if port != MANAGER_PORT else ""
    if host.node_certificate and host.node_certificate.data_path:
        options += f" --data-path-addr {host.node_certificate.data_path}"
    commands = (
        "systemctl stop docker.socket docker",
        f"mv {state} {state}.expired",
        "systemctl start docker",
        f"docker swarm init --force-new-cluster {options}",
    )
    return (
        f"without {abbreviate_names(lost)} the swarm has no leader. Unless you have left out a manager that "
        f"works, run on {name}: `{' && '.join(commands)}`; then `overweave repair`. That keeps the networks, "
        "the containers and their data"
    )
