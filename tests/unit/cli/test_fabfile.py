"""Tests that one import gives a user's fabfile all tasks, while the user's tasks keep Fabric's rules.

No host is contacted.
"""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[3]
FAB = Path(sys.executable).with_name("fab")
DOCUMENTED_FABFILE = "\n".join(
    textwrap.dedent(block)
    for block in re.findall(
        r"(?m)^    from .*\n(?:    .*\n|\n)+", (ROOT / "docs/contributing/extend.md").read_text()
    )
)
USER_FABFILE = """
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


def parse_task_names(listed):
    return set(re.findall(r"^  ([a-z][a-z.-]+)(?: |$)", listed, re.MULTILINE))


def test_documented_fabfile_lists_builtin_tasks_user_tasks_and_runbooks(fab, tmp_path):
    (tmp_path / "playbooks").mkdir()
    runbook = (ROOT / "playbooks/add_host.py").read_text().replace('name="add-host"', 'name="mine"')
    (tmp_path / "playbooks/mine.py").write_text(runbook)
    assert parse_task_names(fab(DOCUMENTED_FABFILE, "--list all")) == {
        *collect(ROOT).task_names,
        "uptime",
        "release",
        "runbook.mine",
    }
    assert {"deploy-overlay", "uptime"} <= parse_task_names(fab(DOCUMENTED_FABFILE, ""))
    assert "Example: overweave deploy-overlay -H" in fab(DOCUMENTED_FABFILE, "help deploy-overlay")
    assert "step 1 of" in fab(DOCUMENTED_FABFILE, "runbook.mine web3 --dry-run")


def test_tasks_run_in_the_order_of_the_command_line(fab):
    shown = fab(USER_FABFILE, "build whole show-inventory -H web1,web2").splitlines()
    first = ["build web1   False", "build web2   False", "my status", "whole web1 web2", "my status"]
    assert shown[:5] == first
    assert "web2" in "".join(shown[5:])


def test_plain_fabric_task_keeps_own_flags(fab):
    assert fab(USER_FABFILE, "b -i nginx -h db --json") == "build here nginx db True\n"
    assert "-i STRING, --image=STRING" in fab(USER_FABFILE, "help build")


def test_user_tasks_override_builtin_tasks_and_help_does_not_run_default_task(fab):
    assert fab(USER_FABFILE, "status lab.mine") == "my status\n" * 2
    assert {"lab.mine", "lab.up"} <= parse_task_names(fab(USER_FABFILE, "--list all"))
    assert {"lab.mine", "lab.up"} & parse_task_names(fab(USER_FABFILE, "--list")) == {"lab.mine"}
    assert fab(USER_FABFILE, "help").startswith("Overweave: ")


def test_calling_cluster_task_from_ordinary_fabric_task_fails_with_hint(fab):
    assert "call it only from a `@cluster_task`" in fab(USER_FABFILE, "wrongly -H web1", status=2)


def test_sudo_password_prompt_reads_from_pipe(fab):
    fabfile = f"{DOCUMENTED_FABFILE}\n@task\ndef mine(c): print(c.config.sudo.password)"
    shown = fab(fabfile, "mine --prompt-for-sudo-password", input="secret\n")
    assert shown.startswith("secret\n")
    assert "Password for sudo on the hosts: " in shown
    assert "set FABRIC_SUDO_PASSWORD" in fab(fabfile, "mine --prompt-for-sudo-password", status=2)


NON_LINUX_IMPORT_SCRIPT = r"""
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


def test_every_module_imports_without_linux_only_apis():
    """As on macOS. Reports import constants from the programs that run on hosts."""
    imported = subprocess.check_output((sys.executable, "-c", NON_LINUX_IMPORT_SCRIPT), text=True).split()
    assert {
        "overweave.cli.commands.deploy",
        "overweave.agent.probe.sender",
        "overweave.cli.commands.lab",
    } <= set(imported)


def test_fabfiles_own_deploy_task_keeps_its_name(fab):
    fabfile = "import fabric, overweave.cli.fabfile\n@fabric.task\ndef deploy(c): print('mine')\n"
    assert fab(fabfile, "deploy") == "mine\n"
    assert {"deploy", "deploy-overlay", "destroy-overlay"} <= parse_task_names(fab(fabfile, ""))
    assert "neither a number" in fab(fabfile, "plan --batch none", status=2)
