"""The real monitor leads clients away from a replica that fails, and back."""

import json
import select
import socket
import subprocess

import pytest
from tests.kernel.engine import NETWORK
from tests.kernel.namespaces import assert_arrives, watch_port
from tests.kernel.routed_fleet import MEMBERS
from tests.oldest_python import PYTHON
from tests.unit.projects.address_surveys import make_lease

from overweave.agent.linux.translations import (
    read_detours,
    read_translations,
    read_used_detours,
    write_detours,
    write_translations,
)
from overweave.agent.model.addresses import locate_book
from overweave.agent.model.compose_insides import COMPOSE_PREFIX
from overweave.agent.model.monitor_config import MonitorConfig
from overweave.agent.model.placement import STATE_FOLDER
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.record_format import locate_record, make_empty_record
from overweave.agent.model.record_json import encode_json_word
from overweave.agent.model.records import Host
from overweave.agent.probe.sender import Probe, send_probes
from overweave.lab.waiting import wait_for
from overweave.remote.agent import bundle_program

pytestmark = pytest.mark.kernel
HOSTS = tuple(Host(member.name, member.address, 22, member.address) for member in MEMBERS)
WEB = {
    f"{COMPOSE_PREFIX}project": "shop",
    f"{COMPOSE_PREFIX}service": "web",
    f"{COMPOSE_PREFIX}oneoff": "False",
}
PEER_PORT = 9790
CLIENT_TO_WEB = [
    {"to": {"name": f"web-{n}"}, "allow": [{"from": {"name": "client"}, "ports": ["tcp/80"]}]} for n in (1, 2)
]


class Shop:
    """A proxy on host1, and a replica of web on each host. The proxy's ``idle`` address leads to the far
    one."""

    def __init__(self, fleet):
        self.fleet, self.client = fleet, fleet.host1.run("client", program="nginx")
        self.near, self.far = (host.run(f"web-{host.config.number}", WEB) for host in fleet.hosts)
        self.servers = {replica.listen(80): replica for replica in (self.near, self.far)}
        self.idle = str(fleet.host2.slices[0][99])
        self.table = {self.idle: {"address": self.far.address, "expires": False}}
        with self.client.entered():
            write_translations("shop", self.table, 0)
        self.monitors, self.accepted = {}, {}

    def start_monitors(self, **placement):
        record = make_empty_record()
        record["placement"] |= {"services": {"web": ["host1", "host2"]}, **placement}
        leases = {
            replica.address: make_lease(host=host.name, address6=replica.address6, is_idle=False)
            for host, replica in zip(HOSTS, (self.near, self.far), strict=True)
        }
        for host, (name, *_) in zip(self.fleet.hosts, HOSTS, strict=True):
            host.sh(f"mount -t tmpfs none /srv; mkdir -p {STATE_FOLDER}")
            config = MonitorConfig(ProbeSettings(name, HOSTS), "127.0.0.1", 9789, "", PEER_PORT)
            for path, text in {
                locate_record("shop"): json.dumps(record | {"host": name}),
                locate_book("shop"): json.dumps({NETWORK: leases}),
                "/run/monitor.py": bundle_program("monitor"),
                "/run/config": encode_json_word(config),
                "/run/key": "m" * 64,
            }.items():
                host.find_file(path).write_text(text)
            program = (PYTHON, "-I", "-S", "/run/monitor.py", "/run/config", "/run/key", "/run")
            with host.find_file("/run/log").open("w") as log:
                command = (*host.enter, "setpriv", "--pdeathsig", "KILL", *program)
                self.monitors[host] = host.stack.enter_context(subprocess.Popen(command, stdout=log))
            host.stack.callback(self.monitors[host].kill)
        return self

    def read_log(self):
        lines = self.fleet.host1.find_file("/run/log").read_text().splitlines()
        return [line[3:] for line in lines if line[3:].startswith("detour")]

    def connect(self, address):
        """Return the client's connection to an address, and the replica that has got it; None for none."""
        sock = self.client.open_socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        self.client.stack.enter_context(sock).settimeout(0.5)
        if sock.connect_ex((address, 80)):
            sock.close()
            return sock, None
        (server,) = select.select(list(self.servers), [], [], 10)[0]
        self.accepted[sock] = self.client.stack.enter_context(server.accept()[0])
        return sock, self.servers[server]

    def await_far_addresses_at(self, replica):
        wait_for(lambda: self.connect(self.far.address)[1] is replica, 30, f"a call at {replica.name}")
        assert self.connect(self.far.address6)[1] is replica
        assert self.connect(self.idle)[1] is replica

    def set_health(self, health):
        self.far.health = health
        self.fleet.host2.engine.announce("health_status", self.far)


def test_clients_leave_a_sick_replica_and_return_when_it_is_well(fleet):
    shop = Shop(fleet)
    app, listed = (
        fleet.host1.run(n, WEB | {f"{COMPOSE_PREFIX}service": n}, program=n) for n in ("app", "listed")
    )
    shop.start_monitors(detour_clients=["listed"]).set_health("unhealthy")
    shop.await_far_addresses_at(shop.near)
    with shop.client.entered():
        assert read_translations() == {"shop": shop.table}
    for container in (shop.near, app):
        with container.entered():
            assert read_detours() == {}
    with listed.entered():
        wait_for(read_detours, 10, "a detour")
        assert read_detours()[shop.far.address] == shop.near.address

    shop.set_health("healthy")
    shop.await_far_addresses_at(shop.far)
    far = f"shop/web at {shop.far.address} (host2)"
    wait_for(lambda: len(shop.read_log()) == 2, 10, "two lines")
    assert shop.read_log() == [
        f"detour: {far} is not healthy; its clients are led to {shop.near.address} (host1)",
        f"detour ended: {far}",
    ]


@pytest.mark.parametrize("policy", [[], CLIENT_TO_WEB], ids=["open", "policy"])
def test_clients_leave_a_lost_host_but_not_one_whose_monitor_is_firewalled(fleet, policy):
    if policy:
        fleet.set_policy(policy)
    fleet.host2.sh(f"iptables -A INPUT -p tcp --dport {PEER_PORT} -j DROP")
    shop = Shop(fleet).start_monitors()

    def count_requests():
        return int(fleet.host2.sh(f"iptables -nvxL INPUT | grep {PEER_PORT}").split()[0])

    wait_for(lambda: count_requests() > 8, 60, "several looks")
    held, replica = shop.connect(shop.far.address)
    assert replica is shop.far
    assert shop.read_log() == []

    bridge = json.loads(fleet.outsider.sh("ip -json link show host2"))[0]["master"]
    fleet.outsider.sh("ip link set host2 nomaster")
    shop.await_far_addresses_at(shop.near)
    fleet.outsider.sh(f"ip link set host2 master {bridge}")
    held.settimeout(15)
    held.send(b"GET")
    shop.accepted[held].settimeout(30)
    assert shop.accepted[held].recv(3) == b"GET"


def test_open_connections_to_a_lost_replica_are_reset(fleet):
    shop = Shop(fleet)
    held, _ = shop.connect(shop.far.address)
    with shop.client.entered():
        write_detours({shop.far.address: shop.near.address}, 60, [shop.far.address])
    held.settimeout(15)
    held.send(b"GET")
    with pytest.raises(ConnectionResetError):
        held.recv(1)


def test_detour_counts_as_used_once_a_call_has_taken_it(fleet):
    shop = Shop(fleet)
    with shop.client.entered():
        write_detours({shop.far.address: shop.near.address, shop.idle: shop.near.address}, 60, ())
        assert read_used_detours() == {}
    assert shop.connect(shop.far.address)[1] is shop.near
    with shop.client.entered():
        assert read_used_detours() == {shop.far.address: shop.near.address}


def test_detour_moves_a_flow_of_datagrams_spares_probes_and_expires(fleet):
    shop = Shop(fleet)
    flow = shop.client.stack.enter_context(shop.client.open_socket(socket.AF_INET, socket.SOCK_DGRAM))

    def arrives_at(replica):
        return watch_port(replica, 81, lambda data: flow.sendto(data, (shop.far.address, 81)), expected=True)

    assert arrives_at(shop.far)
    vacant = str(fleet.host2.slices[0][77])
    with shop.client.entered():
        write_detours(dict.fromkeys((shop.far.address, vacant), shop.near.address), 600)
        write_translations("shop", {}, 0)
    assert arrives_at(shop.near)
    assert shop.connect(vacant)[1] is shop.near
    path = f"/proc/{shop.client.pid}/ns/net"
    probes = Probe(path, vacant), Probe(path, vacant, 80), Probe(path, vacant, 82, by_udp=True)
    assert not any(answer.kind for answer in send_probes(probes, 0.3).values())

    with shop.client.entered():
        write_detours({shop.far.address: shop.near.address}, 0.2)
        wait_for(lambda: not read_detours(), 10, "the detour's end")
    assert_arrives(shop.client, shop.far, port=83)


@pytest.mark.parametrize("calls_back", [True, False])
@pytest.mark.parametrize("family", ["address", "address6"])
def test_hidden_container_is_called_back_once_it_has_called(fleet, calls_back, family):
    shop = Shop(fleet)
    hub, hidden, other = (getattr(container, family) for container in (shop.client, shop.far, shop.near))

    def hide(*, expires=True):
        with shop.client.entered():
            write_translations(
                "shop", {hidden: {"address": other, "expires": expires}}, 60, calls_back=calls_back
            )

    hide()
    shop.client.listen(82)
    path, address = f"/proc/{shop.far.pid}/ns/net", shop.client.address
    probes = Probe(path, address), Probe(path, address, 82), Probe(path, address, 83, by_udp=True)
    assert all(answer.kind for answer in send_probes(probes, 5).values())
    assert shop.connect(hidden)[1] is shop.near

    with shop.far.entered():
        socket.create_connection((hub, 82), 10).close()
    hide()
    assert shop.connect(hidden)[1] is (shop.far if calls_back else shop.near)
    hide(expires=False)
    assert shop.connect(hidden)[1] is shop.near
