"""Swarms as people make them by hand, and all that they would miss of one."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from tests.lab.bed import SLOT, Bed, Ran, bed_of, fresh
from tests.lab.world import container

from overweave.lab.waiting import wait_for

LAN = f"10.94.{20 + SLOT}"


@contextmanager
def hosts_with(engine: str, folder: Path, hosts: int = 3, subnet: str = f"{LAN}.0/24") -> Iterator[Bed]:
    """New hosts that have the image of the probes, and an inventory that wants a swarm."""
    with bed_of(fresh(f"s{SLOT}", hosts=hosts, subnet=subnet, engines=[engine]), folder) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "swarm", "store": {}})
        archive = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        for host in bed.hosts:
            assert host.run(("docker", "load"), stdin=archive).ok
        try:
            yield bed
        finally:
            bed.mend()


def begin(bed: Bed, options: str = "", at: str = f"{LAN}.11") -> None:
    bed.do("host1", f"docker swarm init --advertise-addr {at} {options}")


def join(bed: Bed, name: str, options: str = "", role: str = "worker") -> None:
    """With the command that the first manager prints."""
    (command,) = re.findall("docker swarm join .*", bed.do("host1", f"docker swarm join-token {role}"))
    bed.do(name, f"{command} {options}")
    wait_for(lambda: "docker_gwbridge" in bed.do(name, "docker network ls"), 30, "the node's networks")


def remove_ingress(bed: Bed) -> None:
    """Each engine lists its own copy for a moment longer, managers too."""

    def listed(name: str) -> str:
        return bed.do(name, "docker network ls")

    wait_for(lambda: "docker_gwbridge" in listed("host1"), 30, "the node's networks")
    bed.do("host1", "yes | docker network rm ingress")
    wait_for(lambda: not any("ingress" in listed(host.name) for host in bed.hosts), 30, "the end of ingress")


def await_node(bed: Bed, name: str, state: str) -> None:
    listed = "docker node ls --format '{{.Hostname}} {{.Status}}' || :"
    wait_for(lambda: f"{name} {state}" in bed.do("host1", listed), 90, f"{name} to be {state}")


def run(bed: Bed, host: str, name: str, options: str = "--network overweave") -> None:
    bed.do(host, f"docker run -d --stop-signal KILL --name {name} {options} {bed.image} sleep 99999")


def commands(ran: Ran) -> list[str]:
    """What a run tells its user to type."""
    return re.findall("`([^`]+)`", " ".join(f"{ran.out} {ran.said}".split()))


def seen(bed: Bed) -> dict[str, Any]:
    """The swarm as host1 knows it, and what each host that runs has of it."""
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
                    one["Name"]: (container(one), one["State"]["StartedAt"])
                    for one in map(engine.inspect_container, engine.containers(all=True))
                },
                "files": bed.do(host.name, "find /etc /var/lib -maxdepth 4 -name '*overweave*'"),
            }
    return found
