"""Gives lab hosts the interface, entries, routes, rules and file that flanneld 0.20.2 was seen to make."""

from __future__ import annotations

from tests.lab.policies import make_python_command

WHOLE, FILE = "10.5.0.0/16", "/run/flannel/subnet.env"
MTUS = {"vxlan": 1450, "host-gw": 1500}
# Only its name is flanneld's.
DAEMON = 'import signal; open("/proc/self/comm", "w").write("flanneld"); signal.pause()'
START = f"""\
systemd-run --quiet --collect --unit flanneld {make_python_command(DAEMON)}
until grep -qsx flanneld /proc/[0-9]*/comm; do sleep 0.02; done
"""
STOP = f"""\
systemctl stop flanneld; ip link delete flannel.1; ip route flush root {WHOLE} proto boot; rm -f {FILE}
iptables -F FLANNEL-FWD; iptables -t nat -F FLANNEL-POSTRTG
"""
STATE = f"""\
cat {FILE}; ip route show root {WHOLE} proto boot; ip -o -4 address show label 'flannel*'
ip neigh show nud permanent; bridge fdb show | grep flannel
iptables -S FLANNEL-FWD; iptables -t nat -S FLANNEL-POSTRTG
"""


def _make_iptables_commands(subnet):
    """Yield the commands for the rules that flanneld creates with --ip-masq."""
    masquerade = "-j MASQUERADE --random-fully"
    chains = {
        ("filter", "FORWARD", "FLANNEL-FWD"): (f"-s {WHOLE} -j ACCEPT", f"-d {WHOLE} -j ACCEPT"),
        ("nat", "POSTROUTING", "FLANNEL-POSTRTG"): (
            "-m mark --mark 0x4000/0x4000 -j RETURN",
            f"-s {WHOLE} -d {WHOLE} -j RETURN",
            f"-s {WHOLE} ! -d 224.0.0.0/4 {masquerade}",
            f"! -s {WHOLE} -d {subnet} -j RETURN",
            f"! -s {WHOLE} -d {WHOLE} {masquerade}",
        ),
    }
    for (table, hook, chain), rules in chains.items():
        yield f"! iptables -t {table} -N {chain} || iptables -t {table} -A {hook} -j {chain}"
        yield from (f"iptables -t {table} -A {chain} {rule}" for rule in rules)


def _make_route_commands(bed, name, numbers, backend):
    peers = {number: bed.lab.host(peer).address for peer, number in numbers.items() if peer != name}
    if backend == "host-gw":
        yield from (f"ip route add 10.5.{n}.0/24 via {address} dev eth0" for n, address in peers.items())
        return
    vxlan = f"type vxlan id 1 local {bed.lab.host(name).address} dev eth0 dstport 8472 nolearning"
    yield f"ip link add flannel.1 address 02:00:00:00:00:{numbers[name]:02x} up {vxlan}"
    yield f"ip address add 10.5.{numbers[name]}.0/32 dev flannel.1"
    for n, address in peers.items():
        yield f"ip neigh add 10.5.{n}.0 lladdr 02:00:00:00:00:{n:02x} dev flannel.1 nud permanent"
        yield f"bridge fdb add 02:00:00:00:00:{n:02x} dev flannel.1 dst {address} self permanent"
        yield f"ip route add 10.5.{n}.0/24 via 10.5.{n}.0 dev flannel.1 onlink"


def simulate_flannel(bed, numbers, backend="vxlan"):
    """Give each host the lease 10.5.NUMBER.0/24."""
    for name, number in numbers.items():
        lease = {"NETWORK": WHOLE, "SUBNET": f"10.5.{number}.1/24", "MTU": MTUS[backend], "IPMASQ": "true"}
        lines = " ".join(f"FLANNEL_{key}={value}" for key, value in lease.items())
        commands = (
            *_make_route_commands(bed, name, numbers, backend),
            *_make_iptables_commands(f"10.5.{number}.0/24"),
        )
        file = f"mkdir -p /run/flannel; printf '%s\\n' {lines} > {FILE}"
        bed.do(name, "\n".join((f"(set +e; {STOP}) || :", *commands, file, START)))


def read_flannel_states(bed):
    return {host.name: bed.do(host.name, STATE) for host in bed.hosts}
