"""`check` and the monitor test what applications depend on.

This covers DNS lookups with each container's options, a policy's UDP and ICMP rules, container starts, free
addresses and swarm services. host3 acts as the outside and runs its resolver.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.lab import policies, routed, swarms
from tests.lab.marks import CURRENT
from tests.lab.policies import make_nsenter_prefix, make_python_command
from tests.lab.remedies import await_metric, fix_as_printed, list_errors, read_check

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
NETWORK_OPTION = "--network overweave"
HEALTHY_METRIC = r"healthy\S* 1"
POLICY = [
    {
        "to": {"label": "role=db"},
        "allow": [{"from": {"label": "role=web"}, "ports": ["udp/53", "udp/54", "icmp"]}],
    }
]
EXIT_ON_FIRST_DATAGRAM = "import socket; s = socket.socket(type=2); s.bind(('', 53)); s.recv(9)"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with routed.create_routed_bed(
        tmp_path_factory.mktemp("applications"), ("20.10-consul", CURRENT, CURRENT)
    ) as bed:
        routed.serve_outside_names(bed, "host3", ("host1", "host2"))
        wanted = bed.wanted() | {"routed": {"slice": 28}}
        del wanted["hosts"]["host3"]
        bed.write(bed.inventory.name, wanted)
        policies.deploy_policy(bed, POLICY, "--monitor").ok()
        yield bed


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for host in ("host1", "host2"):
        lab.do(host, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")


def list_failed_probes(report):
    return [probe for failure in report["failures"] for probe in failure["probes"]]


def test_check_resolves_peer_and_external_names_with_container_dns_options(fleet):
    for host in ("host1", "host2"):
        swarms.run_idle_container(
            fleet, host, "t-replica", f"{NETWORK_OPTION} --network-alias api --network-alias api.shop"
        )
    swarms.run_idle_container(fleet, "host1", "t-tcp", f"{NETWORK_OPTION} --dns-opt use-vc --dns-opt ndots:1")
    report = read_check(fleet)
    # The outside has no resolver at TCP.
    assert [(one["source"], one["check"]) for one in list_failed_probes(report)] == [
        ("t-tcp", "egress.names")
    ]
    assert "t-replica" not in json.dumps(report["findings"])

    # The outside has an address for every name with a dot.
    swarms.run_idle_container(
        fleet, "host2", "t-searching", f"{NETWORK_OPTION} --dns-opt ndots:1 --dns-search corp.test"
    )
    swarms.run_idle_container(
        fleet, "host2", "t-upstream", f"{NETWORK_OPTION} --dns {fleet.lab.host('host1').address}"
    )
    fleet.do("host1", f"{make_nsenter_prefix('t-tcp')}iptables -t raw -A OUTPUT -p tcp -d 127.0.0.11 -j DROP")
    assert {(one["source"], one["check"]) for one in list_failed_probes(read_check(fleet))} == {
        ("t-searching", "names.lookup"),
        ("t-upstream", "egress.names"),
        ("t-tcp", "names.lookup"),
        ("t-tcp", "egress.names"),
    }
    await_metric(fleet, "host2", 'probe_failed.*"egress.names"')


def test_check_probes_udp_and_icmp_policy_without_reaching_applications(fleet):
    for host in ("host1", "host2"):
        swarms.run_idle_container(fleet, host, "t-db", f"{NETWORK_OPTION} --label role=db")
        fleet.do(
            host,
            f"systemd-run --collect --unit t-udp "
            f"{make_nsenter_prefix('t-db')}{make_python_command(EXIT_ON_FIRST_DATAGRAM)}",
        )
        wait_for(
            lambda host=host: ":53 " in fleet.do(host, f"{make_nsenter_prefix('t-db')}ss -uln"),
            30,
            "the server",
        )
        swarms.run_idle_container(fleet, host, "t-web", f"{NETWORK_OPTION} --label role=web")
    fleet.fab("check").ok()
    assert "t-db" not in fleet.fab("flows").ok().out

    # On host1, nothing passes that is allowed. On host2, UDP and ICMP bypass the policy.
    fleet.undo.append(lambda: fleet.do("host2", "systemctl start overweave-routed"))
    for protocol in ("udp", "icmp"):
        fleet.do(
            "host1",
            f"{make_nsenter_prefix('t-db')}iptables -A INPUT -i eth0 -p {protocol} -s 10.211.0.0/16 -j DROP",
        )
    bypass = "nft 'insert rule inet overweave_policy judge meta l4proto { 1, 17 } goto exempt'"
    fleet.do("host2", f"systemctl stop overweave-routed; {bypass}")
    failed = [one for one in list_failed_probes(read_check(fleet)) if one["check"].startswith("policy")]
    assert {(one["check"], one["target_host"], "/udp" in one["problem"]) for one in failed} == {
        (check, host, is_udp)
        for check, host in (("policy.allowed", "host1"), ("policy.forbidden", "host2"))
        for is_udp in (True, False)
    }
    assert [one for one in failed if one["check"] == "policy.allowed" and ":53/udp" in one["problem"]]
    await_metric(fleet, "host2", 'probe_failed.*"policy.forbidden"')
    for host in ("host1", "host2"):
        fleet.do(host, "systemctl is-active t-udp")


def test_check_reports_exhausted_host_subnet_and_failed_container_with_working_fixes(fleet):
    for number in range(11):
        swarms.run_idle_container(fleet, "host2", f"t-{number}")
    assert "12 of 13 addresses of overweave in the slice of host2" in fleet.fab("status").ok().out
    assert "12 of 13 addresses of its slice" in fleet.fab("doctor").ok().out
    swarms.run_idle_container(fleet, "host2", "t-last")
    fleet.do(
        "host2", f"! docker run -d --name t-late --restart always {NETWORK_OPTION} {fleet.image} sleep 9999"
    )
    assert fleet.fab("status").status == 1
    report = read_check(fleet)
    assert [one["check"] for one in list_errors(report)] == ["addresses.use", "containers.start"]
    for check in ("addresses.use", "containers.start"):
        await_metric(fleet, "host2", f'probe_failed.*"{check}"')

    assert "`routed: {slice: 27}`" in list_errors(report)[0]["fix"]
    inventory = fleet.wanted()
    fleet.write(fleet.inventory.name, inventory | {"routed": {"slice": 27}})
    fix_as_printed(fleet, report)
    await_metric(fleet, "host2", HEALTHY_METRIC)


def test_swarm_service_passes_check_only_if_virtual_ip_and_routing_mesh_port_answer(tmp_path):
    with swarms.create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.deploy("--monitor").ok()
        create = (
            f"docker service create -q --no-resolve-image --mode global --update-monitor 1s {NETWORK_OPTION}"
        )
        bed.do("host1", f"{create} --name robin --endpoint-mode dnsrr {bed.image} httpd -f")
        bed.fab("check").ok()
        bed.do("host1", f"{create} --name web -p 8080:80 -p 5353:80/udp {bed.image} httpd -f")
        report = read_check(bed)
        # Lab hosts share this machine's kernel. `scripts/test-vagrant` has one with IPVS.
        broken = () if Path("/proc/net/ip_vs").exists() else ("peers.service", "ports.mesh")
        assert sorted(
            (one["check"], one["source_host"], one["target"]) for one in list_failed_probes(report)
        ) == [(check, host, "web") for check in broken for host in ("host1", "host2")]
        assert all(failure["cause"]["check"] == "kernel.ipvs" for failure in report["failures"])
        for check in broken:
            await_metric(bed, "host2", f'probe_failed.*"{check}"')
