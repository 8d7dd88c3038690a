"""One import gives a user's fabfile all tasks, and its own keep Fabric's rules. No host is contacted."""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from overweave.cli.collection import collect

ROOT = Path(__file__).parents[3]
FAB = Path(sys.executable).with_name("fab")
DOCUMENTED = "\n".join(
    textwrap.dedent(block)
    for block in re.findall(r"(?m)^    from .*\n(?:    .*\n|\n)+", (ROOT / "docs/fabfile.md").read_text())
)
OWN = """
from fabric import task
from invoke import Collection
import overweave.cli.fabfile
from overweave.cli import runbook

@task(aliases=["b"])
def build(c, image="", host="", json=False):
    print("build", getattr(c, "host", "here"), image, host, json)

@task(default=True)
def status(c):
    print("my status")

@runbook.cluster_task(pre=[status], post=[status])
def whole(c):
    print("whole", *c.host_names)

@task
def wrongly(c):
    runbook.status(c)

ns = Collection(build, status, whole, wrongly, Collection("lab", mine=status))
"""
RELEASED = """
import sys
from pathlib import Path
from fabric.main import program
from overweave.cli.collection import collect
from overweave.cli.program import adopt

adopt(program)
ns = collect(Path(__file__).parent, sys.argv[1:])
"""


@pytest.fixture
def fab(tmp_path):
    def run(fabfile, typed, status=0, **more):
        (tmp_path / "fabfile.py").write_text(fabfile)
        (below := tmp_path / "below").mkdir(exist_ok=True)
        more = {"cwd": below, "env": {"HOME": str(tmp_path)}, "start_new_session": True, "input": ""} | more
        done = subprocess.run((FAB, *typed.split()), capture_output=True, text=True, **more)
        assert done.returncode == status, done
        assert "Traceback" not in done.stderr
        return done.stdout + done.stderr

    return run


def names(listed):
    return set(re.findall(r"^  ([a-z][a-z.-]+)(?: |$)", listed, re.MULTILINE))


def test_the_documented_fabfile_has_all_tasks_its_own_and_its_runbooks(fab, tmp_path):
    (tmp_path / "playbooks").mkdir()
    runbook = (ROOT / "playbooks/add_host.py").read_text().replace('name="add-host"', 'name="mine"')
    (tmp_path / "playbooks/mine.py").write_text(runbook)
    assert names(fab(DOCUMENTED, "--list")) == {
        *collect(ROOT).task_names,
        "uptime",
        "release",
        "runbook.mine",
    }
    assert {"deploy-overlay", "uptime"} <= names(fab(DOCUMENTED, ""))
    assert "Example: fab deploy-overlay -H" in fab(DOCUMENTED, "help deploy-overlay")
    assert "step 1 of" in fab(DOCUMENTED, "runbook.mine web3 --dry-run")


def test_tasks_run_in_the_order_of_the_command_line(fab):
    shown = fab(OWN, "build whole show-inventory -H web1,web2").splitlines()
    first = ["build web1   False", "build web2   False", "my status", "whole web1 web2", "my status"]
    assert shown[:5] == first
    assert "web2" in "".join(shown[5:])


def test_a_plain_task_keeps_its_own_flags(fab):
    assert fab(OWN, "b -i nginx -h db --json") == "build here nginx db True\n"
    assert "-i STRING, --image=STRING" in fab(OWN, "help build")


def test_the_users_names_win_and_help_runs_no_default_task(fab):
    assert fab(OWN, "status lab.mine") == "my status\n" * 2
    assert {"lab.mine", "lab.up"} <= names(fab(OWN, "--list"))
    assert fab(OWN, "help").startswith("Usage: fab TASK")


def test_a_task_of_the_fleet_that_a_plain_task_calls_says_what_to_do(fab):
    assert "call it only from a `@cluster_task`" in fab(OWN, "wrongly -H web1", status=2)


@pytest.mark.parametrize("settings", ["", "tasks: {executor_class: overweave.cli.executor.FleetExecutor}"])
def test_the_released_fabfile_works_with_and_without_its_fabric_yaml(fab, tmp_path, settings):
    if settings:
        (tmp_path / "fabric.yaml").write_text(settings)
    assert "web1" in fab(RELEASED, "show-inventory -H web1")


def test_the_password_for_sudo_is_asked_in_plain_words_also_from_a_pipe(fab):
    fabfile = f"{DOCUMENTED}\n@task\ndef mine(c): print(c.config.sudo.password)"
    shown = fab(fabfile, "mine --prompt-for-sudo-password", input="secret\n")
    assert shown.startswith("secret\n")
    assert "Password for sudo on the hosts: " in shown
    assert "set FABRIC_SUDO_PASSWORD" in fab(fabfile, "mine --prompt-for-sudo-password", status=2)


WITHOUT_LINUX = r"""
import errno, fcntl, importlib, os, pkgutil, re, select, signal, socket, time
import overweave

ONLY_LINUX = {
    socket: "AF_PACKET|AF_NETLINK|NETLINK_|PACKET_|ETH_P|SOCK_NONBLOCK|SOCK_CLOEXEC|MSG_ERRQUEUE|MSG_MORE|"
    "SO_(MARK|PEERCRED|PRIORITY|PASSCRED|BINDTODEVICE)|TCP_(QUICKACK|KEEPIDLE|USER_TIMEOUT|INFO|CORK)",
    os: "setns|unshare|CLONE_|pidfd_|memfd_|eventfd|sched_.etaffinity|O_PATH|O_TMPFILE|pipe2|splice|.*xattr",
    select: "(?i)epoll",
    signal: "SIGRT|SIGPWR|pidfd_",
    fcntl: "F_.ETPIPE_SZ|F_OFD_",
    time: "CLOCK_BOOTTIME|CLOCK_TAI",
    errno: "ENONET|ENOKEY|EREMOTEIO",
}
for module, pattern in ONLY_LINUX.items():
    for name in filter(re.compile(pattern).match, dir(module)):
        delattr(module, name)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)
for module in pkgutil.walk_packages(overweave.__path__, "overweave."):
    print(importlib.import_module(module.name).__name__)
"""


def test_every_module_imports_without_what_python_has_only_on_linux():
    """As on macOS. Reports import constants from the programs that run on hosts."""
    imported = subprocess.check_output((sys.executable, "-c", WITHOUT_LINUX), text=True).split()
    assert {"overweave.cli.overlay", "overweave.agent.sender", "overweave.cli.lab"} <= set(imported)
