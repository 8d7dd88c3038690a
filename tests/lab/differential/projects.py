"""Unchanged Compose projects with their own networks. Across hosts, `--compose` has created these."""

from __future__ import annotations

from tests.lab.differential.clients import IMAGE
from tests.lab.differential.stage import ELSEWHERE, HERE, NOT_FOUND, THERE, Stage

KEEPALIVED = """
printf '%s\\n' 'vrrp_instance one {' 'interface eth0' 'virtual_router_id 7' 'advert_int 2' \
    'virtual_ipaddress {' 172.29.7.9/24 '}' '}' > /tmp/conf
httpd -h /www
exec keepalived --dont-fork --vrrp --log-console -f /tmp/conf -p /tmp/main -r /tmp/vrrp
"""
TIERS = {
    "services": {
        "front": {},
        "app": {"networks": ["default", "back"]},
        "db": {"networks": {"back": {"aliases": ["db.internal"]}}},
    },
    "networks": {"back": {"internal": True}},
}
CLUSTER = {
    "services": {
        "caller": {},
        "fixed": {
            "networks": {"default": {"ipv4_address": "172.29.7.2"}},
            "command": ["sh", "-c", "httpd -h /www; exec socat UDP4-RECVFROM:7,fork PIPE"],
        },
        **{name: {"cap_add": ["NET_ADMIN"], "command": ["sh", "-ec", KEEPALIVED]} for name in ("one", "two")},
    },
    "networks": {"default": {"ipam": {"config": [{"subnet": "172.29.7.0/24"}]}}},
}
FILES = {"tiers-live": TIERS, "tiers-test": TIERS, "cluster": CLUSTER}


def write_files(bed) -> list[str]:
    """Write the projects' files, and return the options that deploy them."""
    options = []
    for name, file in FILES.items():
        services = {key: service | {"image": IMAGE} for key, service in file["services"].items()}
        options += ["--compose", str(bed.write(f"{name}.yaml", file | {"name": name, "services": services}))]
    return options


def isolated_projects(stage: Stage) -> None:
    stage.compose_up("tiers-live", TIERS, {"front": [HERE], "app": [THERE], "db": [ELSEWHERE]})
    stage.compose_up("tiers-test", TIERS, {"app": [ELSEWHERE], "db": [THERE]})
    front, app, db = (f"tiers-live-{service}-1" for service in ("front", "app", "db"))
    stage.fetch("a request within a project", front, "app")
    stage.fetch("a request on an internal network", app, "db")
    stage.resolve("a service that another project has, too", app, "db")
    stage.resolve("that service in the other project", "tiers-test-app-1", "db")
    stage.resolve("an alias on an internal network", app, "db.internal")
    stage.resolve("a service with two networks, from the internal one", db, "app")
    stage.resolve("a service with its network", app, "db.tiers-live_back")
    stage.resolve("a service on a network that the asker lacks", front, "db", works=False)
    stage.resolve("another project's container", app, "tiers-test-db-1", works=False)
    stage.resolve("a container of the main network, from a project", app, "server", works=False)
    stage.resolve("an outside name, from a project", app, "www.outside.test")
    address = stage.inspect(db, '(index .NetworkSettings.Networks "tiers-live_back").IPAddress')
    for what, client in {"another network": front, "another project": "tiers-test-app-1"}.items():
        stage.see(f"a ping to an address of {what}", client, f"ping -c 1 -w 1 {address}", works=False)
    outside = f"ping -c 1 -w 2 {stage.bed.lab.host('host2').address} > /dev/null; echo answered"
    stage.see("the outside, from a project", front, outside)
    stage.see("the outside, from an internal network", db, outside, works=False)


def shared_subnet(stage: Stage) -> None:
    stage.compose_up("cluster", CLUSTER, {"fixed": [THERE]})
    stage.compose_up("cluster", CLUSTER, {"caller": [HERE], "one": [THERE], "two": [ELSEWHERE]})
    caller = "cluster-caller-1"
    stage.fetch("a request to a static address of a project", caller, "172.29.7.2")
    broadcast = "echo arrives | socat -t 1 - UDP4-DATAGRAM:172.29.7.255:7,broadcast | grep ."
    stage.see("broadcast on a project's network", caller, broadcast, "lost")

    def count_masters() -> str:
        has_address = "ip address | grep -c 172.29.7.9/"
        answers = [stage.try_inside(f"cluster-{name}-1", has_address, NOT_FOUND) for name in ("one", "two")]
        return f"{answers.count('1')} of 2"

    stage.observe("keepalived's masters on a project's network", count_masters, "1 of 2".__eq__)
    request = "timeout 2 wget -qO /dev/null http://172.29.7.9/cgi-bin/who; echo answered"
    stage.see("a request to keepalived's address", caller, request)
    stage.do(THERE, "docker rm -f cluster-fixed-1")
    stage.compose_up("cluster", CLUSTER, {"fixed": [ELSEWHERE]})
    stage.fetch("a request to a static address that has moved to another host", caller, "172.29.7.2")
    # By now, a second master would have appeared.
    stage.observe("keepalived's masters a while later", count_masters, "1 of 2".__eq__)


SCENARIOS = (shared_subnet, isolated_projects)
