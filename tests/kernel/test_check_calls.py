"""The hosts' part of `check` finds the calls of programs that nobody answers, and no others."""

import socket

import pytest
from tests.kernel.routed_fleet import OUTSIDER
from tests.kernel.test_check_agent import HOSTS

from overweave.agent.check.requests import CheckRequests
from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.former_subnets import FORMER_SUBNETS_FILE, format_former_subnets
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.probe.sender import Probe, send_probes

pytestmark = pytest.mark.kernel
TRACK = "nft 'add table inet t; add chain inet t c { type filter hook output priority 0; ct state new; }'"


def call(client, address, port):
    """Send the first packet of a connection, and give up."""
    with client.open_socket(get_address_family(address), socket.SOCK_STREAM) as sock:
        sock.setblocking(False)
        sock.connect_ex((address, port))


def test_only_calls_in_vain_within_the_network_are_found(fleet):
    client, server = fleet.host1.run("client"), fleet.host2.run("server")
    vacant, vacant6, floating = (str(fleet.host2.slices[n][last]) for n, last in ((0, 77), (1, 77), (0, 78)))
    client.sh(TRACK)
    fleet.outsider.sh("iptables -A INPUT -p tcp -j DROP")
    for address in (vacant, vacant, vacant6, floating, OUTSIDER):
        call(client, address, 80)
    send_probes([Probe(f"/proc/{client.pid}/ns/net", vacant, 81)], 0.01)

    program = fleet.host1.start_program("check")
    _, _, calls, addresses = program.call(CheckRequests.start, ProbeSettings("host1", HOSTS), "", ["peers"])
    assert sorted(one.target for one in calls) == [f"{vacant}:80", f"{floating}:80", f"[{vacant6}]:80"]
    assert all(one.client == "client" and one.silence < 30 for one in calls)
    assert set(client.addresses) <= set(addresses)

    server.sh(f"ip address add {floating}/24 dev eth0")
    client.sh(f"iptables -t nat -A OUTPUT -d {vacant} -j DNAT --to {server.address}")
    assert [one.address for one in program.call(CheckRequests.retry_calls, calls)] == [vacant6]
    # The other host might have these addresses.
    assert program.call(CheckRequests.start, ProbeSettings("host1", HOSTS[:1]), "", ["peers"]).calls == []


def test_call_into_a_subnet_that_the_network_had_is_found(fleet):
    client, former = fleet.host1.run("client"), "10.99.0.5"
    client.sh(TRACK)
    fleet.host1.sh(f"ip route add blackhole {former}")
    call(client, former, 80)

    def list_calls():
        program = fleet.host1.start_program("check")
        return program.call(CheckRequests.start, ProbeSettings("host1", HOSTS), "", ["peers"]).calls

    assert list_calls() == []
    note = format_former_subnets(fleet.host1.config.network, ["10.99.0.0/24"])
    fleet.host1.sh(f"mkdir -p $(dirname {FORMER_SUBNETS_FILE}); printf '{note}' > {FORMER_SUBNETS_FILE}")
    assert [one.target for one in list_calls()] == [f"{former}:80"]
