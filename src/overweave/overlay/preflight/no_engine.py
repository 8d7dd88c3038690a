"""Hosts whose docker.service runs no Docker: what they have instead, and whether they can get it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from overweave.core.findings import Finding, error, note, warning
from overweave.overlay.free_subnets import common, free_bridge_subnet
from overweave.overlay.gateway_bridge import first_bridge
from overweave.remote.facts import other_engine
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.other_engine import OtherEngine
from overweave.remote.firewall.remedy import KEEP_RUNNING_RULES
from overweave.remote.packages import MANAGERS, TRY_SECONDS, DockerOffer

WITH_OPTION = "run `fab deploy-overlay` with --install-docker"
YOURSELF = "install Docker yourself (https://docs.docker.com/engine/install/)"
NO_SECOND = "Overweave adds no second engine"
REFRESH = {
    "apt-get": "apt-get update",
    "zypper": "zypper refresh",
    "pacman": "pacman --sync --refresh --sysupgrade",
}


def missing(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    engine, name = host.engine, host.name
    if isinstance(engine, OtherEngine):
        yield error("engine.other", engine.why, fix=_instead_of(engine, host), host=name)
    elif name in facts.docker_offers:
        yield _of_offer(host, facts.docker_offers[name])
        yield from _default_bridge(facts, host)
        yield from _firewalld(facts, name)
    elif isinstance(engine, Absent):
        fix = "install it, or let `fab deploy-overlay` or `fab add-host` do that: add --install-docker"
        if not host.package_manager:
            fix = f"{YOURSELF}: --install-docker needs one of {', '.join(MANAGERS)}"
        yield error("engine.installed", engine.why, fix=fix, host=name)
    elif isinstance(host.unit, Absent):
        seen = f"docker.service does not run Docker: {host.unit.why}"
        fix = "install Docker from a package that has that unit, or `systemctl unmask docker`"
        yield error("engine.unit", seen, fix=fix, host=name)


def _instead_of(engine: OtherEngine, host: HostFacts) -> str:
    match engine.kind:
        case other_engine.SNAP:
            remove = "`snap remove docker`, which removes its containers, images and volumes"
            return f"{NO_SECOND}: {remove}; then {WITH_OPTION}"
        case other_engine.ROOTLESS:
            start = "install Docker's packages if they are missing, then `systemctl enable --now docker`"
            return f"{NO_SECOND}: for one that runs as root beside it, {start}"
        case other_engine.PODMAN | other_engine.PODMAN_DOCKER:
            packages = "podman podman-docker" if engine.kind == other_engine.PODMAN_DOCKER else "podman"
            manager = host.package_manager
            remove = (
                f"`{manager} {'--' * (manager == 'pacman')}remove {packages}`" if manager else "remove it"
            )
            return f"{NO_SECOND}: if nobody needs Podman, {remove}; then {WITH_OPTION}"
        case other_engine.OUTSIDE_PATH:
            links = (
                shlex.join(("ln", "-s", file, f"/usr/bin/{program}"))
                for file, program in zip(engine.evidence, ("dockerd", "docker"), strict=False)
            )
            return f"`{' && '.join(links)}`"
        case _:
            return f"{NO_SECOND}: `ss -xlp | grep docker.sock` shows the program; stop it, then {WITH_OPTION}"


def _of_offer(host: HostFacts, offer: DockerOffer) -> Finding:
    check, name, manager = "engine.install", host.name, host.package_manager
    if offer.problem:
        return error(
            check, f"Docker can't be installed: {offer.problem}", fix=_repair(manager, offer), host=name
        )
    if not offer.packages:
        seen = f"{manager} has not said within {TRY_SECONDS} s whether it can install Docker"
        return warning(check, seen, matters="the deployment tries it, and waits longer", host=name)
    seen = f"Docker is not installed: the deployment installs {', '.join(offer.packages)}"
    seen += f" ({offer.version})" if offer.version else ""
    return note(check, seen, matters="the engine can be checked only after that", host=name)


def _repair(manager: str, offer: DockerOffer) -> str:
    if {"rhel", "ol"} & {*offer.system} and "amzn" not in offer.system:
        # Whether a host trusts another vendor's packages is for its owner to decide.
        folder = "rhel" if offer.system[0] == "rhel" else "centos"
        url = f"https://download.docker.com/linux/{folder}/docker-ce.repo"
        return (
            f"add Docker's own repository: `curl -fsSL -o /etc/yum.repos.d/docker-ce.repo {url}` on the "
            "host; then run the same command again"
        )
    refresh = REFRESH.get(manager, f"{manager} makecache")
    return f"correct the host's repositories and packages, starting with `{refresh}`; or {YOURSELF}"


def _default_bridge(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    """A new engine avoids only the subnets on the host's own links, and its package starts it at once."""
    subnet = first_bridge(host)
    needed = (one for one in (*common(facts), *host.known) if not one.wide)
    if subnet and (covered := next((one for one in needed if one.subnet.overlaps(subnet)), None)):
        free = free_bridge_subnet(facts)
        address = f"{free[1]}/{free.prefixlen}" if free else "ADDRESS/24"
        yield error(
            "engine.bridge",
            f"a new engine may give docker0 {subnet}, and {covered.why}",
            matters="the host would be cut off from there",
            fix=f'first write `{{"bip": "{address}"}}` into /etc/docker/daemon.json on the host',
            host=host.name,
        )


def _firewalld(facts: FleetFacts, name: str) -> Iterator[Finding]:
    machine = facts.machines.get(name)
    if machine and any(table.name == "firewalld" for table in machine.firewall.tables):
        yield warning(
            "engine.firewalld",
            "a new engine reloads firewalld at its first start",
            matters="rules that are not permanent are lost",
            fix=f"if there are any, first `{KEEP_RUNNING_RULES}`",
            host=name,
        )
