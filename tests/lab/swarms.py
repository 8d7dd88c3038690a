"""Helpers that build a swarm by hand, as users do, and snapshot the state that must be preserved."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from tests.lab.bed import Bed, open_bed
from tests.lab.outcome import CommandOutcome
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.world import summarize_container

from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

LAN = f"10.94.{20 + SLOT}"


@contextmanager
def create_swarm_bed(
    engine: str, folder: Path, hosts: int = 3, subnet: str = f"{LAN}.0/24", like: Sequence[str] = ()
) -> Iterator[Bed]:
    """Yield new hosts that have the probe image, with an inventory that asks for a swarm."""
    lab = create_fresh_lab(f"s{SLOT}", hosts=hosts, subnet=subnet, engines=[engine], like=like)
    with open_bed(lab, folder) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "swarm", "store": {}})
        archive = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        for host in bed.hosts:
            assert host.run(("docker", "load"), stdin=archive).ok
        try:
            yield bed
        finally:
            bed.mend()


def init_swarm(bed: Bed, options: str = "", at: str = f"{LAN}.11") -> None:
    bed.do("host1", f"docker swarm init --advertise-addr {at} {options}")


def join_swarm(bed: Bed, name: str, options: str = "", role: str = "worker") -> None:
    """Join a host to the swarm, with the command that the first manager prints."""
    (command,) = re.findall("docker swarm join .*", bed.do("host1", f"docker swarm join-token {role}"))
    bed.do(name, f"{command} {options}")
    wait_for(lambda: "docker_gwbridge" in bed.do(name, "docker network ls"), 30, "the node's networks")


def remove_ingress(bed: Bed) -> None:
    """Remove the ingress network, and wait until it is gone."""
    wait_for(lambda: "docker_gwbridge" in bed.do("host1", "docker network ls"), 30, "the node's networks")
    bed.do("host1", "yes | docker network rm ingress")
    await_network_removal(bed, "ingress")


def await_network_removal(bed: Bed, network: str) -> None:
    """Wait until no host lists a network that the swarm has removed.

    Each engine, even a manager, lists its own copy about 0.2 s longer. The preloaded `fab` of the tests
    starts sooner than that, and would see a network that users still have.
    """

    def is_listed_on(host: LabHost) -> bool:
        return network in bed.do(host.name, "docker network ls --format '{{.Name}}'").split()

    wait_for(lambda: not any(map(is_listed_on, bed.hosts)), 30, f"the end of {network}")


def await_node(bed: Bed, name: str, state: str) -> None:
    listed = "docker node ls --format '{{.Hostname}} {{.Status}}' || :"
    wait_for(lambda: f"{name} {state}" in bed.do("host1", listed), 90, f"{name} to be {state}")


def run_idle_container(bed: Bed, host: str, name: str, options: str = "--network overweave") -> None:
    bed.do(host, f"docker run -d --stop-signal KILL --name {name} {options} {bed.image} sleep 99999")


def extract_suggested_commands(ran: CommandOutcome) -> list[str]:
    """Return the commands that a run's output tells the user to type."""
    return re.findall("`([^`]+)`", " ".join(f"{ran.out} {ran.said}".split()))


def snapshot_swarm(bed: Bed) -> dict[str, Any]:
    """Return the swarm's state as host1 sees it, and the local state of each running host."""
    with closing(bed.at("host1")) as engine:
        swarm = engine.inspect_swarm()
        kinds = {"services": engine.services, "secrets": engine.secrets, "configs": engine.configs}
        found = {kind: {one["ID"]: one["Spec"] for one in ask()} for kind, ask in kinds.items()}
        found["swarm"] = {key: swarm[key] for key in swarm.keys() - {"Version", "UpdatedAt"}}
        found["unlock key"] = engine.get_unlock_key()
        found["nodes"] = {
            node["ID"]: (node["Spec"], node["Status"]["State"], node.get("ManagerStatus", {}).get("Addr"))
            for node in engine.nodes()
        }
    for host in (host for host in bed.hosts if host.running):
        with closing(bed.at(host.name)) as engine:
            member = engine.info()["Swarm"]
            found[host.name] = {
                "node": [member[key] for key in ("LocalNodeState", "NodeID", "NodeAddr", "ControlAvailable")],
                "networks": {
                    network["Name"]: [network[key] for key in ("Id", "Labels", "Options", "IPAM")]
                    for network in engine.networks()
                },
                "containers": {
                    one["Name"]: (summarize_container(one), one["State"]["StartedAt"])
                    for one in map(engine.inspect_container, engine.containers(all=True))
                },
                "files": bed.do(host.name, "find /etc /var/lib -maxdepth 4 -name '*overweave*'"),
            }
    return found
