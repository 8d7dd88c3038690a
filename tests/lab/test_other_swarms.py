"""Swarms that somebody else made: each is joined, proven, watched, and left as it was.

Each form makes a swarm of host1 and host2, and returns the checks by which `doctor` has to speak of it.
"""

from __future__ import annotations

import json
import shutil

import pytest
from tests.lab import swarms
from tests.lab.bed import NOTHING_TO_DO, load
from tests.lab.marks import long
from tests.lab.swarms import LAN, begin, join, remove_ingress
from tests.lab.world import missed

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
SECOND = "10.97.77"
PUBLIC = "192.88.99"
"""Public by its number, and nobody's (RFC 7526)."""
FORMS = {}


def form(make):
    FORMS[make.__name__] = make
    return make


def second_addresses(bed, net=SECOND):
    for host in bed.hosts:
        bed.do(host.name, f"ip address add {net}.1{host.number}/24 dev eth0")


def plain(bed, options=""):
    begin(bed, options)
    join(bed, "host2")


@form
def other_listen_ports(bed):
    """The usual one is closed, and another program has it."""
    bed.do("host1", "systemd-run busybox httpd -f -p 2377")
    for host in bed.hosts:
        faults.drop(host, "tcp", 2377)
    begin(bed, "--listen-addr 0.0.0.0:4000", f"{LAN}.11:4000")
    join(bed, "host2", f"--listen-addr 0.0.0.0:4001 --advertise-addr {LAN}.12:4001", "manager")
    return {"swarm.managers"}


@form
def listens_at_one_interface(bed):
    begin(bed, "--listen-addr eth0", "eth0")
    join(bed, "host2", "--listen-addr eth0 --advertise-addr eth0")


@form
def other_data_path_port(bed):
    for host in bed.hosts:
        faults.drop(host, "udp", 4789)
    plain(bed, "--data-path-port 7789")


@form
def data_path_on_a_network_of_its_own(bed):
    """Each network carries only what it is for."""
    second_addresses(bed)
    for host in bed.hosts:
        bed.do(host.name, f"iptables -A INPUT -d {LAN}.0/24 -p udp --dport 4789 -j DROP")
        for protocol, port in (("tcp", 2377), ("tcp", 7946), ("udp", 7946)):
            bed.do(host.name, f"iptables -A INPUT -d {SECOND}.0/24 -p {protocol} --dport {port} -j DROP")
    begin(bed, f"--listen-addr {LAN}.11 --data-path-addr {SECOND}.11")
    join(bed, "host2", f"--advertise-addr {LAN}.12 --data-path-addr {SECOND}.12")


@form
def on_another_network_than_ssh(bed):
    second_addresses(bed)
    begin(bed, at=f"{SECOND}.11")
    join(bed, "host2")


@form
def public_and_private_addresses(bed):
    second_addresses(bed, PUBLIC)
    begin(bed, at=f"{PUBLIC}.11")
    join(bed, "host2", f"--advertise-addr {LAN}.12")
    # Each sends from the address beside its peer's, which is not the one that the peer knows.
    findings = json.loads(bed.fab("preflight", "--json", "-").out)["findings"]
    for finding in (finding for finding in findings if finding["check"] == "addresses.source"):
        bed.do(finding["host"], finding["fix"].split("`")[1])
    return {"firewall.exposed"}


@form
def address_of_a_router(bed):
    """As in clouds: the manager is known by an address that none of its interfaces has."""
    bed.do("host1", f"iptables -t nat -A PREROUTING -d {PUBLIC}.11 -j DNAT --to {LAN}.11")
    bed.do("host1", f"iptables -t nat -A OUTPUT -d {PUBLIC}.11 -j DNAT --to {LAN}.11")
    bed.do("host1", f"iptables -t nat -A POSTROUTING -o eth0 -j SNAT --to {PUBLIC}.11")
    bed.do("host1", f"ip route add {PUBLIC}.11 dev eth0")
    for name in ("host2", "host3"):
        bed.do(name, f"ip route add {PUBLIC}.11 via {LAN}.11")
    begin(bed, at=f"{PUBLIC}.11")
    join(bed, "host2")


@form
def drained_manager(bed):
    plain(bed, "--availability drain")
    return {"swarm.availability"}


@form
def paused_worker(bed):
    begin(bed)
    join(bed, "host2", "--availability pause")
    return {"swarm.availability"}


@form
def ingress_of_another_name(bed):
    begin(bed)
    remove_ingress(bed)
    bed.do("host1", "docker network create -d overlay --ingress --subnet 10.77.0.0/24 front")
    join(bed, "host2")


@form
def no_ingress(bed):
    plain(bed)
    remove_ingress(bed)
    return {"swarm.ingress"}


@form
def config_only_networks(bed):
    plain(bed)
    for number in (1, 2):
        ranges = f"--subnet 10.78.0.0/16 --ip-range 10.78.{number}.0/24"
        bed.do(f"host{number}", f"docker network create --config-only {ranges} -o parent=eth0 site")
    bed.do("host1", "docker network create -d macvlan --scope swarm --attachable --config-from site lan")
    swarms.run(bed, "host2", "printer", "--network lan")


@form
def services_without_tasks(bed):
    plain(bed)
    create = f"docker service create -d --no-resolve-image --network back {{}} {bed.image} sleep 9999"
    bed.do("host1", "docker network create -d overlay back")
    bed.do("host1", create.format("--name none --replicas 0 -p 8080:80"))
    bed.do("host1", create.format("--name nowhere --constraint node.labels.gpu==yes"))


@form
def a_node_that_is_down(bed):
    plain(bed)
    join(bed, "host4")
    faults.power_off(bed.lab.host("host4"))
    swarms.await_node(bed, "host4", "Down")
    return {"swarm.others"}


@form
def a_node_that_is_not_named(bed):
    plain(bed)
    join(bed, "host4")
    bed.do("host1", "docker network create -d overlay --attachable side")
    for name in ("host2", "host4"):
        swarms.run(bed, name, f"app-{name}", "--network side")
    return {"nodes.strangers"}


@form
def external_authority(bed):
    """CFSSL signs the nodes' certificates; the swarm does not have the key."""
    shutil.copy(shutil.which("cfssl"), f"/proc/{bed.lab.host('host1').pid}/root/usr/local/bin")
    uses = ["signing", "key encipherment", "server auth", "client auth"]
    policy = {"signing": {"default": {"usages": uses, "expiry": "2160h"}}}
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 900"
    bed.do(
        "host1",
        f"""cd /srv; echo '{json.dumps(policy)}' > policy
        {new} -subj /CN=company -keyout ca.key -out ca.crt -addext subjectAltName=IP:{LAN}.11
        systemd-run -d cfssl serve -address {LAN}.11 -ca ca.crt -ca-key ca.key -config policy \
            -tls-cert ca.crt -tls-key ca.key""",
    )
    begin(bed)
    external = f"protocol=cfssl,url=https://{LAN}.11:8888/api/v1/cfssl/sign,cacert=/srv/ca.crt"
    bed.do("host1", f"docker swarm ca --rotate -q --ca-cert /srv/ca.crt --external-ca {external}")
    join(bed, "host2")


@form
def autolock(bed):
    plain(bed, "--autolock")


@form
def own_pool_and_gateway_bridge(bed):
    for name in ("host1", "host2"):
        named = "-o com.docker.network.bridge.name=docker_gwbridge"
        bed.do(name, f"docker network create --subnet 172.27.9.0/24 {named} docker_gwbridge")
    plain(bed, "--default-addr-pool 10.208.0.0/12 --default-addr-pool-mask-length 26")


@form
def equal_host_names_and_own_settings(bed):
    for host in bed.hosts:
        bed.do(host.name, "hostname ubuntu")
    plain(bed, "--cert-expiry 24h --dispatcher-heartbeat 20s --task-history-limit 1")
    bed.do("host1", "docker node ls -q | xargs -n 1 docker node update --label-add rack=7")


SHOP = """
printf x | docker secret create password -
echo a | docker config create page -
docker service create -d --name shop --no-resolve-image --secret password --config page {} sleep 99999
"""
IN_CI = "services_without_tasks"
CLOSED = {"drained_manager": "host1", "paused_worker": "host2"}
NAMED = ("-H", "host1,host2,host3")


@pytest.mark.parametrize("name", [IN_CI, *long(*(name for name in FORMS if name != IN_CI))])
def test_it_is_joined_proven_watched_and_left_as_it_was(name, tmp_path):
    with swarms.hosts_with("28", tmp_path, hosts=4 if name.startswith("a_node") else 3) as bed:
        expected = FORMS[name](bed) or set()
        bed.do("host1", SHOP.format(bed.image))
        wait_for(lambda: "1/1" in bed.do("host1", "docker service ls -f name=shop"), 60, "the service")
        before, report = swarms.seen(bed), tmp_path / "report.json"

        bed.deploy(*NAMED).ok()
        assert bed.deploy(*NAMED).ok().out.startswith(NOTHING_TO_DO)
        bed.fab("validate-overlay", *NAMED, "--json", str(report)).ok()
        assert set(load(report)["hosts"]) == {"host1", "host2", "host3"} - {CLOSED.get(name)}
        assert load(report)["green"]
        bed.fab("status", *NAMED).ok()
        doctor = bed.fab("doctor", *NAMED, "--json", str(report))
        assert {finding["check"] for finding in load(report)["findings"]} == expected, doctor.out

        bed.fab("destroy-overlay", *NAMED, "--yes").ok()
        after = swarms.seen(bed)
        assert (missed(before, after), missed(after, before)) == ([], [])


@pytest.mark.long
def test_a_red_service_is_not_blamed_on_rules_that_keep_the_gossip_off_the_data_path(tmp_path):
    rule, report = "INPUT -p udp -m udp --dport 4789 -j DROP", tmp_path / "report.json"
    with swarms.hosts_with("28", tmp_path, hosts=3) as bed:
        data_path_on_a_network_of_its_own(bed)
        bed.deploy().ok()
        bed.do("host2", f"iptables -I {rule}")
        assert bed.fab("prove-services", "--json", str(report)).status == 1
        (blamed,) = (cause for cause in load(report)["causes"] if " drops " in cause)
        assert blamed.startswith(f"on host2, `-A {rule}`")


@pytest.mark.long
def test_ports_of_a_node_behind_a_router_are_called_at_the_router(tmp_path):
    report = tmp_path / "report.json"
    with swarms.hosts_with("28", tmp_path, hosts=3) as bed:
        address_of_a_router(bed)
        # A kernel translates a packet only once, and here it is the router, too.
        bed.do("host1", f"iptables -t nat -I PREROUTING -d {PUBLIC}.11 -j DOCKER")
        bed.do("host1", f"iptables -t nat -I POSTROUTING -o eth0 -j SNAT --to {PUBLIC}.11")
        for name in ("host2", "host3"):
            bed.do(name, f"ip route add unreachable {LAN}.11")
        bed.deploy().ok()
        ports = "--endpoint-mode dnsrr --publish mode=host,published=8080,target=80"
        create = f"docker service create -q --name web --no-resolve-image --mode global {ports}"
        bed.do("host1", f"{create} {bed.image} httpd -f")

        bed.fab("prove-services", "--json", str(report))
        assert [its["host port"]["detail"] for its in load(report)["checks"].values()] == [
            "3 hosts answer"
        ] * 3
        bed.fab("prove-services", "--service", "web").ok()

        bed.do("host2", f"iptables -I OUTPUT -d {PUBLIC}.11 -p tcp --dport 8080 -j DROP")
        assert bed.fab("prove-services", "--service", "web", "--json", str(report)).status == 1
        (cause,) = load(report)["causes"]
        assert cause.startswith(f"on host2, `-A OUTPUT -d {PUBLIC}.11/32")
        bed.do("host2", cause.split("`")[-2])
        bed.fab("prove-services", "--service", "web").ok()
