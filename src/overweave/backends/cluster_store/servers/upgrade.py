"""Upgrade the store to another image, one server after the other: the checks and the plan. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.backends.cluster_store.store_status import in_state
from overweave.core.findings import Finding, error, warning
from overweave.core.image_names import listed_name
from overweave.core.model import Fleet
from overweave.core.store_versions import of_tag
from overweave.overlay.addresses import addresses
from overweave.remote.consul_version import forbidden
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitAgent,
    CheckVersion,
    Plan,
    ProvideImage,
    RemoveImage,
    Stage,
    Step,
    make_plan,
)
from overweave.remote.stores import consul

from .consul import FEWEST, FILES, gate, led, marked, store_steps, topology
from .health import Standing, counted


def findings(facts: FleetFacts, standing: Standing, image: str) -> list[Finding]:
    """Errors prevent the upgrade."""
    if not facts.fleet.store.in_engine:
        return [_runs_as_service()]
    if blocked := [*topology(facts), *led(standing)]:
        return blocked
    unwell = [*_unhealthy(standing), *_stopped_engines(facts)]
    return unwell or [
        *_only_two(standing),
        *_undeployed_changes(facts, standing),
        *_check_tag(standing, image),
    ]


def _runs_as_service() -> Finding:
    return error(
        "upgrade.service",
        "the store runs as a service, from the hosts' own `consul` program",
        matters="it uses no image",
        fix="run `fab store-backup FILE`, then `apt-get install --only-upgrade consul` on all hosts, then "
        "`fab deploy-overlay`, which restarts one server after the other",
    )


def plan(facts: FleetFacts, standing: Standing, image: str) -> Plan:
    """Servers first, the leader last. Each server catches up with the leader before the next one stops. The
    agents on the other hosts follow together. No engine restarts."""
    old = facts.fleet.store
    servers = [server.host for server in standing.servers]
    fleet = marked(replace(facts.fleet, store=replace(old, image=image)), servers)
    facts = facts.with_fleet(fleet)
    advertise, _ = addresses(facts)
    steps = store_steps(facts)
    todo = [name for name in fleet.names if any(not isinstance(s, ProvideImage) for s in steps[name])]
    cleanup = Stage("old image", tuple(_old_images(facts, old.image, image)))
    if not todo:
        return make_plan(cleanup)
    # A leader that stops costs an election. With the leader last, there is only one.
    turns = sorted((name for name in todo if name in servers), key=lambda name: name == standing.leading)
    clients = [name for name in todo if name not in servers]
    stages = []
    for name in turns:
        others = tuple(n for n in servers if n != name)
        wait = AwaitAgent(name, "this server must catch up before the next one stops", others, votes=True)
        stages += [
            Stage(f"server {name}", (*_without_images(steps[name]), wait), guarded=True),
            gate((name,), advertise, f"gate of {name}"),
        ]
    runs: list[Step] = []
    for name in clients:
        runs += [*_without_images(steps[name]), AwaitAgent(name, "its engine needs an agent", tuple(servers))]
    after = (gate(clients, advertise, "gate of agents"),) if clients else ()
    images = [s for host_steps in steps.values() for s in host_steps if isinstance(s, ProvideImage)]
    check = CheckVersion(todo[0], "Consul can't skip many versions", image, standing.versions)
    return make_plan(
        Stage("images", tuple(images), guarded=True),
        Stage("version", (check,)),
        *stages,
        Stage("agents", tuple(runs), guarded=True),
        *after,
        cleanup,
    )


def _without_images(steps: Sequence[Step]) -> list[Step]:
    return [step for step in steps if not isinstance(step, ProvideImage)]


def _old_images(facts: FleetFacts, old: str, image: str) -> Iterator[Step]:
    """Removes the images that a deployment brought: `fab destroy-overlay` knows only the last one."""
    for name, host in facts.hosts.items():
        if not isinstance(host.engine, Engine) or host.before is None:
            continue
        container = host.engine.container(consul.CONTAINER)
        ours = dict.fromkeys(listed_name(i) for i in (old, container.image if container else old))
        used = {listed_name(c.image) for c in host.engine.containers if c.name != consul.CONTAINER}
        for old_image in ours:
            if old_image in host.engine.images and old_image not in host.before.images | used | {
                listed_name(image)
            }:
                yield RemoveImage(name, "no container uses it any more", old_image)


def _unhealthy(standing: Standing) -> Iterator[Finding]:
    for server in standing.servers:
        if not server.alive:
            yield error(
                "upgrade.dead",
                f"server {server.label} is not alive: {counted(standing.voters)}",
                matters="each server stops once, and the others must have a quorum meanwhile",
                fix="bring it back, or `fab store-replace-server`",
            )
        elif not server.voter:
            yield error(
                "upgrade.votes",
                f"server {server.label} does not vote yet",
                fix="a new server votes after 10 s: see `fab store-status`",
            )
        elif not server.host:
            yield error(
                "upgrade.elsewhere",
                f"server {server.label} is not on one of the hosts given",
                matters="it would keep the old image",
                fix="name its host, too",
            )
    for member in standing.members:
        if not member.server and member.state not in ("alive", "left"):
            yield error(
                "upgrade.agent",
                f"the agent on {member.name} {in_state(member.state)}",
                matters="the engine there has no store",
                fix="see `fab store-status`, and `docker logs consul` on the host",
            )


def _only_two(standing: Standing) -> Iterator[Finding]:
    if len(standing.voters) == FEWEST:
        yield warning(
            "upgrade.few",
            f"the store has {FEWEST} servers",
            matters="when one of them stops, the store has no leader for some seconds, and no container can "
            "join",
            fix="run `fab store-add-server HOST` first",
        )


def _stopped_engines(facts: FleetFacts) -> Iterator[Finding]:
    for name, host in facts.hosts.items():
        if not isinstance(host.engine, Engine) or not host.engine.running:
            yield error(
                "upgrade.engine",
                "the engine is not running",
                host=name,
                matters="the agent there would keep the old image",
                fix="start it: `systemctl start docker`",
            )


def _undeployed_changes(facts: FleetFacts, standing: Standing) -> Iterator[Finding]:
    fleet = marked(facts.fleet, [server.host for server in standing.servers])
    for name, steps in store_steps(facts.with_fleet(fleet)).items():
        if any(isinstance(step, FILES) for step in steps):
            yield error(
                "upgrade.differs",
                "the store's settings on this host differ from the inventory",
                host=name,
                matters="if two things change at once, nobody can tell which one broke the store",
                fix="run `fab deploy-overlay` first",
            )


def _check_tag(standing: Standing, image: str) -> Iterator[Finding]:
    """Judges the version by the image's tag before anything is uploaded; the image itself is asked later."""
    if (version := of_tag(image)) and (why := forbidden(standing.versions, version)):
        yield error("upgrade.version", why.message, fix=why.hint)


def inventory_needs(fleet: Fleet, image: str) -> str:
    """What to write into the inventory so that the next deployment keeps the image; "" for nothing."""
    if listed_name(fleet.store.image) == listed_name(image):
        return ""
    return (
        f"change the inventory, or the next deployment goes back to {fleet.store.image}: "
        f"set `image: {image}` under `store:`"
    )
