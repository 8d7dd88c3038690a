"""The proof and the search for an overlay's namespace, wherever an engine keeps that."""

import pytest
from tests.kernel.namespaces import Namespace
from tests.kernel.overlay_hosts import LAYOUTS, MTU, NETWORK_ID, VNI, create_overlay_hosts

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof import pairs
from overweave.checks.proof.choice import select_checks
from overweave.checks.proof.cleartext_capture import ExpectedEncryption
from overweave.checks.proof.proof_target import ProofTarget
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.remote.facts.live import gather_overlay

pytestmark = pytest.mark.kernel


def prove(hosts, **more):
    writers, cancel = {host.host.name: host for host in hosts}, CancelFlag()
    vteps = {name: host.vtep for name, host in writers.items()}
    place = ProofTarget("blue", NETWORK_ID, MTU, vteps, {}, "", dict.fromkeys(writers, "anchor"), **more)
    choice = select_checks("^(icmp|udp|connect|mtu|vxlan|clear)$")
    (seen,) = pairs.prove(writers, [place], choice, clock=SystemClock(cancel), cancel=cancel, progress=print)
    return seen.matrix


@pytest.mark.parametrize("layout", ["29.10", "unknown"])
def test_proof_measures_vxlan_wherever_the_namespace_is_mounted(stack, layout):
    matrix = prove(create_overlay_hosts(stack, LAYOUTS[layout], LAYOUTS["28"]))
    assert matrix.green
    assert [pair.checks["vxlan"] for pair in matrix.pairs] == [
        Verdict(True, f"VNI {VNI} to 192.0.2.{number}") for number in (2, 1)
    ]


def test_packets_decide_where_the_namespace_is_mounted_nowhere(stack):
    hosts = create_overlay_hosts(stack, None, LAYOUTS["28"])
    matrix = prove(hosts)
    assert matrix.green
    assert ["vxlan" in pair.checks for pair in matrix.pairs] == [False, True]
    assert prove(hosts, versions={"host1": "31.0.0"}).unseen == {"host1": "31.0.0"}


def test_vxlan_in_clear_is_seen_where_no_namespace_tells_the_vni(stack):
    hosts = create_overlay_hosts(stack, None, None)
    matrix = prove(hosts, encryption=ExpectedEncryption({host.host.name: (host.vtep,) for host in hosts}))
    assert matrix.clear > 0
    assert not matrix.green


def test_only_dockers_overlays_are_found_and_the_newest_is_last(stack):
    host, _ = create_overlay_hosts(stack, f"/run/docker/netns/10-{NETWORK_ID[:9]}", None)
    host.mount(Namespace(stack), f"/run/docker/netns/9-{NETWORK_ID[:10]}")
    host.mount(Namespace(stack), "/run/docker/netns/default")
    host.mount(container := Namespace(stack), "/run/docker/sandboxes/web")
    container.sh("ip link add vxlan0 type vxlan id 5 dstport 4789 proxy")
    host.mount(users := Namespace(stack), "/run/netns/1-mine")
    host.sh(f"ip link add mine type vxlan id 6 dstport 4789 proxy; ip link set mine netns {users.pid}")

    found = gather_overlay(host).docker
    assert list(found) == [f"9-{NETWORK_ID[:10]}", f"10-{NETWORK_ID[:9]}"]
    assert all(namespace.belongs_to(NETWORK_ID) for namespace in found.values())
