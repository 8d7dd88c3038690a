"""Upgrade the store to another image, one server after the other: the checks and the plan. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.backends.cluster_store.agent_steps import unused_images
from overweave.backends.cluster_store.store_status import in_state
from overweave.core.findings import Finding, error, warning
from overweave.core.image_names import listed_name
from overweave.core.model import Fleet
from overweave.core.store_versions import of_tag
from overweave.remote.consul_version import forbidden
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

from .consul import DEPLOY_FIRST, FEWEST, FILES, gate, gated, led, marked, store_steps, topology
from .health import StoreCluster, counted

AS_SERVICE = error(
    "upgrade.service",
    "the store runs as a service, from the hosts' own `consul` program",
    matters="it uses no image",
    fix="run `fab store-backup FILE`, then `apt-get install --only-upgrade consul` on all hosts, then "
    "`fab deploy-overlay`, which restarts one server after the other",
)


def findings(facts: FleetFacts, cluster: StoreCluster, image: str) -> list[Finding]:
    """Errors prevent the upgrade."""
    if not facts.fleet.store.in_engine:
        return [AS_SERVICE]
    if blocked := [*topology(facts), *led(cluster)]:
        return blocked
    unwell = [*_unhealthy(cluster), *_stopped_engines(facts)]
    return unwell or [
        *_only_two(cluster),
        *_undeployed_changes(facts, cluster),
        *_check_tag(cluster, image),
    ]


def plan(facts: FleetFacts, cluster: StoreCluster, image: str) -> Plan:
    """Servers first, the leader last. Each server catches up with the leader before the next one stops. The
    agents on the other hosts follow together. No engine restarts."""
    old = facts.fleet.store
    servers = [server.host for server in cluster.servers]
    fleet = marked(replace(facts.fleet, store=replace(old, image=image)), servers)
    facts = facts.with_fleet(fleet)
    steps = store_steps(facts)
    todo = [name for name in fleet.names if any(not isinstance(s, ProvideImage) for s in steps[name])]
    cleanup = Stage("old image", tuple(_old_images(facts, old.image, image)))
    if not todo:
        return make_plan(cleanup)
    # A leader that stops costs an election. With the leader last, there is only one.
    turns = sorted((name for name in todo if name in servers), key=lambda name: name == cluster.leading)
    clients = [name for name in todo if name not in servers]
    stages = []
    for name in turns:
        others = tuple(n for n in servers if n != name)
        wait = AwaitAgent(name, "this server must catch up before the next one stops", others, votes=True)
        stages += gated(facts, name, *_without_images(steps[name]), wait)
    runs: list[Step] = []
    for name in clients:
        runs += [*_without_images(steps[name]), AwaitAgent(name, "its engine needs an agent", tuple(servers))]
    images = [s for host_steps in steps.values() for s in host_steps if isinstance(s, ProvideImage)]
    check = CheckVersion(todo[0], "Consul can't skip many versions", image, cluster.versions)
    return make_plan(
        Stage("images", tuple(images), guarded=True),
        Stage("version", (check,)),
        *stages,
        Stage("agents", tuple(runs), guarded=True),
        gate(facts, clients, "gate of agents"),
        cleanup,
    )


def _without_images(steps: Sequence[Step]) -> list[Step]:
    return [step for step in steps if not isinstance(step, ProvideImage)]


def _old_images(facts: FleetFacts, old: str, image: str) -> Iterator[Step]:
    """Removes the images that a deployment brought: `fab destroy-overlay` knows only the last one."""
    for name, host in facts.hosts.items():
        for old_image in unused_images(host, old):
            if old_image != listed_name(image):
                yield RemoveImage(name, "no container uses it any more", old_image)


def _unhealthy(cluster: StoreCluster) -> Iterator[Finding]:
    for server in cluster.servers:
        if not server.alive:
            yield error(
                "upgrade.dead",
                f"server {server.label} is not alive: {counted(cluster.voters)}",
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
    for member in cluster.members:
        if not member.server and member.state not in ("alive", "left"):
            yield error(
                "upgrade.agent",
                f"the agent on {member.name} {in_state(member.state)}",
                matters="the engine there has no store",
                fix="see `fab store-status`, and `docker logs consul` on the host",
            )


def _only_two(cluster: StoreCluster) -> Iterator[Finding]:
    if len(cluster.voters) == FEWEST:
        yield warning(
            "upgrade.few",
            f"the store has {FEWEST} servers",
            matters="when one of them stops, the store has no leader for some seconds, and no container can "
            "join",
            fix="run `fab store-add-server HOST` first",
        )


def _stopped_engines(facts: FleetFacts) -> Iterator[Finding]:
    for name, host in facts.hosts.items():
        if not host.running:
            matters, fix = "the agent there would keep the old image", "start it: `systemctl start docker`"
            yield error("upgrade.engine", "the engine is not running", matters=matters, fix=fix, host=name)


def _undeployed_changes(facts: FleetFacts, cluster: StoreCluster) -> Iterator[Finding]:
    fleet = marked(facts.fleet, [server.host for server in cluster.servers])
    for name, steps in store_steps(facts.with_fleet(fleet)).items():
        if any(isinstance(step, FILES) for step in steps):
            yield error(
                "upgrade.differs",
                "the store's settings on this host differ from the inventory",
                host=name,
                matters="if two things change at once, nobody can tell which one broke the store",
                fix=DEPLOY_FIRST,
            )


def _check_tag(cluster: StoreCluster, image: str) -> Iterator[Finding]:
    """Judges the version by the image's tag before anything is uploaded; the image itself is asked later."""
    if (version := of_tag(image)) and (why := forbidden(cluster.versions, version)):
        yield error("upgrade.version", why.message, fix=why.hint)


def inventory_needs(fleet: Fleet, image: str) -> str:
    """What to write into the inventory so that the next deployment keeps the image; "" for nothing."""
    if listed_name(fleet.store.image) == listed_name(image):
        return ""
    return (
        f"change the inventory, or the next deployment goes back to {fleet.store.image}: "
        f"set `image: {image}` under `store:`"
    )
