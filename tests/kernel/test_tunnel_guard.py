"""Each layer of the tunnel's guard alone keeps the overlay from leaving in clear, whatever the routes say.

The guard knows the tunnel only by the name of its interface, so a second cable stands in for WireGuard.
"""

import socket
from contextlib import suppress

import dpkt
import pytest
from tests.kernel.namespaces import ARRIVAL_SECONDS, Namespace, assert_arrives, assert_dropped, send_datagram

from overweave.core.render import read_bundled_script
from overweave.network.guard_script import render_guard_script

pytestmark = pytest.mark.kernel
OWN, PEER, ROUTER, OWN_INSIDE, PEER_INSIDE = "192.0.2.1", "192.0.2.2", "192.0.2.9", "10.64.0.1", "10.64.0.2"
PORTS = "udp/4789 udp/7946 tcp/7946"
FILES = {
    "interface.conf": f"address={OWN_INSIDE}/24\nkeeps={OWN}\n",
    "peers.conf": f"[Peer]\nAllowedIPs = {PEER_INSIDE}/32, {PEER}/32\n",
    "routes.conf": f"ports='{PORTS}'\n",
    "closed": PORTS,
}
ADD_VPN_RULE = f"ip route add default via {ROUTER} table 52; ip rule add pref 7 lookup 52"
DELETE_TUNNEL_RULES = "while ip rule delete table 4789; do :; done"
MARK = (
    "nft 'add table ip vpn; add chain ip vpn out { type route hook output priority 0; };"
    " add rule ip vpn out meta mark set 7'"
)
FAULTS = {
    "a rule before the tunnel's": ADD_VPN_RULE,
    "a rule for marks of the firewall": f"{ADD_VPN_RULE.replace('lookup', 'fwmark 7 lookup')}; {MARK}",
    "flushed routes": "ip route flush table 4789; ip route flush dev overweave0",
    "foreign routes in the tunnel's table": (
        f"for to in {PEER} {PEER_INSIDE}; do ip route replace $to via {ROUTER} table 4789; done"
    ),
    "deleted rules, and a route": f"{DELETE_TUNNEL_RULES}; ip route add {PEER_INSIDE} via {ROUTER}",
    "the interface down": "ip link set overweave0 down; ip route flush table 4789",
    "the interface deleted": f"ip link delete overweave0; {DELETE_TUNNEL_RULES}",
}
LAYER_REMOVALS = {"table": "nft delete table inet overweave", "policies": "ip xfrm policy flush"}
"""How each layer is removed."""
OVERLAY_PACKETS = {
    (socket.SOCK_DGRAM, 1001, PEER, 4789),
    (socket.SOCK_DGRAM, 1002, PEER, 7946),
    (socket.SOCK_STREAM, 1003, PEER, 7946),
    (socket.SOCK_STREAM, 7946, PEER, 1004),
    (socket.SOCK_DGRAM, 1005, PEER_INSIDE, 81),
}
"""The overlay's packets, as socket type, source port, target address and target port."""


@pytest.fixture
def host(stack, peer):
    host = Namespace(stack)
    for cable in ("eth0", "overweave0"):
        host.connect(cable, peer, cable)
    for one, outside, inside in ((host, OWN, OWN_INSIDE), (peer, PEER, PEER_INSIDE)):
        one.sh(f"ip address add {outside}/24 dev eth0; ip address add {inside}/24 dev overweave0")
    peer.sh(f"ip address add {ROUTER}/24 dev eth0")
    scripts = {
        "guard.sh": render_guard_script(),
        "routes.sh": read_bundled_script("network/tunnel/tunnel-routes.sh"),
    }
    host.sh("mkdir /run/tunnel")
    for name, text in (FILES | scripts).items():
        (host.root / "run/tunnel" / name).write_text(text)
    host.sh(f"ip route add default via {ROUTER}; sh /run/tunnel/routes.sh up")
    # `up` would also ask systemd for a program that undoes what these tests break.
    host.sh("mkdir /run/overweave-guard; sh /run/tunnel/guard.sh update")
    # These are other people's packets. They also resolve the neighbours, so that no leak waits for ARP.
    assert_arrives(host, peer, PEER, 22)
    assert_arrives(host, peer, ROUTER, 4789)
    return host


def capture_leaks(host):
    """Send the overlay's packets, and return those that leave by eth0."""
    with host.open_socket(socket.AF_PACKET, socket.SOCK_RAW) as capture:
        capture.bind(("eth0", 3))
        capture.settimeout(ARRIVAL_SECONDS)
        for kind, source_port, *target in OVERLAY_PACKETS:
            with host.open_socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK) as sock:
                sock.bind((OWN, source_port))
                with suppress(OSError):
                    sock.connect(tuple(target))
                    sock.send(b"secret")
        # The capture has all that was sent before this packet.
        send_datagram(host, ROUTER, 9, b"end")
        ports = set()
        while not (frame := capture.recv(2048)).endswith(b"end"):
            ports.add(getattr(dpkt.ethernet.Ethernet(frame).data.data, "sport", 0))
    return {packet for packet in OVERLAY_PACKETS if packet[1] in ports}


@pytest.mark.parametrize("fault", FAULTS)
def test_nftables_and_xfrm_policies_each_prevent_cleartext_leaks_after_routing_fault(host, fault):
    host.sh(FAULTS[fault])
    for layer, removal in LAYER_REMOVALS.items():
        assert host.sh(f"{removal}; sh /run/tunnel/guard.sh check").split() == [layer]
        assert capture_leaks(host) == set(), f"without the {layer}"
        host.sh("sh /run/tunnel/guard.sh update")
    host.sh("; ".join(LAYER_REMOVALS.values()))
    assert capture_leaks(host) == OVERLAY_PACKETS


def test_overlay_ports_are_open_only_through_the_tunnel(host, peer):
    assert_arrives(host, peer, PEER, 4789)
    assert_arrives(peer, host, OWN_INSIDE, 4789)
    assert_arrives(peer, host, OWN, 22)
    assert_dropped(peer, host, OWN, 4789)


def test_icmp_error_does_not_leak_overlay_payload(host, peer):
    peer.sh(f"ip route add {OWN} dev overweave0 src {PEER}")
    host.sh(ADD_VPN_RULE)
    for harm, error, seconds in (
        ("true", TimeoutError, 0.2),
        (LAYER_REMOVALS["table"], ConnectionRefusedError, 15),
    ):
        host.sh(harm)
        with peer.open_socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(seconds)
            sock.connect((OWN, 4789))
            sock.send(b"secret")
            with pytest.raises(error):
                sock.recv(1)
