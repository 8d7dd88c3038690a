"""The list of all that Overweave assumes of Docker's insides. test_docker_insides.py checks it on real hosts.

A key is a constant of agent/model/docker_insides.py, or else the file below src/overweave that has the
assumption. What only engines with a cluster store do, such as their gossip in agent/gossip/, no longer
changes.
"""

from __future__ import annotations

from ipaddress import IPv4Network

from overweave.agent.model import docker_insides as insides
from overweave.core.model import MANAGER_PORT, VNIS_OPTION, VXLAN_OVERHEAD, VXLAN_PORT
from overweave.network.planning.gateway_bridge import DEFAULT_POOLS
from overweave.network.underlay.free_subnets import ENGINES_POOL
from overweave.remote.facts.net.overlay_namespaces import FIND_OVERLAYS_SCRIPT
from overweave.remote.steps.election import ELECTION_ERRORS

PRELUDE = f"""\
{FIND_OVERLAYS_SCRIPT}
cd "$(docker info -f '{{{{.DockerRootDir}}}}')"
container=$(docker inspect -f '{{{{.Id}}}}' server)
sandbox=$(docker inspect -f '{{{{.NetworkSettings.SandboxID}}}}' server)
overlay=$(docker network inspect -f '{{{{.Id}}}}' back) apart=$(docker network inspect -f '{{{{.Id}}}}' apart)
saved={insides.CONTAINER_FILE.format("$container")}
engine=$(systemctl show -p MainPID --value docker)
expect() {{ [ "$1" = "$2" ] || {{ echo "'$1' is not '$2'"; return 1; }}; }}
holds() {{
  text=$(cat); printf '%s\\n' "$text" | grep -Eq -- "$1" || {{ echo "no '$1' in: $text"; return 1; }}
}}
"""
"""Runs before each script, on a manager with the containers `server` and `crashed`, the overlay `back`, and
the bridge `apart` with enable_icc=false."""

FIRST_SUBNET = next(DEFAULT_POOLS[0][0].subnets(new_prefix=DEFAULT_POOLS[0][1]))
SECOND_SUBNET = next(DEFAULT_POOLS[1][0].subnets(new_prefix=DEFAULT_POOLS[1][1]))


def _print_name(template: str, variable: str) -> str:
    """Return shell that fills a variable into a template of Python, such as ``br-{:.12}``."""
    return f"$(python3 -c 'import sys; print(sys.argv[1].format(sys.argv[2]))' '{template}' ${variable})"


def _inspect_network(name: str, template: str) -> str:
    return f"docker network inspect -f '{{{{{template}}}}}' {name}"


def _expect_subnet(name: str, subnet: IPv4Network) -> str:
    return f"expect $({_inspect_network(name, '(index .IPAM.Config 0).Subnet')}) {subnet}"


BALANCER = _print_name(insides.BALANCER_NAMESPACE, "overlay")
APART_BRIDGE = _print_name(insides.NETWORK_BRIDGE, "apart")
IN_OVERLAY = "nsenter --net=$(find_overlay_namespace $overlay)"
GATEWAY_ENDPOINTS = _inspect_network(insides.GATEWAY_BRIDGE, "json .Containers")

ON_EVERY_ENGINE = {
    "ENGINE_PID_FILE": f"expect $(cat {insides.ENGINE_PID_FILE}) $engine",
    "DATA_ROOT": f"expect $PWD {insides.DATA_ROOT}",
    "ENGINE_ID_FILE": f"expect $(cat {insides.ENGINE_ID_FILE}) $(docker info -f '{{{{.ID}}}}')",
    # Only engines before 23 have it, and later ones must not come back to it.
    "KEY_FILE": f"test ! -e {insides.KEY_FILE}",
    "CONTAINER_FILE": """holds '"Name":"/server"' < $saved""",
    "NETWORK_DATABASE": f"grep -aq $apart {insides.NETWORK_DATABASE}",
    "VOLUME_DATABASE": f"ls -l /proc/$engine/fd | holds $PWD/{insides.VOLUME_DATABASE}",
    "SWARM_FOLDER": f"test -d {insides.SWARM_FOLDER}/raft",
    "SWARM_STATE_FILE": f"""holds '"DataPathAddr":"' < {insides.SWARM_STATE_FILE}""",
    "NODE_CERTIFICATE": f"holds 'BEGIN CERTIFICATE' < {insides.NODE_CERTIFICATE}",
    "NODE_KEY": f"""
        docker swarm update --autolock=true > /dev/null; trap 'docker swarm update --autolock=false' EXIT
        for _ in $(seq 100); do ! grep -q ENCRYPTED {insides.NODE_KEY} || exit 0; sleep 0.1; done; false""",
    "DEFAULT_BRIDGE": f"ip -d link show {insides.DEFAULT_BRIDGE} | holds bridge",
    "GATEWAY_BRIDGE": f"ip -d link show {insides.GATEWAY_BRIDGE} | holds bridge",
    "NETWORK_BRIDGE": f"ip link show {APART_BRIDGE}",
    "HOST_DEVICE_PATTERN": f"""expect "$(ip -br link | sed 's/[@ ].*//' |
        grep -Evx 'lo|eth[0-9]|[a-z0-9_]*(tunl|tnl|sit|gre|gretap|vti|erspan)0' |
        grep -Evx '{insides.HOST_DEVICE_PATTERN}')" ''""",
    "OVERLAY_BRIDGE": f"{IN_OVERLAY} ip -o link show type vxlan | holds ' master {insides.OVERLAY_BRIDGE} '",
    "VXLAN_DEVICE_PATTERN": f"holds ' {insides.VXLAN_DEVICE_PATTERN}' < /root/link-events",
    "INGRESS_NAMESPACE": f"nsenter --net={insides.INGRESS_NAMESPACE} true",
    "BALANCER_NAMESPACE": f"nsenter --net={BALANCER} true",
    "SANDBOX_SUFFIX": f"""{GATEWAY_ENDPOINTS} | holds '{insides.SANDBOX_SUFFIX}":'""",
    "INGRESS_SANDBOX": f"""
        {_inspect_network("ingress", "json .Containers")} | holds '"{insides.INGRESS_SANDBOX}":'""",
    "BALANCER_PREFIX": f"""
        {_inspect_network("back", "json .Containers")} | holds '"{insides.BALANCER_PREFIX}back":'""",
    "GATEWAY_ENDPOINT_PREFIX": f"""
        {GATEWAY_ENDPOINTS} | holds "{insides.GATEWAY_ENDPOINT_PREFIX}$(printf %.12s $sandbox)"
        {GATEWAY_ENDPOINTS} | holds {insides.GATEWAY_ENDPOINT_PREFIX}{insides.INGRESS_SANDBOX}""",
    "GOSSIP_PORT": f"for kind in t u; do ss -Hlnp$kind sport = :{insides.GOSSIP_PORT} | holds dockerd; done",
    "RESOLVER_ADDRESS": f"""
        docker exec server cat /etc/resolv.conf | holds '^nameserver {insides.RESOLVER_ADDRESS}$'""",
    "FIRST_VNI": f"""
        {_inspect_network("ingress", "json .Options")} | holds '"{VNIS_OPTION}":"{insides.FIRST_VNI}"'""",
    "core/model.py: VXLAN_PORT": f"{IN_OVERLAY} ip -d link show type vxlan | holds ' dstport {VXLAN_PORT} '",
    "core/model.py: MANAGER_PORT": f"ss -Hlntp sport = :{MANAGER_PORT} | holds dockerd",
    "core/model.py: VXLAN_OVERHEAD": f"""
        expect $(docker exec server cat /sys/class/net/eth0/mtu) {1500 - VXLAN_OVERHEAD}""",
    "network/planning/gateway_bridge.py: DEFAULT_POOLS": (
        f"{_expect_subnet('bridge', FIRST_SUBNET)}; {_expect_subnet(insides.GATEWAY_BRIDGE, SECOND_SUBNET)}"
    ),
    "network/underlay/free_subnets.py: ENGINES_POOL": _expect_subnet(
        "ingress", next(ENGINES_POOL.subnets(new_prefix=24))
    ),
    "remote/overlay-namespaces.sh: an overlay's mount is named for its network": """
        list_overlay_namespaces | holds "^[0-9]+ /run/docker/netns/[^ ]+ $(printf %.9s $overlay)[^ ]* -$" """,
    "remote/overlay-namespaces.sh: an overlay's device tells its network": """
        expect $(ask_network_of_vni $(read_overlay_vni $(find_overlay_namespace $overlay))) $overlay""",
    "remote/overlay-namespaces.sh: no other namespace counts as an overlay's": """
        expect $(list_overlay_namespaces | wc -l) $(docker network ls -qf driver=overlay | wc -l)""",
    "network/units/finish-boot.sh: a container's saved state": """
        for pattern in '"State":[{][^{}]*"Running":true[^{}]*"Error":""' '"HasBeenStartedBefore":true' \\
          '"HasBeenManuallyStopped":false' '"RestartCount":0' '"StartedAt":"2' '"FinishedAt":"'; do
          holds "$pattern" < $saved
        done""",
    "network/units/finish-boot.sh: a container's saved restart policy": """
        holds '"RestartPolicy":[{]"Name":"on-failure","MaximumRetryCount":3' < ${saved%/*}/hostconfig.json""",
    "network/units/finish-boot.sh: the swarm's file of tasks": "test -s swarm/worker/tasks.db",
    "agent/gossip/pinned_addresses.py: a container's saved endpoints": """
        holds '"Networks":[{]"back":[{].*"NetworkID":"'$overlay < $saved; expect ${#overlay} 25""",
    "remote/facts/docker/hidden_anchors.py: a container's saved driver": """
        grep -o '"Driver":"[^"]*"' $saved | head -n 1 | holds ":.$(docker info -f '{{.Driver}}').$" """,
    "agent/project/base/state.py: a container's folder": """
        expect $(dirname $(docker inspect -f '{{.HostnamePath}}' server)) $PWD/${saved%/*}""",
    "agent/project/images/store.py: the configuration of an image": """
        image=$(docker inspect -f '{{.Image}}' server) driver=$(docker info -f '{{.Driver}}')
        if [ $driver = overlayfs ]; then
          docker info -f '{{.DriverStatus}}' | holds 'driver-type io.containerd.snapshotter.v1'
          ctr -a $(docker info -f '{{.Containerd.Address}}') -n moby content ls -q | holds $image
        else test -s image/$driver/imagedb/content/sha256/${image#*:}; fi""",
    "DOCKER_NETNS_FOLDER": f"""
        key=$(docker inspect -f '{{{{.NetworkSettings.SandboxKey}}}}' server)
        expect $key {insides.DOCKER_NETNS_FOLDER}/$(printf %.12s $sandbox)""",
    "agent/check/proxies.py: the arguments of docker-proxy": """
        ps -o args= -C docker-proxy |
          holds ' -proto tcp -host-ip 0.0.0.0 -host-port 8080 -container-ip [0-9.]+ -container-port 80'""",
    "agent/project/health/containers.py: a container's status": """
        docker ps -a --format '{{.Status}}' -f name=crashed | holds '^Exited [(]1[)] '
        docker ps --format '{{.Status}}' -f name=server | holds '^Up .*(second|minute)'""",
    "remote/journal.py: the lines of a start": """
        journalctl -o cat _SYSTEMD_UNIT=docker.service _TRANSPORT=stdout > /root/journal
        holds '^time="[^"]*" level=info msg="Starting up"' < /root/journal
        holds 'Daemon has completed initialization' < /root/journal""",
}
"""Scripts that succeed while an assumption holds."""

WITH_DEFAULT_SETTINGS = {
    "CONTAINERD_SOCKET": f"""
        expect $(docker info -f '{{{{.Containerd.Address}}}}') {insides.CONTAINERD_SOCKET}""",
    "CONTAINERD_ROOT": f"containerd config dump | holds '^root = .{insides.CONTAINERD_ROOT}.$'",
    "CHAIN_PREFIX": f"""expect "$(iptables -S | grep -e -N | grep -v ' {insides.CHAIN_PREFIX}')" ''""",
    "NAT_CHAIN": f"iptables -t nat -S PREROUTING | holds '-j {insides.NAT_CHAIN}$'",
    "USER_CHAIN": f"iptables -S FORWARD 1 | holds '^-A FORWARD -j {insides.USER_CHAIN}$'",
    # Docker 29 has dropped it, and then needs no exception from it.
    "ISOLATION_CHAIN": f"""
        ! iptables -S | grep -q ISOLATION || iptables -S {insides.ISOLATION_CHAIN}""",
    "traffic/trace/on_host.py: the rule for enable_icc=false": f"""
        iptables -S | holds "[^!] -i {APART_BRIDGE} -o {APART_BRIDGE} -j DROP$" """,
    "agent/project/health/crashes.py: containerd's line at an exit": """
        journalctl -u containerd -o cat | grep '"shim disconnected"' |
          holds $(docker inspect -f '{{.Id}}' crashed)""",
}

WITH_NFTABLES_AND_CONTAINERD_INSIDE = {
    "OWN_CONTAINERD_FOLDER": f"""
        ss -Hlxp | grep {insides.OWN_CONTAINERD_FOLDER}/containerd.sock | holds dockerd
        test ! -e {insides.OWN_CONTAINERD_FOLDER}/containerd.pid""",
    "OWN_CONTAINERD_ROOT": f"ls {insides.OWN_CONTAINERD_ROOT} | holds io.containerd.content",
    "remote/journal.py: the error without IP forwarding": """
        grep -aq 'IPv4 forwarding is disabled: check' /proc/$engine/exe""",
    "BRIDGES_TABLE": f"nft list table ip {insides.BRIDGES_TABLE}",
    "ENCRYPTION_TABLE": f"nft list table ip {insides.ENCRYPTION_TABLE}",
    "BRIDGE_CHAIN, ISOLATION_COMMENT": f"""
        nft list chain ip {insides.BRIDGES_TABLE} {insides.BRIDGE_CHAIN.format(APART_BRIDGE)} |
          holds 'drop comment "{insides.ISOLATION_COMMENT}"'""",
    "BALANCER_TABLE, BALANCER_MAP": f"""
        nsenter --net={BALANCER} nft list map ip {insides.BALANCER_TABLE} {insides.BALANCER_MAP} |
          holds '[0-9.]+ [.] [0-9-]+ [a-z0-9 ]*: [0-9.]+'""",
}
"""Docker 29.10 is the first that has both in a swarm."""

TEXTS = {
    "remote/journal.py": (
        "directives are specified both as a flag and in the configuration file: ",
        "unknown flag: ",
        "unable to configure the Docker daemon with file ",
        "error creating vxlan interface: ",
        "incompatible with swarm mode",
        "failed to set IP forwarding",
        "failed to find iptables",
        "ailed to create NAT chain",
        "ailed to Setup IP tables",
        "x509: certificate has expired or is not yet valid",
        "error initializing graphdriver: ",
        "Was the raft log corrupted",
        "irreparable WAL error",
        ": crc mismatch",
    ),
    "remote/steps/election.py": tuple(text for text in ELECTION_ERRORS if not text.startswith("code = ")),
    "remote/steps/containers.py": ("endpoint with name", "executable file not found"),
    "remote/steps/swarm.py": ("background", "deadline exceeded"),
    "remote/apply/containers.py": ("failed get network namespace",),
    "remote/undo-made.sh": ("not part of a swarm",),
    "remote/clients/engine.py": ("nvalid filter",),
    "network/units/finish-boot.sh": (" already exists in network ", "could not find a network matching"),
    "backends/swarm/steps/nodes.py": ("out of sequence",),
    "checks/proof/probes.py": ("attaching to network failed", "No such image"),
    "agent/check/host_survey.py": ("Publish: ",),
    "agent/gossip/pinned_addresses.py": ("Could not attach to network", "context deadline exceeded"),
    "agent/project/addresses/pins.py": ("invalid address", "no configured subnet"),
    "agent/project/images/copies.py": ("Error unpacking", "Loaded image"),
}
"""Parts of log lines and errors that are hard to provoke. The program dockerd must have them."""
