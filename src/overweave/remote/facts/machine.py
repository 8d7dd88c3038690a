"""Facts that only preflight needs: a host's kernel, routing, firewall, disks, clock, names and units."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import field

from overweave.agent.model.docker_insides import DATA_ROOT
from overweave.core.command import query
from overweave.core.frozen import frozen
from overweave.core.model import ANCHOR_LABEL
from overweave.core.protocols import Clock, Reader

from .base.question import ask_all, make_stdout_question, make_success_question
from .docker.engine import Engine
from .docker.hidden_anchors import make_drivers_question
from .host import HostFacts
from .installed import openings
from .net import firewall, firewalld_reload, forwarding, vxlan_devices
from .net.firewall import Firewall
from .net.firewalld_reload import FirewalldReloadFacts
from .net.forwarding import Forwarding
from .net.routing import ExpectedRoute, RouteLookups, Routing
from .net.vxlan_devices import VxlanDevice
from .system import disks, dns, kernel, systemd
from .system.disks import Disk
from .system.dns import DnsFacts
from .system.kernel import Kernel
from .system.systemd import EngineUnitState

DATE = make_stdout_question(query("date", "+%s.%N"))
WIREGUARD_LINK_KIND = {"wg": "type wireguard"}


@frozen
class ClockReading:
    """A measurement of a host's clock against this machine's monotonic clock.

    The monotonic clock starts at any value, so only the difference of two readings has a meaning.

    - ``ahead``: the host's clock minus the monotonic clock, in seconds.
    - ``give``: the measurement's uncertainty in seconds, in either direction.
    """

    ahead: float
    give: float


def parse_clock(date_output: str, sent_at: float, received_at: float) -> ClockReading | None:
    """Compute a host's clock offset from the output of date(1), or return None if the output is not a time.

    ``sent_at`` and ``received_at`` are times of the local monotonic clock.
    """
    # Not every `date` knows nanoseconds.
    if not (seconds := re.match(r"[0-9]{1,12}(\.[0-9]{1,9})?(?![0-9])", date_output, re.ASCII)):
        return None
    return ClockReading(float(seconds[0]) - (sent_at + received_at) / 2, (received_at - sent_at) / 2)


@frozen
class Machine:
    """A host's kernel, firewall, disks, clock, DNS, units and routing, which only the checks before a
    deployment need.

    - ``clock``: a measurement of the host's clock; None if its time can't be read.
    - ``names``: the facts about DNS.
    - ``lacks_textfile_folder``: whether the folder for the monitor's metrics file is missing.
    - ``lacks_rules_in``: the parts of the firewall that have lost rules which Overweave added.
    - ``reload``: the facts that decide whether a reload of firewalld deletes Docker's rules.
    - ``no_wireguard``: the reason why the kernel refuses a WireGuard link; "" if it does not refuse, or was
      not asked.
    - ``former_drivers``: the storage drivers of hidden anchors, on an engine that lists none.
    """

    kernel: Kernel
    firewall: Firewall
    disks: tuple[Disk, ...]
    clock: ClockReading | None
    names: DnsFacts
    services: tuple[EngineUnitState, ...]
    routing: Routing = field(default_factory=Routing)
    vxlans: tuple[VxlanDevice, ...] = ()
    lacks_textfile_folder: bool = False
    lacks_rules_in: tuple[str, ...] = ()
    reload: FirewalldReloadFacts = field(default_factory=FirewalldReloadFacts)
    no_wireguard: str = ""
    forwarding: Forwarding = field(default_factory=Forwarding)
    former_drivers: frozenset[str] = frozenset()


def get_docker_data_root(host: HostFacts) -> str:
    """Return the data directory of a host's engine, or Docker's default if it is unknown."""
    return (host.engine.root if isinstance(host.engine, Engine) else "") or DATA_ROOT


def gather_machine(
    reader: Reader,
    host: HostFacts,
    *,
    clock: Clock,
    flows: Sequence[ExpectedRoute] = (),
    textfile: str = "",
    tunnel: bool = False,
) -> Machine:
    """Gather a host's kernel, firewall, disks, clock, DNS, units and routing for the checks before a
    deployment.

    This takes one round trip, or two if one of ``flows`` takes an unexpected route. ``textfile`` is the
    folder for a monitor's metrics. ``tunnel`` says whether the fleet wants a WireGuard tunnel. Raises
    `ConnectionProblem` if the host can't be reached.
    """
    interface_names = [i.name for i in host.interfaces.all if i.addresses and not i.is_dockers]
    kernel_question = kernel.question(interface_names)
    in_containerd = isinstance(host.engine, Engine) and host.engine.in_containerd
    disk_question = disks.question(get_docker_data_root(host), in_containerd=in_containerd)
    lookups = RouteLookups(flows)
    folders = [make_success_question(query("test", "-d", textfile))] if textfile else []
    # A module that exists may not load, as in RHEL's FIPS mode. Only a trial shows it, and that loads it.
    needs_wireguard_test = tunnel and host.tunnel.tools.kernel and not host.tunnel.running
    trials = (
        [make_stdout_question(kernel.build_link_test_query(WIREGUARD_LINK_KIND))]
        if needs_wireguard_test
        else []
    )
    storage = host.engine.storage if isinstance(host.engine, Engine) else ""
    lacks_anchors = storage and host.before and not any(ANCHOR_LABEL in c.labels for c in host.containers)
    hidden = [make_drivers_question(get_docker_data_root(host))] if lacks_anchors else []
    sent_at = clock.monotonic()
    answers = ask_all(
        reader,
        DATE,
        kernel_question,
        firewall.question,
        forwarding.question,
        disk_question,
        dns.question,
        systemd.question,
        vxlan_devices.question,
        *lookups.questions,
        *folders,
        *([openings.missing_rules_question] if host.openings else []),
        firewalld_reload.question,
        *trials,
        *hidden,
    )
    received_at = clock.monotonic()
    return Machine(
        kernel=answers[kernel_question],
        firewall=answers[firewall.question],
        disks=answers[disk_question],
        clock=parse_clock(answers[DATE], sent_at, received_at),
        names=answers[dns.question],
        services=answers[systemd.question],
        routing=lookups.gather_routing(reader, answers),
        vxlans=answers[vxlan_devices.question],
        lacks_textfile_folder=not all(answers[folder] for folder in folders),
        lacks_rules_in=answers[openings.missing_rules_question] if host.openings else (),
        forwarding=answers[forwarding.question],
        reload=answers[firewalld_reload.question],
        former_drivers=frozenset(name for question in hidden for name in answers[question]) - {storage},
        no_wireguard="".join(
            kernel.parse_link_errors(answers[trial], WIREGUARD_LINK_KIND).get("wg", "") for trial in trials
        ),
    )
