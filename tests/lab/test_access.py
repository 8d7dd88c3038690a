"""Ways to name hosts and to get into them, as Fabric's users know them."""

from __future__ import annotations

import re
from itertools import takewhile

import pytest
from tests.harness.engines import read_current_version
from tests.lab.host_state import get_persistent_state
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import NET
from tests.lab.terminal import run_in_terminal
from tests.unit.cli.test_fabfile import DOCUMENTED_FABFILE

from overweave.lab.recipe import SUDO_PASSWORD

pytestmark = pytest.mark.lab

OFFICE = "172.18.0.9"
FABFILE = """\
from fabric import task
from overweave.cli.execution.executor import cluster_task

@task
def each(c):
    print("each", c.host, c.run("hostname", hide=True).stdout.strip())

@cluster_task
def whole(c):
    print("whole", ",".join(c.host_names))
"""


@pytest.fixture
def fabfile(tmp_path):
    (tmp_path / "fabfile.py").write_text(FABFILE)
    (tmp_path / "fabric.yaml").write_text(
        "tasks:\n  executor_class: overweave.cli.execution.executor.FleetExecutor\n"
    )
    return tmp_path


@pytest.fixture
def ssh_config(bed, tmp_path):
    """Write an ssh config with the aliases alpha and beta. beta is behind a jump host."""
    path = tmp_path / "ssh_config"
    path.write_text(
        f"Host alpha beta gate\n  User root\n  IdentityFile {bed.lab.key}\n"
        f"Host alpha\n  HostName {NET}.11\n"
        f"Host beta\n  HostName {NET}.12\n  ProxyJump gate\n"
        f"Host gate\n  HostName {NET}.13\n"
    )
    return path


@pytest.fixture
def gate(clean):
    """Make host3 reach host2 from an address in the range that an engine picks for docker_gwbridge.

    host2 answers by its default route. The returned function undoes this.
    """
    address, route = f"{OFFICE}/32 dev eth0", f"{NET}.12 dev eth0 src {OFFICE}"
    default_route = f"default via {NET}.13"
    clean.do("host3", f"ip address add {address}; ip route add {route}")
    clean.do("host2", f"ip route add {default_route}")

    def end():
        clean.do("host3", f"ip route delete {route} || true; ip address delete {address} 2>&1 || true")
        clean.do("host2", f"ip route delete {default_route} || true")

    clean.undo.append(end)
    return end


@pytest.fixture
def images(bed):
    """Write an inventory with the image archives and only an unrelated host."""
    inventory = bed.wanted()
    del inventory["ssh"]
    inventory["hosts"] = {"elsewhere": {"address": "192.0.2.1"}}
    return bed.write("images.yml", inventory)


def parse_status_hosts(ran):
    """Return the host names in a status report, in whatever state other tests have left the hosts."""
    assert ran.status in (0, 1), ran
    rows = takewhile(lambda line: "  " in line, ran.out.splitlines()[1:])
    return [row.split()[0] for row in rows]


@on_current
def test_hosts_option_works_before_or_after_task_name_and_defaults_to_inventory(bed):
    assert parse_status_hosts(bed.fab("status", "-H", "host1,host3")) == ["host1", "host3"]
    assert parse_status_hosts(bed.fab("-H", "host3,host1", "status")) == ["host3", "host1"]
    assert parse_status_hosts(bed.fab("status")) == ["host1", "host2", "host3"]
    assert parse_status_hosts(bed.fab("status", "-H", "root@host2:22")) == ["host2"]
    assert parse_status_hosts(bed.fab("status", "-H", f"ops@{NET}.13:22")) == ["host3"]


@on_current
def test_inventory_is_found_by_option_environment_or_parent_folder(bed, tmp_path):
    elsewhere = {"inventory": None, "program": bed.overweave, "cwd": tmp_path}
    option = ("--inventory", str(bed.inventory))
    assert parse_status_hosts(bed.fab("status", *option, **elsewhere)) == ["host1", "host2", "host3"]
    assert parse_status_hosts(bed.fab("status", "-H", "host2", *option, **elsewhere)) == ["host2"]
    assert parse_status_hosts(bed.fab("status", **elsewhere | {"inventory": bed.inventory})) == [
        "host1",
        "host2",
        "host3",
    ]
    # The inventory of a lab is found by itself, from here up.
    (tmp_path / "inventory").mkdir()
    (tmp_path / "inventory/lab.yml").write_text(bed.inventory.read_text())
    (tmp_path / "deeper").mkdir()
    elsewhere["cwd"] = tmp_path / "deeper"
    assert parse_status_hosts(bed.fab("status", **elsewhere)) == ["host1", "host2", "host3"]


@on_current
def test_status_works_without_inventory(bed, tmp_path):
    elsewhere = {"inventory": None, "program": bed.overweave, "cwd": tmp_path}
    ran = bed.fab("-i", str(bed.lab.key), "status", "-H", f"root@{NET}.11,root@{NET}.12:22", **elsewhere)
    assert parse_status_hosts(ran) == [f"{NET}.11", f"{NET}.12"]


@pytest.mark.long
def test_deploy_works_with_ssh_aliases_and_jump_host(clean, gate, ssh_config, images):
    """The docker_gwbridge that the deployment causes must not shadow the route to the jump host."""
    option = ("-S", str(ssh_config))
    ran = clean.deploy("-H", "alpha,beta", *option, inventory=images)
    assert ran.status == 0, ran
    assert "2 of 2 directed pairs green on overweave" in ran.out
    assert clean.deploy("-H", "alpha,beta", *option, inventory=images).out == NOTHING_TO_DO
    status = clean.fab("status", "-H", "alpha,beta", *option, inventory=images).out
    assert f"beta   20.10.5+dfsg1 up  {NET}.12  yes         1 of 1" in status
    bridge = "docker network inspect docker_gwbridge -f '{{(index .IPAM.Config 0).Subnet}}'"
    assert {clean.do(name, bridge) for name in ("host1", "host2")} == {"192.168.252.0/22\n"}
    gate()
    # By their own names the same hosts, with one more, are the same overlay.
    assert ALL_PAIRS_GREEN in clean.deploy().out
    clean.fab("destroy-overlay", "--yes").ok()
    assert get_persistent_state(clean.state()) == get_persistent_state(clean.pristine)


@pytest.mark.long
@on_current
def test_sudo_user_can_deploy_and_destroy(clean):
    inventory = clean.wanted()
    inventory["ssh"]["user"] = "ops"
    path = clean.write("ops.yml", inventory)
    ran = clean.deploy(inventory=path)
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out
    assert clean.deploy(inventory=path).out == NOTHING_TO_DO
    # Root finds the same.
    assert clean.deploy().out == NOTHING_TO_DO
    clean.fab("destroy-overlay", "--yes", inventory=path).ok()
    assert get_persistent_state(clean.state()) == get_persistent_state(clean.pristine)


@on_current
def test_sudo_password_is_prompted_once_and_wrong_password_fails(bed):
    prompt = "Password for sudo on the hosts: "
    ask = ("--prompt-for-sudo-password", "status", "-H", "pwops@host1,pwops@host2")
    status, shown = run_in_terminal(bed, *ask, answers=[(prompt, SUDO_PASSWORD)])
    assert status in (0, 1), shown
    assert re.search(rf"host2  {re.escape(read_current_version())}\S+ up", shown), shown
    assert SUDO_PASSWORD not in shown
    status, shown = run_in_terminal(bed, *ask, answers=[(prompt, "wrong")])
    assert status == 3
    assert (
        "host1: sudo does not take the password of user pwops\n"
        "  -> try `sudo -v` as pwops on the host\n"
        "the same on host2\n"
    ) in shown


def test_declined_destroy_confirmation_changes_nothing(deployed):
    before = deployed.state()
    question = "This removes the overlay from host1, host2, host3. Go on? [y/N] "
    status, shown = run_in_terminal(deployed, "destroy-overlay", answers=[(question, "n")])
    assert status == 2
    assert shown.endswith(
        "overweave: not confirmed: nothing was changed\n"
        "  -> the same command asks again; --yes goes on without asking\n"
    )
    assert deployed.state() == before


@on_current
def test_fabric_task_runs_per_host_and_cluster_task_runs_once(bed, fabfile):
    options = ("-i", str(bed.lab.key), "-H", f"root@{NET}.11,root@{NET}.12")
    ran = bed.run(*options, "each", "whole", cwd=fabfile)
    assert ran.status == 0, ran
    assert sorted(ran.out.splitlines()) == [
        f"each {NET}.11 host1",
        f"each {NET}.12 host2",
        f"whole root@{NET}.11,root@{NET}.12",
    ]


@pytest.mark.long
@on_current
def test_documented_fabfile_runs_custom_task_then_deploys(clean, images, tmp_path):
    (tmp_path / "fabfile.py").write_text(DOCUMENTED_FABFILE)
    options = ("-i", str(clean.lab.key), "-H", f"root@{NET}.11,root@{NET}.12")
    ran = clean.run("uptime", "deploy-overlay", "release", *options, cwd=tmp_path, inventory=images).ok()
    assert ran.out.partition("2 of 2 directed pairs green")[0].count("load average") == 2
    assert NOTHING_TO_DO in ran.out


@on_current
def test_command_after_double_dash_runs_on_every_host(bed):
    options = ("-i", str(bed.lab.key), "-H", f"root@{NET}.11,root@{NET}.12")
    ran = bed.run(*options, "--", "hostname")
    assert (ran.status, ran.out) == (0, "host1\nhost2\n")
