"""Each layer of the guard alone keeps strangers from the guarded ports, and lets all members in."""

import shutil
import socket
import subprocess
from posixpath import dirname

import pytest
from tests.kernel.namespaces import Namespace, assert_arrives, assert_dropped
from tests.kernel.overlay_hosts import LAYOUTS
from tests.kernel.test_tunnel_guard import LAYER_REMOVALS

from overweave.network.guard_script import render_guard_script
from overweave.remote.facts.installed.guard import Members
from overweave.remote.packages import TUNNEL_PACKAGES_FILE

pytestmark = pytest.mark.kernel
OWN, MEMBER, STRANGER = "192.0.2.1", "192.0.2.2", "192.0.2.9"
OWN6, MEMBER6, STRANGER6 = "2001:db8::1", "2001:db8::2", "2001:db8::9"
GUARD = "sh /run/guard/guard.sh"
ADD_OVERLAY = f"""\
mkdir -p $(dirname $space); touch $space; unshare --net=$space true
ip link add vx-001 netns $space type vxlan id 4097 dstport 4790 proxy
nsenter --net=$space bridge fdb add 02:42:0a:00:00:09 dev vx-001 dst {STRANGER} self"""


@pytest.fixture
def host(stack, peer):
    host = Namespace(stack)
    host.connect("eth0", peer, "eth0")
    for one, addresses in ((host, (OWN, OWN6)), (peer, (MEMBER, STRANGER, MEMBER6, STRANGER6))):
        one.sh("; ".join(f"ip address add {a}/{64 if ':' in a else 24} dev eth0" for a in addresses))
    host.sh("mkdir /run/guard /run/overweave-guard /run/bin")
    members = Members(frozenset({"udp/4789", "tcp/9790"}), frozenset({OWN, MEMBER, MEMBER6}))
    (host.root / "run/guard/members").write_text(members.text())
    (host.root / "run/guard/guard.sh").write_text(render_guard_script())
    return host


def connects(host, peer, source):
    with peer.open_socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
        sock.bind((source, 0))
        sock.settimeout(15 if source == MEMBER else 0.2)
        return sock.connect_ex((OWN, 9790)) == 0


def assert_guarded(host, peer):
    for own, member, stranger in ((OWN, MEMBER, STRANGER), (OWN6, MEMBER6, STRANGER6)):
        assert_arrives(peer, host, own, 4789, member)
        assert_arrives(peer, host, own, 7946, stranger)
        assert_dropped(peer, host, own, 4789, stranger)
    assert_arrives(host, host, "127.0.0.1", 4789)


def without(host, *programs):
    """Return the guard's command for a host on which these programs fail."""
    for program in programs:
        script = f'[ "$1" != xfrm ] && [ "$1" != -batch ] && exec {shutil.which("ip")} "$@"\n'
        (path := host.root / "run/bin" / program).write_text(f"#!/bin/sh\n{script * (program == 'ip')}exit 1")
        path.chmod(0o755)
    return f"PATH=/run/bin:$PATH {GUARD}"


@pytest.mark.parametrize("layer", LAYER_REMOVALS)
def test_each_layer_alone_admits_only_members(host, peer, layer):
    host.listen(9790)
    assert host.sh(f"{GUARD} update; {GUARD} faults") == ""
    assert host.sh(f"{LAYER_REMOVALS[layer]}; {GUARD} faults").split() == [layer]
    assert_guarded(host, peer)
    assert [connects(host, peer, source) for source in (MEMBER, STRANGER)] == [True, False]
    host.sh("; ".join(f"{removal} || true" for removal in LAYER_REMOVALS.values()))
    assert_arrives(peer, host, OWN, 4789, STRANGER)


@pytest.mark.parametrize("program", ["nft", "ip"])
def test_host_without_one_layer_has_a_whole_guard(host, peer, program):
    guard = without(host, program)
    assert host.sh(f"{guard} update; {guard} faults") == ""
    assert_guarded(host, peer)


def test_host_without_any_layer_says_so_and_goes_on(host, peer):
    guard = without(host, "nft", "ip")
    assert host.sh(f"{guard} update; {guard} faults").split() == ["open"]
    assert_arrives(peer, host, OWN, 4789, MEMBER)


@pytest.mark.parametrize(("state", "is_admitted"), [("permanent", True), ("dynamic", False)])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_node_that_the_engine_sends_to_is_admitted(host, peer, layout, state, is_admitted):
    host.sh(f"space={LAYOUTS[layout]}; {ADD_OVERLAY} {state}; {GUARD} update")
    assert_arrives(peer, host, OWN, 4789, STRANGER, expected=is_admitted)


def test_guest_is_admitted_only_while_its_process_lives(host, peer):
    with subprocess.Popen("cat", stdin=subprocess.PIPE) as program:
        host.sh(f"{GUARD} update; {GUARD} admit {program.pid} {STRANGER}")
        assert_arrives(peer, host, OWN, 4789, STRANGER)
    host.sh(f"{GUARD} update")
    assert_guarded(host, peer)


def test_vxlan_of_another_program_on_the_same_port_goes_on(host, peer):
    for one, own, other, inside in ((host, OWN, STRANGER, 1), (peer, STRANGER, OWN, 2)):
        for vni in (42, 43):
            one.sh(
                f"ip link add {'vx-' * (vni - 42)}sdn up type vxlan id {vni} dstport 4789 local {own} "
                f"remote {other}; ip address add 10.{vni}.0.{inside}/24 dev {'vx-' * (vni - 42)}sdn"
            )
    host.sh(f"{GUARD} update")
    assert_arrives(peer, host, "10.42.0.1")
    assert_dropped(peer, host, "10.43.0.1")


def test_policy_of_a_vpn_still_decides_about_its_packets(host, peer):
    host.sh(f"{GUARD} update")
    host.sh(f"ip xfrm policy add src {MEMBER} dst {OWN} dir in priority 383615 tmpl proto esp mode transport")
    assert_dropped(peer, host, OWN, 4789, MEMBER)


def test_nft_that_goes_with_the_tunnel_leaves_no_table_behind(host, peer):
    host.sh(f"{GUARD} update; mount -t tmpfs none /var/lib; mkdir {dirname(TUNNEL_PACKAGES_FILE)}")
    host.sh(f"echo nftables:amd64 wireguard-tools,nftables > {TUNNEL_PACKAGES_FILE}")
    assert host.sh(f"{GUARD} update; {GUARD} faults; nft list tables") == ""
    assert_guarded(host, peer)


def test_ip_and_nft_inherit_no_lock(host):
    """SELinux would log a denial for each call."""
    for program in ("ip", "nft"):
        script = f'#!/bin/sh\nls -l /proc/$$/fd >> /run/inherited\nexec {shutil.which(program)} "$@"\n'
        (path := host.root / "run/bin" / program).write_text(script)
        path.chmod(0o755)
    host.sh("; ".join(f"PATH=/run/bin:$PATH {GUARD} {verb}" for verb in ("update", "check", "faults")))
    inherited = host.sh("cat /run/inherited")
    assert ("/run/bin/nft" in inherited, "overweave-guard/lock" in inherited) == (True, False)
