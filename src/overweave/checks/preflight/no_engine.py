"""Hosts whose docker.service runs no Docker: what they have instead, and whether they can get it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from overweave.core.findings import Finding, error, note, warning
from overweave.network.planning.gateway_bridge import predict_docker0_subnet
from overweave.network.underlay.free_subnets import find_free_bridge_subnet, list_common_subnets
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker import other_engine
from overweave.remote.facts.docker.other_engine import OtherEngine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.firewall.remedy import KEEP_RUNNING_RULES
from overweave.remote.packages import PACKAGE_MANAGERS, TRIAL_TIMEOUT_SECONDS, DockerOffer

INSTALL_OPTION_HINT = "run `overweave deploy-overlay` with --install-docker"
MANUAL_INSTALL_HINT = "install Docker yourself (https://docs.docker.com/engine/install/)"
NO_SECOND_ENGINE_TEXT = "Overweave adds no second engine"
REFRESH_COMMANDS = {
    "apt-get": "apt-get update",
    "zypper": "zypper refresh",
    "pacman": "pacman --sync --refresh --sysupgrade",
}


def check_missing_engine(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    """Report why a host has no usable Docker engine, and what installing one would involve."""
    engine, name = host.engine, host.name
    if isinstance(engine, OtherEngine):
        yield error("engine.other", engine.why, fix=_format_other_engine_fix(engine, host), host=name)
    elif name in facts.docker_offers:
        yield _make_install_finding(host, facts.docker_offers[name])
        yield from _check_new_docker0_subnet(facts, host)
        yield from _check_firewalld_reload(facts, name)
    elif isinstance(engine, Absent):
        fix = (
            "install it, or let `overweave deploy-overlay` or `overweave add-host` do that: add "
            "--install-docker"
        )
        if not host.package_manager:
            fix = f"{MANUAL_INSTALL_HINT}: --install-docker needs one of {', '.join(PACKAGE_MANAGERS)}"
        yield error("engine.installed", engine.why, fix=fix, host=name)
    elif isinstance(host.unit, Absent):
        seen = f"docker.service does not run Docker: {host.unit.why}"
        fix = "install Docker from a package that has that unit, or `systemctl unmask docker`"
        yield error("engine.unit", seen, fix=fix, host=name)


def _format_other_engine_fix(engine: OtherEngine, host: HostFacts) -> str:
    """Return instructions for a host with an unsupported engine, such as the snap, rootless Docker or
    Podman."""
    match engine.kind:
        case other_engine.SNAP:
            remove = "`snap remove docker`, which removes its containers, images and volumes"
            return f"{NO_SECOND_ENGINE_TEXT}: {remove}; then {INSTALL_OPTION_HINT}"
        case other_engine.ROOTLESS:
            start = "install Docker's packages if they are missing, then `systemctl enable --now docker`"
            return f"{NO_SECOND_ENGINE_TEXT}: for one that runs as root beside it, {start}"
        case other_engine.PODMAN | other_engine.PODMAN_DOCKER:
            packages = "podman podman-docker" if engine.kind == other_engine.PODMAN_DOCKER else "podman"
            manager = host.package_manager
            remove = (
                f"`{manager} {'--' if manager == 'pacman' else ''}remove {packages}`"
                if manager
                else "remove it"
            )
            return f"{NO_SECOND_ENGINE_TEXT}: if nobody needs Podman, {remove}; then {INSTALL_OPTION_HINT}"
        case other_engine.OUTSIDE_PATH:
            links = (
                shlex.join(("ln", "-s", file, f"/usr/bin/{program}"))
                for file, program in zip(engine.evidence, ("dockerd", "docker"), strict=False)
            )
            return f"`{' && '.join(links)}`"
        case _:
            return (
                f"{NO_SECOND_ENGINE_TEXT}: `ss -xlp | grep docker.sock` shows the program; stop it, "
                f"then {INSTALL_OPTION_HINT}"
            )


def _make_install_finding(host: HostFacts, offer: DockerOffer) -> Finding:
    """Return a finding that says whether the host's package manager can install Docker."""
    check, name, manager = "engine.install", host.name, host.package_manager
    if offer.problem:
        return error(
            check,
            f"Docker can't be installed: {offer.problem}",
            fix=_format_repository_fix(manager, offer),
            host=name,
        )
    if not offer.packages:
        seen = f"{manager} has not said within {TRIAL_TIMEOUT_SECONDS} s whether it can install Docker"
        return warning(check, seen, matters="the deployment tries it, and waits longer", host=name)
    seen = f"Docker is not installed: the deployment installs {', '.join(offer.packages)}"
    seen += f" ({offer.version})" if offer.version else ""
    return note(check, seen, matters="the engine can be checked only after that", host=name)


def _format_repository_fix(manager: str, offer: DockerOffer) -> str:
    """Return advice for a host whose package repositories can't supply Docker. ``manager`` is its package
    manager."""
    if {"rhel", "ol"} & {*offer.system} and "amzn" not in offer.system:
        # Whether a host trusts another vendor's packages is for its owner to decide.
        folder = "rhel" if offer.system[0] == "rhel" else "centos"
        url = f"https://download.docker.com/linux/{folder}/docker-ce.repo"
        return (
            f"add Docker's own repository: `curl -fsSL -o /etc/yum.repos.d/docker-ce.repo {url}` on the "
            "host; then run the same command again"
        )
    refresh = REFRESH_COMMANDS.get(manager, f"{manager} makecache")
    return (
        f"correct the host's repositories and packages, starting with `{refresh}`; or {MANUAL_INSTALL_HINT}"
    )


def _check_new_docker0_subnet(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    """Report if a new engine's docker0 may overlap a subnet that the host needs.

    A new engine avoids only the subnets on the host's own links, and its package starts it at once.
    """
    subnet = predict_docker0_subnet(host)
    needed = (candidate for candidate in (*list_common_subnets(facts), *host.known) if not candidate.wide)
    if subnet and (
        covered := next((candidate for candidate in needed if candidate.subnet.overlaps(subnet)), None)
    ):
        free = find_free_bridge_subnet(facts)
        address = f"{free[1]}/{free.prefixlen}" if free else "ADDRESS/24"
        yield error(
            "engine.bridge",
            f"a new engine may give docker0 {subnet}, and {covered.why}",
            matters="the host would be cut off from there",
            fix=f'first write `{{"bip": "{address}"}}` into /etc/docker/daemon.json on the host',
            host=host.name,
        )


def _check_firewalld_reload(facts: FleetFacts, name: str) -> Iterator[Finding]:
    """Warn that a new engine reloads firewalld, which loses the rules that are not permanent."""
    machine = facts.machines.get(name)
    if machine and any(table.name == "firewalld" for table in machine.firewall.tables):
        yield warning(
            "engine.firewalld",
            "a new engine reloads firewalld at its first start",
            matters="rules that are not permanent are lost",
            fix=f"if there are any, first `{KEEP_RUNNING_RULES}`",
            host=name,
        )
