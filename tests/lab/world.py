"""Creates typical user workloads on lab hosts, and detects any change to them."""

from __future__ import annotations

from contextlib import closing
from typing import Any

from tests.lab.bed import Bed

from overweave.lab.waiting import wait_for

STACK = """\
version: "3.8"
services:
  web:
    image: {image}
    command: httpd -f -p 80
    deploy: {{mode: global}}
    ports: [{{published: 8081, target: 80, mode: host}}]
    networks: {{front: {{aliases: [shop]}}}}
    configs: [page]
    secrets: [password]
  jobs: {{image: {image}, command: sleep 99999, deploy: {{replicas: 0}}}}
networks: {{front: {{labels: {{of: shop}}}}}}
configs: {{page: {{file: page}}}}
secrets: {{password: {{file: password}}}}
"""

CREATE_CONTAINERS_SCRIPT = """\
project="--label com.docker.compose.project=blog"
docker network create $project --label com.docker.compose.network=default blog_default
docker network create --subnet 172.29.7.0/24 own
run="docker run -d --stop-signal KILL"
$run --name blog-db-1 $project --network blog_default --network-alias db --restart unless-stopped \
    -v posts:/data {image} sleep 99999
$run --name blog-web-1 $project --network blog_default --network-alias web -p 8082:80 --restart always \
    {image} httpd -f -p 80
$run --name by-hand -e WHO=me -v /srv/files:/files {image} sleep 99999
docker network connect --alias hand own by-hand
$run --name stopped --network own --ip 172.29.7.77 --restart unless-stopped {image} sleep 99999
docker stop stopped
docker create --name never-started --network blog_default {image} true
docker exec blog-db-1 sh -c 'echo "first post" > /data/post'
docker exec by-hand sh -c 'echo kept > /files/file; echo in-its-layer > /note'
"""

READ_DATA_SCRIPT = """\
docker exec blog-db-1 cat /data/post
docker exec by-hand cat /files/file /note
docker exec blog-web-1 ping -c 1 -w 5 db > /dev/null
docker exec by-hand ping -c 1 -w 5 hand > /dev/null
"""

READ_SHOP_FILES = 'docker exec "$(docker ps -qf name=shop_web)" cat /page /run/secrets/password'


def create_workloads(bed: Bed, *, swarm: bool) -> None:
    """Give every host plain containers, and with ``swarm`` all together a swarm with a stack of services."""
    image = bed.wanted()["images"]["probe"]
    archive = bed.wanted()["images"]["archives"][image]
    for host in bed.hosts:
        with open(archive, "rb") as file:
            assert host.run(("docker", "load"), stdin=file.read()).ok
        bed.do(host.name, CREATE_CONTAINERS_SCRIPT.format(image=image))
    if not swarm:
        # An engine shows networks in another way once it has restarted, and this one will.
        for host in bed.hosts:
            # Under load, an engine may leave a container with a restart policy stopped.
            bed.do(host.name, "systemctl restart docker; docker start by-hand blog-db-1 blog-web-1")
        return
    first, *others = bed.hosts
    bed.do(first.name, f"docker swarm init --advertise-addr {first.address}")
    token = bed.do(first.name, "docker swarm join-token -q worker").strip()
    for host in others:
        bed.do(host.name, f"docker swarm join --token {token} {first.address}:2377")
    bed.do(
        first.name,
        "mkdir /srv/shop; cd /srv/shop; echo welcome > page; echo 4711 > password; cat > stack.yml <<'END'\n"
        f"{STACK.format(image=image)}END\ndocker stack deploy --resolve-image never -c stack.yml shop",
    )
    for host in bed.hosts:
        wait_for(lambda name=host.name: bed.do(name, "docker ps -qf name=shop_web"), 60, "the user's service")


def snapshot_workloads(bed: Bed) -> dict[str, Any]:
    """Return the settings, state and data of all workloads, by host."""
    snapshot: dict[str, Any] = {}
    for host in bed.hosts:
        with closing(bed.at(host.name)) as engine:
            info = engine.info()["Swarm"]
            snapshot[host.name] = {
                "containers": {
                    item["Name"]: summarize_container(item)
                    for item in map(engine.inspect_container, engine.containers(all=True))
                },
                "networks": {
                    item["Name"]: {key: item[key] for key in ("Driver", "Labels", "Options", "IPAM")}
                    for item in engine.networks()
                },
                "volumes": {item["Name"]: item for item in engine.volumes()["Volumes"]},
                "data": bed.do(host.name, READ_DATA_SCRIPT),
                "swarm": (info["LocalNodeState"], info["NodeID"], info["ControlAvailable"]),
            }
            if info["LocalNodeState"] == "active":
                snapshot[host.name]["shop"] = bed.do(host.name, READ_SHOP_FILES)
            if info["ControlAvailable"]:
                snapshot["swarm"] = {
                    kind: {item["ID"]: item["Spec"] for item in list_items()}
                    for kind, list_items in (
                        ("services", engine.services),
                        ("secrets", engine.secrets),
                        ("configs", engine.configs),
                        ("nodes", engine.nodes),
                    )
                }
    return snapshot


def summarize_container(inspected: dict[str, Any]) -> dict[str, Any]:
    """Return a container's stable settings. Dynamic addresses are left out, since an engine restart changes
    them."""
    networks = inspected["NetworkSettings"]["Networks"]
    return {
        **{key: inspected[key] for key in ("Id", "Config", "HostConfig")},
        "status": inspected["State"]["Status"],
        "networks": {
            name: {key: endpoint[key] for key in ("Aliases", "IPAMConfig")}
            for name, endpoint in networks.items()
        },
    }


def list_changes(before: Any, after: Any, prefix: str = "") -> list[str]:
    """Describe each value of ``before`` that is missing or different in ``after``."""
    if isinstance(before, dict) and isinstance(after, dict):
        return [
            change
            for key in before
            for change in list_changes(before[key], after.get(key), f"{prefix}{key}: ")
        ]
    return [] if before == after else [f"{prefix}{before} became {after}"]
