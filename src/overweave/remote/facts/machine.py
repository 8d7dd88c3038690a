"""Facts that only preflight needs: a host's kernel, routing, firewall, disks, clock, names and units."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.protocols import Clock, Reader

from . import clock as clocks
from . import disks, dns, firewall, kernel, systemd, vxlan_devices
from .clock import Reading
from .disks import Disk
from .dns import Names
from .engine import Engine
from .firewall import Firewall
from .host import HostFacts
from .kernel import Kernel
from .question import ask_all
from .routing import Flow, RouteLookups, Routing
from .systemd import Service
from .vxlan_devices import VxlanDevice


@frozen
class Machine:
    """Facts of one host that only preflight needs. ``clock`` is None if the host's time can't be read."""

    kernel: Kernel
    firewall: Firewall
    disks: tuple[Disk, ...]
    clock: Reading | None
    names: Names
    services: tuple[Service, ...]
    routing: Routing = field(default_factory=Routing)
    vxlans: tuple[VxlanDevice, ...] = ()


def root_of(host: HostFacts) -> str:
    """The folder of a host's engine."""
    return (host.engine.root if isinstance(host.engine, Engine) else "") or "/var/lib/docker"


def gather_machine(reader: Reader, host: HostFacts, *, clock: Clock, flows: Sequence[Flow] = ()) -> Machine:
    """Ask a host in one round trip, or two if one of its ``flows`` takes an unexpected route. Raises
    `ConnectionProblem` if it can't be reached."""
    addressed = [i.name for i in host.interfaces.all if i.addresses and not i.is_dockers]
    of_kernel = kernel.question(addressed)
    in_containerd = isinstance(host.engine, Engine) and host.engine.in_containerd
    of_disks = disks.question(root_of(host), in_containerd=in_containerd)
    lookups = RouteLookups(flows)
    asked = clock.monotonic()
    answers = ask_all(
        reader,
        clocks.QUESTION,
        of_kernel,
        firewall.QUESTION,
        of_disks,
        dns.QUESTION,
        systemd.QUESTION,
        vxlan_devices.QUESTION,
        *lookups.questions,
    )
    answered = clock.monotonic()
    return Machine(
        kernel=answers[of_kernel],
        firewall=answers[firewall.QUESTION],
        disks=answers[of_disks],
        clock=clocks.parse_clock(answers[clocks.QUESTION], asked, answered),
        names=answers[dns.QUESTION],
        services=answers[systemd.QUESTION],
        routing=lookups.routing(reader, answers),
        vxlans=answers[vxlan_devices.QUESTION],
    )
