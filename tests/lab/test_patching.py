"""Upgrades on Ubuntu, where they restart units and make systemd execute itself anew."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import birds, drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for
from overweave.remote.ask_systemd import ASK_SYSTEMD

pytestmark = pytest.mark.lab

# The shell of the command's unit has the C library mapped, so needrestart finds that unit outdated.
UPGRADE = "apt-get -qq -y -o DPkg::Lock::Timeout=60 install --reinstall libc6"
COMMANDS = {
    "apt": UPGRADE,
    "apt-through-sudo": f"sudo {UPGRADE}",
    "systemd-anew": "for _ in $(seq 30); do systemctl daemon-reexec || :; done",
}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("patching"), ["ubuntu"]) as bed:
        site = Project(bed, "site")
        site.write({"compose.yaml": SERVER + "services: {web: {<<: *server, command: sleep 1d}}"})
        site.up("--open-firewall", "--encrypt", "--monitor", *site.place(web=3)).ok()
        birds.add_apt_source(bed, "host3", "libc-bin")
        site.on(3, "apt-get -qq update")
        yield site


def maintain_host(project, host, *options):
    """Run the runbook, and switch the host on again: a lab host that reboots stays off."""
    words = ("runbook.maintain-host", host.address, *options, *project.hosts, "--yes")
    with ThreadPoolExecutor() as pool:
        maintenance = pool.submit(project.bed.run, *words, seconds=900)
        wait_for(lambda: maintenance.done() or not host.running, 600, "the reboot")
        assert not host.running, maintenance.result()
        drill.power_on_hosts([host])
    return maintenance.result()


@pytest.mark.parametrize("command", COMMANDS.values(), ids=COMMANDS)
def test_command_runs_once_and_to_its_end_before_the_reboot(site, command):
    site.on(3, "rm -f /root/notes")
    noted = f"echo began >> /root/notes && {command} && echo ended >> /root/notes"
    maintain_host(site, site.bed.hosts[2], "--run", noted).ok()
    assert site.on(3, "cat /root/notes") == "began\nended\n"
    assert site.list_containers().keys() == {"web@3"}


def test_question_to_systemd_gets_its_answer_while_systemd_executes_itself_anew(site):
    ask = "ask_systemd is-active docker.service || :; ask_systemd is-active none.service || :"
    for _ in range(5):
        script = f"{ASK_SYSTEMD}systemctl daemon-reexec & while {ask}; kill -0 $!; do :; done"
        answers = site.on(3, script).split()
        assert (set(answers[::2]), set(answers[1::2])) == ({"active"}, {"inactive"})


def test_unattended_upgrade_restarts_units_of_ours_but_no_container(site):
    """Docker requires some of our units, and would restart with them."""
    with site.expect_restarts():
        restarted = site.on(3, f"DEBIAN_FRONTEND=noninteractive {UPGRADE} 2>&1")
        assert "overweave-monitor.service" in restarted
        wait_for(lambda: site.bed.run("check", *site.hosts).status == 0, 180, "a green check")
