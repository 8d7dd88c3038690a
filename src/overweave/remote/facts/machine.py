"""Facts that only preflight needs: a host's kernel, routing, firewall, disks, clock, names and units."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import field

from overweave.core.command import query
from overweave.core.frozen import frozen
from overweave.core.protocols import Clock, Reader

from . import disks, dns, firewall, firewalld_reload, kernel, openings, systemd, vxlan_devices
from .disks import Disk
from .dns import Names
from .engine import Engine
from .firewall import Firewall
from .firewalld_reload import Reload
from .host import HostFacts
from .kernel import Kernel
from .question import ask_all, output_of, success_of
from .routing import Flow, RouteLookups, Routing
from .systemd import Service
from .vxlan_devices import VxlanDevice

DATE = output_of(query("date", "+%s.%N"))
WIREGUARD = {"wg": "type wireguard"}


@frozen
class Reading:
    """``ahead`` is the host's clock minus this machine's steady one, in seconds. The steady clock starts at
    any value, so only the difference of two readings has a meaning. A reading may be wrong by ``give``
    seconds either way."""

    ahead: float
    give: float


def parse_clock(date: str, asked: float, answered: float) -> Reading | None:
    """``asked`` and ``answered`` are moments of the steady clock. None if ``date`` is no time."""
    # Not every `date` knows nanoseconds.
    if not (seconds := re.match(r"[0-9]{1,12}(\.[0-9]{1,9})?(?![0-9])", date, re.ASCII)):
        return None
    return Reading(float(seconds[0]) - (asked + answered) / 2, (answered - asked) / 2)


@frozen
class Machine:
    """Facts of one host that only preflight needs. ``clock`` is None if the host's time can't be read.
    ``no_wireguard`` says why its kernel refuses a link of WireGuard, "" if it does not, or was not asked."""

    kernel: Kernel
    firewall: Firewall
    disks: tuple[Disk, ...]
    clock: Reading | None
    names: Names
    services: tuple[Service, ...]
    routing: Routing = field(default_factory=Routing)
    vxlans: tuple[VxlanDevice, ...] = ()
    lacks_textfile_folder: bool = False
    lacks_rules_in: tuple[str, ...] = ()
    reload: Reload = field(default_factory=Reload)
    no_wireguard: str = ""


def root_of(host: HostFacts) -> str:
    """The folder of a host's engine."""
    return (host.engine.root if isinstance(host.engine, Engine) else "") or "/var/lib/docker"


def gather_machine(
    reader: Reader,
    host: HostFacts,
    *,
    clock: Clock,
    flows: Sequence[Flow] = (),
    textfile: str = "",
    tunnel: bool = False,
) -> Machine:
    """Ask a host in one round trip, or two if one of its ``flows`` takes an unexpected route. Raises
    `ConnectionProblem` if it can't be reached. ``textfile`` is the folder for a monitor's metrics.
    ``tunnel``: the fleet wants one."""
    addressed = [i.name for i in host.interfaces.all if i.addresses and not i.is_dockers]
    of_kernel = kernel.question(addressed)
    in_containerd = isinstance(host.engine, Engine) and host.engine.in_containerd
    of_disks = disks.question(root_of(host), in_containerd=in_containerd)
    lookups = RouteLookups(flows)
    folders = [success_of(query("test", "-d", textfile))] if textfile else []
    # A module that exists may not load, as in RHEL's FIPS mode. Only a trial shows it, and that loads it.
    untried = tunnel and host.tunnel.tools.kernel and not host.tunnel.running
    trials = [output_of(kernel.links_query(WIREGUARD))] if untried else []
    asked = clock.monotonic()
    answers = ask_all(
        reader,
        DATE,
        of_kernel,
        firewall.question,
        of_disks,
        dns.question,
        systemd.question,
        vxlan_devices.question,
        *lookups.questions,
        *folders,
        *([openings.lacking] if host.openings else []),
        firewalld_reload.question,
        *trials,
    )
    answered = clock.monotonic()
    return Machine(
        kernel=answers[of_kernel],
        firewall=answers[firewall.question],
        disks=answers[of_disks],
        clock=parse_clock(answers[DATE], asked, answered),
        names=answers[dns.question],
        services=answers[systemd.question],
        routing=lookups.routing(reader, answers),
        vxlans=answers[vxlan_devices.question],
        lacks_textfile_folder=not all(answers[folder] for folder in folders),
        lacks_rules_in=answers[openings.lacking] if host.openings else (),
        reload=answers[firewalld_reload.question],
        no_wireguard="".join(kernel.links_made(answers[one], WIREGUARD).get("wg", "") for one in trials),
    )
