"""Options that many tasks share: their values, their groups and their help."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from enum import Enum

from invoke.exceptions import Exit

from overweave.checks.proof.choice import ALL_CHECK_NAMES, DEFAULT_CHECK_TIMEOUT
from overweave.core.frozen import frozen

EXIT_NOT_PROVEN = 1
"""Exit code if the work was done, and its result is a failure."""
PROOF_REPORT_HELP = {
    "json": "write the result as JSON to this file; - for stdout",
    "junit": "write the proof (which tests passed or failed) as JUnit XML to this file, for CI; - for stdout",
    "prometheus": "write the proof as metrics to this file, for node_exporter's textfile collector; "
    "- for stdout",
    "html": "write the proof as a page to this file, for a browser; - for stdout",
}

INVENTORY = {
    "inventory": (
        "the inventory file, or - for standard input. The default is $OVERWEAVE_INVENTORY, then the "
        "inventory of a running lab, then, without -H, inventory/overweave.yml"
    )
}
FLEET = INVENTORY | {"yes": "don't ask for confirmation"}
WANTED = {
    "network": "name of the overlay network (default: overweave)",
    "subnet": "the network's IPv4 subnet, as in 10.211.0.0/16",
    "mtu": (
        "the MTU between the hosts in bytes; containers get this minus the headers, which take 50 "
        "bytes with plain VXLAN"
    ),
    "replace-network": "replace an existing network that has the same name but different settings",
    "encrypt": (
        "connect the hosts by an encrypted tunnel, with the whole overlay inside (WireGuard); the default "
        "if hosts talk over public addresses"
    ),
    "no-encrypt": "add no tunnel, even between public addresses; the hosts remember that",
    "install-docker": (
        "install Docker and Compose with the package manager on hosts that lack them; they are never removed"
    ),
    "monitor": "install a service on each host that keeps probing the network and serves Prometheus metrics",
    "no-monitor": "remove the hosts' monitors",
    "open-firewall": "add the rules that the network needs to each host's firewall, and keep them up to date",
    "ipv6": "give containers IPv6 addresses, too; needs the routed backend",
    "mode": (
        "how a routed network carries packets between hosts: vxlan, direct or flannel (default: "
        "flannel if the hosts run it, else vxlan)"
    ),
    "backend": "how the network is built: consul, etcd, swarm or routed. The default, auto, picks a "
    "backend that all hosts support",
}
GONE = {
    "address": (
        "the address that the dead host's Docker engine advertised; needed if the other hosts don't "
        "know the host by name"
    )
}
BATCH = {
    "batch": (
        "how many Docker engines restart at once, as in 1 or 25%. They and their containers must work "
        "again before the next batch starts"
    )
}
HELP = {
    **FLEET,
    **WANTED,
    **BATCH,
    **PROOF_REPORT_HELP,
    "accept-new-host-keys": "write unknown ssh host keys to known_hosts instead of refusing them",
    "wait-lock": (
        "how many seconds to wait if another Overweave run has locked the hosts (default: 0). If that "
        "run is read-only, a task that changes hosts always allows it at least 120 s to finish"
    ),
    "skip-unreachable": "change the hosts that answer, and the others in a later run (swarm or routed)",
    "risk-quorum": "stop a member of a cluster while another is down or sick; --yes does not allow that",
    "compose": "create the networks of this Compose file on all hosts; repeat the option for more projects",
    "dry-run": "print the plan, and change nothing",
    "from-step": "resume a runbook.* task at this step; when it stops, it prints the step to resume at",
    "check": (
        "run only the checks whose name matches this regular expression. The names are "
        f"{', '.join(ALL_CHECK_NAMES)}. The underlay checks run between the hosts themselves, 'vxlan' tests "
        "that packets cross the VXLAN interface, 'isolation' that other overlays are unreachable, and "
        "'clear' that an encrypted network sends no cleartext"
    ),
    "exclude": "skip checks whose name matches this regular expression",
    "timeout": f"seconds that one check waits for an answer (default: {DEFAULT_CHECK_TIMEOUT:g})",
    "repeat": "how many times to run the test; every run must pass (default: 1)",
    "new-containers": (
        "test between newly started containers, instead of the sleeping containers (anchors) that "
        "Overweave keeps on the hosts"
    ),
}
"""The help of options with these names, for tasks that have no other."""


class Verbosity(Enum):
    """How much a run prints besides its result and its errors, as --quiet and --verbose say."""

    QUIET = 0
    PROGRESS = 1
    VERBOSE = 2


VERBOSITY = ContextVar("LOUDNESS", default=Verbosity.PROGRESS)


@dataclass
class RunbookRecord:
    """What a runbook with --json has done: the state of each step, and the reports of the tasks in them."""

    steps: dict[str, str] = field(default_factory=dict)
    reports: list[object] = field(default_factory=list)


RUNBOOK_RECORD: ContextVar[RunbookRecord | None] = ContextVar("runbook", default=None)
TO_RUNBOOK = "\0runbook"
"""Stands for the `RunbookRecord` where the file of a JSON report is named. No file can have this name."""


def find_runbook_target() -> str | None:
    """Return where the JSON report of a runbook's task goes; None unless the runbook writes a report."""
    return TO_RUNBOOK if RUNBOOK_RECORD.get() else None


@frozen
class Options:
    """A group of shared command-line options, and their values in a run.

    A task offers a group's options by making the group the default of its parameter ``options``, and receives
    their values in that parameter. The groups are defined below. Each field that is not listed here holds the
    value of the option with its name.

    - ``names``: the names of the options in the group.
    - ``task``: the name of the running task.
    """

    names: tuple[str, ...] = ()
    task: str = ""
    inventory: str | None = None
    accept_new_host_keys: bool = False
    wait_lock: float = 0.0
    network: str | None = None
    subnet: str | None = None
    mtu: int = 0
    backend: str = ""
    ipv6: bool = False
    mode: str = ""
    encrypt: bool = False
    no_encrypt: bool = False
    install_docker: bool = False
    monitor: bool = False
    no_monitor: bool = False
    replace_network: bool = False
    open_firewall: bool = False
    skip_unreachable: bool = False
    dry_run: bool = False
    yes: bool = False
    risk_quorum: bool = False
    json: str | None = None
    junit: str | None = None
    prometheus: str | None = None
    html: str | None = None
    svg: str | None = None

    def plus(self, *names: str) -> Options:
        """Return a new option group with this group's option names and ``names``."""
        return Options(tuple(dict.fromkeys(self.names + names)))

    @property
    def files(self) -> dict[str, str]:
        """The requested report files, by the name of their option, such as json or junit."""
        return {name: file for name in (*PROOF_REPORT_HELP, "svg") if (file := getattr(self, name))}


HOSTS = Options(("inventory", "accept_new_host_keys"))
READING = HOSTS.plus("json")
READING_NETWORK = READING.plus("network")
CHECKING = READING.plus("wait_lock")
"""The options of a task that locks the hosts, as every task with ``--wait-lock`` does."""
ROTATING = CHECKING.plus("dry_run")
"""The options of a change that disturbs nothing, and so needs no confirmation."""
CHANGING = ROTATING.plus("yes")
CHECKING_NETWORK, CHANGING_NETWORK = CHECKING.plus("network"), CHANGING.plus("network")
RESTARTING, RESTARTING_NETWORK = CHANGING.plus("risk_quorum"), CHANGING_NETWORK.plus("risk_quorum")
"""The options of a change that may stop the members of a cluster, as with their engines."""


def make_runbook_options(
    task: str, inventory: str | None, yes: bool, dry_run: bool = False, *, risk_quorum: bool = False
) -> Options:
    """Build the `Options` for a runbook step that changes hosts, but has no command-line task of its own to
    parse them."""
    return replace(
        CHANGING,
        task=task,
        inventory=inventory,
        yes=yes,
        dry_run=dry_run,
        risk_quorum=risk_quorum,
        json=find_runbook_target(),
    )


def exit_unless(passed: object) -> None:
    """Exit with code 1 (`EXIT_NOT_PROVEN`) unless ``passed`` is true."""
    if not passed:
        raise Exit(code=EXIT_NOT_PROVEN)
