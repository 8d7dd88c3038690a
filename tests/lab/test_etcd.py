"""The overlay with an etcd store, on engines that support no other store: deploy, prove and destroy."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.contract import etcds
from tests.lab import drill
from tests.lab.bed import open_bed
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.outcome import NOTHING_TO_DO, load_json_report
from tests.lab.overlays import loop_over_overlays
from tests.lab.pages import run_page
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.variety import vary_hosts

from overweave.backends.cluster_store.clients.etcd import TIMEOUT_SECONDS, EtcdHttp
from overweave.backends.cluster_store.clients.tls import TlsStream
from overweave.backends.cluster_store.stores.common import TLS
from overweave.backends.cluster_store.stores.etcd import TRUSTED_CA_FILE
from overweave.core.command import Secret
from overweave.lab import faults

pytestmark = pytest.mark.lab

GREEN = "12 of 12 directed pairs green on overweave"
SERVERS = ("host1", "host2", "host3")


@pytest.fixture
def etcd(tmp_path_factory):
    """Four hosts of Debian 12, three of which will carry a server."""
    lab = create_fresh_lab(f"k{SLOT}", hosts=4, subnet=f"10.98.{220 + SLOT}.0/24", engines=["20.10-etcd"])
    with open_bed(lab, tmp_path_factory.mktemp("etcd")) as bed:
        vary_hosts(bed)
        yield bed


def run_store_status(bed):
    report = bed.folder / "status.json"
    ran = bed.fab("store-status", "--json", str(report))
    return ran, load_json_report(report)


def connect_to_etcd(bed):
    """Return an etcd client that authenticates with the certificate of host1."""
    certificate = Secret(bed.do("host1", f"cat {TLS}"))
    endpoint = (bed.lab.host("host1").address, 2379)
    return EtcdHttp(
        lambda: TlsStream(socket.create_connection(endpoint), certificate, seconds=TIMEOUT_SECONDS), "etcd"
    )


def deploy_and_check_access(etcd):
    ran = etcd.deploy("--backend", "auto").ok()
    assert "the overlay has a store in etcd: all engines have a cluster store" in ran.err
    assert GREEN in ran.out
    state = etcd.state()
    assert etcd.deploy().ok().out == NOTHING_TO_DO
    assert diff_full_state(state, etcd.state()) == []
    for where in ("127.0.0.1", etcd.lab.host("host1").address):
        ask = ("curl", "-fsS", "--cacert", TRUSTED_CA_FILE, f"https://{where}:2379/v2/keys/docker")
        assert not etcd.lab.host("host1").run(ask).ok
        assert etcd.lab.host("host1").run((*ask, "--cert", TLS)).ok, "who has one of the fleet's gets in"
    etcds.assert_etcd_contract(connect_to_etcd(etcd))
    assert "store: etcd on host1, host2, host3, leader " in etcd.fab("status").ok().out
    assert "nothing found" in etcd.fab("doctor").ok().out
    ran, report = run_store_status(etcd)
    assert (ran.status, report["healthy"], report["store"]) == (0, True, "etcd"), report
    assert [(entry["name"], entry["state"], entry["version"]) for entry in report["servers"]] == [
        (name, "alive", "3.4.23") for name in SERVERS
    ]
    assert [entry["leader"] for entry in report["servers"]].count(True) == 1
    assert [(entry["host"], entry["registered"]) for entry in report["engines"]] == [
        (host.name, True) for host in etcd.hosts
    ]
    refused = etcd.fab("rotate-gossip-key")
    assert (refused.status, refused.said) == (
        4,
        "overweave: these hosts have their store in etcd, and this task needs one in Consul\n"
        "  -> run `overweave store-status` or `overweave doctor`, which work with etcd, too",
    )


def reach_containers_by_name(etcd):
    """Follow the tutorial page in which containers reach each other by name."""
    etcd.undo += [
        lambda: etcd.do("host1", "docker rm -f web"),
        lambda: etcd.do("host2", "docker rm -f client"),
    ]
    run_page(etcd, "overlay-by-etcd")
    etcd.mend()


def restore_lost_data(etcd):
    image = etcd.wanted()["images"]["probe"]

    def run(host, name):
        etcd.do(host, f"docker run -d --name {name} --network overweave {image} sleep 1000000")

    run("host1", "early")
    file = str(etcd.folder / "store.tar")
    saved = etcd.fab("store-backup", file).ok()
    assert f"{file}: the store of " in saved.out
    assert ": etcd 3.4.23, index " in saved.out
    run("host4", "late")
    pids = etcd.pids()
    with ThreadPoolExecutor(len(SERVERS)) as pool:
        gone = "docker rm -f etcd && docker volume rm overweave-etcd"
        list(pool.map(lambda host: etcd.do(host, gone), SERVERS))
    assert GREEN in etcd.fab("store-restore", file, "--yes").ok().out
    etcd.do("host4", "docker exec late ping -c 1 -W 2 early")
    etcd.do("host1", f"docker run --rm --network overweave {image} ping -c 1 -W 2 late")
    assert etcd.pids() == pids, "no engine has restarted"
    for host, name in (("host1", "early"), ("host4", "late")):
        etcd.do(host, f"docker rm -f {name}")


@pytest.mark.long
def test_etcd_server_rejoins_after_power_loss_stop_and_data_loss(etcd):
    etcd.deploy().ok()
    host2 = etcd.lab.host("host2")
    faults.power_off(host2)
    assert "2 of 2 directed pairs green" in etcd.fab("validate-overlay", "-H", "host1,host3").out
    faults.power_on(host2)
    # While its own server has no leader yet, an engine waits for it, question by question.
    etcd.prove(GREEN, 120)
    etcd.do("host3", "docker stop etcd")
    report = etcd.fab("doctor")
    assert (report.status, "host3: its server of etcd does not run" in report.out) == (1, True), report
    ran, report = run_store_status(etcd)
    assert (ran.status, [server["state"] for server in report["servers"]]) == (
        1,
        ["alive", "alive", "failed"],
    )
    assert [line for line in report["problems"] if not line.startswith("server host3 has failed: ")] == []
    assert GREEN in etcd.deploy().ok().out

    pids = etcd.pids()
    etcd.do("host2", "docker rm -f etcd && docker volume rm overweave-etcd")
    refused = etcd.deploy()
    assert (
        refused.status,
        "`overweave store-add-server host2`, also if its data were lost" in refused.said,
    ) == (
        4,
        True,
    ), refused
    joined = etcd.fab("store-add-server", "host2", "--yes").ok()
    assert "remove the server host2 at " in joined.err
    assert joined.err.endswith("done: the store's servers are on host1, host2, host3\n")
    assert etcd.pids() == pids, "the list is the same, and no engine is told anything"
    ran, report = run_store_status(etcd)
    assert (ran.status, [server["state"] for server in report["servers"]]) == (0, ["alive"] * 3), report
    assert etcd.deploy().out == NOTHING_TO_DO
    # Engines keep rows of what has moved meanwhile (moby#52661): notes.
    assert etcd.fab("doctor").ok().out.startswith("healthy: ")


ABORT_NEXT_STOP = f"""\
cat > /run/abort-stop <<'END'
rm /run/abort-stop
containers=$(docker inspect -f '{{{{.State.Pid}}}}' $(docker ps -q -f network=overweave))
{loop_over_overlays("umount -l $space; rm $space")}
kill -KILL $MAINPID $containers
END
mkdir -p /run/systemd/system/docker.service.d
printf '[Service]\\nExecStop=-/bin/sh /run/abort-stop\\n' > /run/systemd/system/docker.service.d/abort.conf
systemctl daemon-reload
"""
"""The engine ends before it has forgotten its endpoints, as it does if it waits too long for its store."""


def leave_stale_endpoint(bed, name):
    """Copy a container's endpoint in the store under another id, which no engine knows."""
    store = connect_to_etcd(bed)
    for key, value in store.tree("docker/network/v1.0/endpoint/").items():
        if f'"{name}"'.encode() in value:
            old = key.rstrip("/").rpartition("/")[2]
            store.put(key.replace(old, old[::-1]), value.replace(old.encode(), old[::-1].encode()))


@pytest.mark.long
def test_engine_restart_recovers_containers_whose_endpoints_stayed_in_etcd(etcd):
    etcd.deploy().ok()
    image = etcd.wanted()["images"]["probe"]
    run = "docker run -d --restart always --stop-timeout 0 --network overweave"
    for name in ("web", "db"):
        etcd.do("host2", f"{run} --name {name} {image} sleep 9999")
        leave_stale_endpoint(etcd, name)
    etcd.do("host2", ABORT_NEXT_STOP)
    etcd.fab("runbook.rolling-engine-restart", "--yes", seconds=600).ok()
    journal = drill.read_boot_journal(etcd, "host2")
    assert "restarting it without its store" in journal, journal
    assert "freed the name " in journal, journal
    for name in ("web", "db"):
        etcd.do("host1", f"docker run --rm --network overweave {image} ping -c 1 -w 10 {name}")


def remove_host_without_a_server(etcd):
    assert "6 of 6 directed pairs green on overweave" in etcd.fab("remove-host", "host4", "--yes").ok().out
    assert diff_persistent_state({"host4": etcd.pristine["host4"]}, {"host4": etcd.state()["host4"]}) == []


def destroy_without_a_trace(etcd):
    etcd.fab("destroy-overlay", "--yes").ok()
    assert diff_persistent_state(etcd.pristine, etcd.state()) == []


def test_etcd_overlay_deploys_restores_backup_and_is_destroyed_cleanly(etcd):
    deploy_and_check_access(etcd)
    reach_containers_by_name(etcd)
    restore_lost_data(etcd)
    remove_host_without_a_server(etcd)
    destroy_without_a_trace(etcd)
