"""Hosts are added, replaced and removed, dead or alive, and the others' engines and containers go on."""

from __future__ import annotations

import pytest
from tests.lab.bed import open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import NOTHING_TO_DO, load_json_report
from tests.lab.overlays import loop_over_overlays
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab import Lab, faults
from overweave.lab.locking import locked
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

NAMES = ("host1", "host2", "host3", "host4")
INITIAL_HOSTS = NAMES[:3]
NET = f"10.98.{120 + SLOT}"
LIST_FDB_ENTRIES = loop_over_overlays("nsenter --net=$space bridge fdb show")


@pytest.fixture(scope="module")
def begun(tmp_path_factory):
    """An overlay on three hosts that carry a server each, with a user's container, and a fourth host."""
    lab = create_fresh_lab(f"h{SLOT}", hosts=len(NAMES), subnet=f"{NET}.0/24")
    with open_bed(lab, tmp_path_factory.mktemp("hosts")) as made:
        # The engine shows its bridge in another way when it did not make that itself.
        made.do("host1", "systemctl restart docker")
        made.pristine = made.state()
        made.deploy("-H", ",".join(INITIAL_HOSTS)).ok()
        for name in INITIAL_HOSTS:
            start_app(made, name)
        yield made


def start_app(bed, name):
    """Start a user's container that exits at once when it is stopped."""
    image = bed.wanted()["images"]["probe"]
    bed.do(
        name,
        f"docker run -d --name app-{name} --restart always --stop-signal KILL --network overweave {image} "
        "sleep 9999",
    )


def run_with_report(bed, *words):
    file = bed.folder / "told.json"
    file.unlink(missing_ok=True)
    ran = bed.fab(*words, "--json", str(file))
    return ran, load_json_report(file) if file.exists() else {}


def assert_address_forgotten(bed, address, *names):
    """Assert that none of the named hosts knows the address any more, and that a deployment does nothing."""
    host_options = ("-H", ",".join(names))
    assert [name for name in names if f" dst {address} " in bed.do(name, LIST_FDB_ENTRIES)] == []
    ran, state = run_with_report(bed, "store-status", *host_options)
    assert address not in {engine["node"].partition(":")[0] for engine in state["engines"]}, ran
    # A new server votes when Consul has watched it for 10 s.
    assert [server["name"] for server in state["servers"]] == list(names), ran
    assert bed.fab("doctor", *host_options).ok().out.startswith("healthy: ")
    assert bed.deploy(*host_options).out == NOTHING_TO_DO


def add_a_host(begun):
    before = begun.living(*INITIAL_HOSTS)
    unknown_host = begun.fab("add-host", "host9", "--yes")
    assert (unknown_host.status, unknown_host.said) == (
        2,
        "overweave: add-host host9: the inventory has no host host9\n"
        "  -> write it under `hosts:` of the inventory first, or name all hosts with -H",
    )
    ran = begun.fab("runbook.add-host", "host4", "--yes")
    assert ran.status == 0, ran
    proofs = [f"{number} of {number} directed pairs green" for number in (6, 12)]
    assert [proof in ran.out for proof in proofs] == [True, True]
    assert "\nadded: host4\n" in ran.out
    assert "\nhealthy: " in ran.out
    steps = [line.split(maxsplit=3)[2:] for line in ran.err.splitlines() if len(line.split(maxsplit=3)) == 4]
    assert {step.strip() for host, step in steps if host in INITIAL_HOSTS} == {
        "update the guard",
        "change overweave-boot.service",
    }
    assert begun.living(*INITIAL_HOSTS) == before
    assert begun.deploy().out == NOTHING_TO_DO
    again, result = run_with_report(begun, "add-host", "host4")
    assert again.out == "nothing to do: host4 is up to date, and proven\n"
    assert (result["kind"], result["hosts"], result["changed"]) == ("host-added", ["host4"], False)


def replace_a_dead_host(begun):
    unknown_host = begun.fab("replace-host", "host9", "--yes")
    assert (unknown_host.status, unknown_host.said) == (
        2,
        "overweave: replace-host host9: the inventory has no host host9\n"
        "  -> the new machine takes the old one's name: give it its address there",
    )
    start_app(begun, "host4")
    before = begun.living(*INITIAL_HOSTS)
    lab = begun.lab
    with locked(lab.spec.lock, keep=True):
        lab.host("host4").erase()
    Lab.up(lab.name)
    ran = begun.fab("runbook.replace-dead-host", "host4", "--yes")
    assert ran.status == 0, ran
    assert "6 of 6 directed pairs green" in ran.out
    assert "remove the agent host4 from the store" in ran.err
    assert "12 of 12 directed pairs green" in ran.out
    assert "\nhealthy: " in ran.out
    assert begun.living(*INITIAL_HOSTS) == before
    # Its name and its address are free again.
    start_app(begun, "host4")
    begun.do("host1", "docker exec app-host1 ping -q -c 1 -W 3 app-host4")


def check_refused_removals(begun):
    dead = begun.fab("remove-host", "host4", "--dead", "--yes")
    assert (dead.status, dead.said) == (
        4,
        "overweave: host4: the host is not dead: it answers by ssh\n"
        "  -> `overweave remove-host host4` removes it properly",
    )
    server = begun.fab("remove-host", "host1", "--yes")
    assert (server.status, server.said) == (
        4,
        "overweave: host1: the host has one of the store's 3 servers: 2 would be left\n"
        "  -> run `overweave store-remove-server host1` or `overweave store-replace-server host1` first",
    )


def remove_a_dead_server(begun):
    rest = NAMES[1:]
    before = begun.living(*rest)
    host = begun.lab.host("host1")
    faults.power_off(host)
    unasked = begun.fab("remove-host", "host1", "--dead")
    assert unasked.status == 2
    assert unasked.said == (
        "overweave: Continue only if the old machine host1 does not come back. "
        "Nobody is there to ask.\n  -> add --yes to go on without asking"
    )
    ran, result = run_with_report(begun, "remove-host", "host1", "--dead", "--yes")
    assert ran.status == 0, ran
    assert ran.out.endswith(f"; remove line 3 of {begun.inventory}, which names it\n")
    assert (result["address"], result["proof"]["green"]) == (f"{NET}.11", True)
    assert begun.living(*rest) == before
    assert_address_forgotten(begun, f"{NET}.11", *rest)


def remove_the_host_that_came_back(begun):
    rest = NAMES[1:]
    before = begun.living(*rest)
    faults.power_on(begun.lab.host("host1"))
    host_options = ("-H", ",".join(rest))

    def warned():
        output = begun.fab("doctor", *host_options).out
        return f"an engine at {NET}.11 is registered in the store and not in the inventory" in output

    wait_for(warned, 40, "a warning")
    refused = begun.fab("remove-host", "host1", "--yes")
    assert (refused.status, refused.said) == (
        4,
        "overweave: host1: containers on this host use the overlay: app-host1 (overweave)\n"
        "  -> move or remove them, or add --disconnect: they keep running without the overlay",
    )
    ran, result = run_with_report(begun, "remove-host", "host1", "--disconnect", "--yes")
    assert ran.status == 0, ran
    assert (result["kind"], result["proof"]["green"]) == ("host-removed", True)
    assert begun.living(*rest) == before
    assert "Up " in begun.do("host1", "docker ps --filter name=app-host1")
    begun.do("host1", "docker rm -f app-host1; docker rmi $(docker images -q)")
    assert diff_persistent_state({"host1": begun.pristine["host1"]}, {"host1": begun.state()["host1"]}) == []
    assert_address_forgotten(begun, f"{NET}.11", *rest)
    again = begun.fab("remove-host", "host1").ok()
    assert again.out.startswith("nothing to do: no host knows host1; remove line 3 of ")


def test_add_replace_and_remove_host_leave_other_hosts_running(begun):
    add_a_host(begun)
    replace_a_dead_host(begun)
    check_refused_removals(begun)
    remove_a_dead_server(begun)
    remove_the_host_that_came_back(begun)
