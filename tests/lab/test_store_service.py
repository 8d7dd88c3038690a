"""The store is moved from a container to a systemd service, used, and moved back."""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO, load_json_report

from overweave.backends.cluster_store.stores.consul import DATA
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

HOSTS = ("host1", "host2", "host3")
UNIT = "overweave-consul"
SHOW_START_TIMES = f"systemctl show -p ActiveEnterTimestampMonotonic --value {UNIT} docker"
IMAGE = "consul:1.8.7"


@pytest.fixture(scope="module")
def moved(bed):
    """A proven overlay with an app of a user on each host; its store was a container, and is a service."""
    bed.make_deployed()
    as_it_was = bed.wanted()
    image = as_it_was["images"]["probe"]
    run = f"docker run -d --restart always --stop-signal KILL --network overweave {image} sleep 9999"
    for host in bed.hosts:
        bed.do(host.name, run.replace("-d", f"-d --name app-{host.name}", 1))
    bed.before = (bed.living(*HOSTS), read_network_id(bed), read_server_node_id(bed))
    set_store_run_as(bed, "service")
    bed.moving = bed.deploy()
    yield bed
    for host in bed.hosts:
        bed.do(host.name, f"docker rm -f app-{host.name}")
    bed.fab("destroy-overlay", "--yes")
    bed.write(bed.inventory.name, as_it_was)
    bed.deployed = None


def set_store_run_as(bed, form):
    wanted = bed.wanted()
    store = {key: value for key, value in wanted["store"].items() if key not in ("image", "run_as")}
    more = {"run_as": "service"} if form == "service" else {"image": IMAGE}
    bed.write(bed.inventory.name, wanted | {"store": store | more})


def read_network_id(bed):
    return bed.do("host1", "docker network inspect -f '{{.Id}}' overweave")


def read_server_node_id(bed):
    """Return the node id from the data directory of the store's server."""
    folders = ("/var/lib/overweave/consul", "/var/lib/docker/volumes/overweave-consul/_data")
    return bed.do("host1", " || ".join(f"cat {folder}/node-id 2> /dev/null" for folder in folders))


def read_store_pid(bed):
    return bed.do("host1", f"systemctl show -p MainPID --value {UNIT}").strip()


def is_store_healthy(bed):
    return bed.fab("store-status").status == 0


def check_move_kept_everything(moved):
    assert ALL_PAIRS_GREEN in moved.moving.ok().out
    assert (moved.living(*HOSTS), read_network_id(moved), read_server_node_id(moved)) == moved.before
    assert moved.deploy().ok().out == NOTHING_TO_DO
    with closing(moved.at("host1")) as engine:
        assert not [n for c in engine.containers(all=True) for n in c["Names"] if "consul" in n]
        assert not engine.volumes()["Volumes"]
    moved.fab("status", "--json", str(moved.folder / "status.json")).ok()
    store_states = [host["store"] for host in load_json_report(moved.folder / "status.json")["hosts"]]
    assert store_states == [f"{UNIT}.service up", "-", "-"]


def check_process_is_confined(moved):
    number = read_store_pid(moved)
    caps = moved.do("host1", f"grep -E '^Cap(Prm|Eff|Bnd|Amb)|^NoNewPrivs' /proc/{number}/status")
    assert set(caps.split()[1::2]) == {"0" * 16, "1"}
    folders = f"/ /etc /etc/overweave /var/lib /root {DATA}"
    script = f"for d in {folders}; do test -w $d && echo $d; done; true"
    assert moved.do("host1", f"nsenter -t {number} -m sh -c '{script}'").split() == [DATA]
    assert moved.do("host1", f"stat -c '%a %U' {DATA}") == "700 root\n"


def restart_the_engine(moved):
    before = read_store_pid(moved)
    moved.do("host1", "systemctl restart docker")
    assert read_store_pid(moved) == before
    assert is_store_healthy(moved)


def upgrade_the_program(moved):
    before = read_store_pid(moved)
    moved.do("host1", "cp -p /usr/bin/consul /usr/bin/consul.new && mv /usr/bin/consul.new /usr/bin/consul")
    ran = moved.deploy().ok()
    assert "host1     restart service overweave-consul.service: its program was replaced since" in ran.err
    assert read_store_pid(moved) not in (before, "0")
    assert moved.deploy().ok().out == NOTHING_TO_DO


def check_bad_settings_are_rolled_back(moved):
    before = (read_store_pid(moved), moved.do("host1", "cat /etc/overweave/consul.json"))
    wanted = moved.wanted()
    bad = wanted["store"] | {"options": {"no_such_key": True}}
    failed = moved.deploy(inventory=moved.write("bad.yml", wanted | {"store": bad}))
    assert failed.status == 5, failed
    assert "host1: the store does not start:\n" in failed.said
    assert "no_such_key" in failed.said
    assert "  changes rolled back on host1" in failed.said.splitlines()
    wait_for(
        lambda: not moved.do("host1", f"systemctl list-jobs --no-legend {UNIT} | grep {UNIT} || :"),
        60,
        "its job",
    )
    assert (read_store_pid(moved), moved.do("host1", "cat /etc/overweave/consul.json")) == before


def back_up_and_reboot(moved):
    moved.do("host1", "systemctl start overweave-backup.service")
    assert "\nhost1:" in moved.fab("store-backups").ok().out
    assert moved.do("host1", "ls -A /var/backups/overweave | grep -v '[.]snap$' || true") == ""
    host = moved.lab.host("host1")
    faults.power_off(host, hard=False)
    faults.power_on(host)
    store, engine = map(int, moved.do("host1", SHOW_START_TIMES).split())
    assert 0 < store < engine
    wait_for(lambda: is_store_healthy(moved), 60, "the store to be whole")
    wait_for(lambda: moved.fab("status").status == 0, 60, "the engines to see each other")


def move_back_into_a_container(moved):
    before = (read_network_id(moved), read_server_node_id(moved))
    set_store_run_as(moved, "container")
    assert ALL_PAIRS_GREEN in moved.deploy().ok().out
    assert (read_network_id(moved), read_server_node_id(moved)) == before
    assert moved.deploy().ok().out == NOTHING_TO_DO
    left = "ls /etc/systemd/system /var/lib/overweave | grep consul || true"
    assert moved.do("host1", left) == ""


def test_store_migrates_to_systemd_service_and_back_to_container(moved):
    check_move_kept_everything(moved)
    check_process_is_confined(moved)
    restart_the_engine(moved)
    upgrade_the_program(moved)
    check_bad_settings_are_rolled_back(moved)
    back_up_and_reboot(moved)
    move_back_into_a_container(moved)
