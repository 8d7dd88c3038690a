"""Tasks of the lab: real hosts on this machine, to try, test and break things."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

from invoke.exceptions import Exit

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.progress import Progress
from overweave.cli.report import terminal
from overweave.core.errors import UsageError
from overweave.inventory.vagrant import add_box
from overweave.lab import Lab, LabHost, faults, profiles
from overweave.lab.box import ensure_box
from overweave.lab.box_recipe import BOX_RECIPES
from overweave.lab.recipe import DEFAULT_ENGINE, RECIPES

NAME_HELP = {"name": "name of the lab; several can run side by side (default: lab)"}


def get_lab_inventory_path(name: str) -> Path:
    """Where a lab's inventory goes: inventory/lab.yml for the default lab, else inventory/lab-NAME.yml."""
    return Path("inventory") / ("lab.yml" if name == "lab" else f"lab-{name}.yml")


CHOSEN_NAME_HELP = {
    "name": "name of the lab (default: the one whose inventory $OVERWEAVE_INVENTORY names, else lab)"
}


def _choose_lab(name: str) -> Lab:
    """Load the local test lab with this name. For "", load the lab of $OVERWEAVE_INVENTORY, or else the
    default lab."""
    file = Path(os.environ.get("OVERWEAVE_INVENTORY", "")).name
    used = (lab.name for lab in Lab.all() if get_lab_inventory_path(lab.name).name == file)
    return Lab.load(name or next(used, "lab"))


def _split_comma_values(values: list[str] | None) -> list[str]:
    return [item.strip() for value in values or () for item in value.split(",")]


@cluster_task(
    help=NAME_HELP
    | {
        "engine": f"the hosts' Docker version: {', '.join(RECIPES)}, or a folder with dockerd and "
        "Docker's other programs, such as Docker's static download. Several, separated by commas, "
        f"are assigned to the hosts in turn (default: {DEFAULT_ENGINE})",
        "hosts": (
            "the number of hosts (default: an existing lab keeps its size, and a new lab gets 3 hosts, or "
            "one for each engine)"
        ),
        "subnet": "the IPv4 range of the lab's network (default: the next free range in 10.96.0.0/16)",
        "behind-nat": "put the last N hosts behind NAT, each with its own router that lets only ssh in",
        "like": f"make the hosts imitate other systems: {', '.join(profiles.PROFILE_NAMES)}. "
        "Use + to combine profiles on one host. Combinations that are separated by commas "
        f"are assigned to the hosts in turn (implies --engine {profiles.PROFILE_ENGINE})",
    },
    iterable=["engine", "like"],
)
def up(
    c: FleetContext,
    hosts: int = 0,
    name: str = "lab",
    subnet: str | None = None,
    engine: list[str] | None = None,
    behind_nat: int = 0,
    like: list[str] | None = None,
) -> None:
    """
    Start real Docker hosts on this machine.

    Needs root and Linux. Each host runs Debian with systemd, sshd and Docker. Writes inventory/lab.yml, which
    the other tasks then use by default. Debian 11 has Docker 20.10 with a cluster store in Consul, Debian 12
    the same with etcd alone, Debian 13 Docker 26 and its successor Docker 28, both without a cluster store.

    Example: overweave lab.up --hosts 3
    """
    progress = partial(Progress(), "")
    lab = Lab.up(
        name,
        hosts or None,
        subnet,
        _split_comma_values(engine),
        progress,
        behind_nat or None,
        _split_comma_values(like),
    )
    path = get_lab_inventory_path(name)
    path.parent.mkdir(exist_ok=True)
    lab.write_inventory(path)
    progress(f"{len(lab.hosts)} hosts are up; their inventory is {path}")
    host_list = ",".join(host.name for host in lab.hosts[:3])
    if name != "lab":
        terminal.console().print(f"to use this lab: export OVERWEAVE_INVENTORY={path}")
    terminal.console().print(f"next: overweave deploy-overlay -H {host_list}")


@cluster_task(name="list", read_only=True)
def list_(c: FleetContext) -> None:
    """
    Show all labs and their hosts.

    Example: overweave lab.list
    """
    labs = Lab.all()
    if not labs:
        terminal.console().print("no lab is running; `overweave lab.up --hosts 3` starts one")
        return
    table = terminal.create_plain_table("lab", "host", "engine", "address", "power")
    for lab in labs:
        for host in lab.hosts:
            address = f"{host.address} (its router)" if host.behind_nat else host.address
            engine = (
                f"{host.given_engine}, like {profiles.format_profiles(host.profiles)}"
                if host.profiles
                else host.given_engine
            )
            table.add_row(lab.name, host.name, engine, address, "on" if host.running else "OFF")
    terminal.console().print(table)


@cluster_task(name="run", help=CHOSEN_NAME_HELP | {"host": "a host of the lab"})
def run_(c: FleetContext, host: str, name: str = "") -> None:
    """
    Run a command as root on a lab host.

    Write the command after two dashes. The task ends with the command's exit code.

    Example: overweave lab.run host1 -- docker ps
    """
    if not c.remainder:
        raise UsageError("no command was given", hint="write it after two dashes: lab.run host1 -- docker ps")
    result = _choose_lab(name).host(host).run(("sh", "-c", c.remainder))
    sys.stdout.write(result.stdout)
    sys.stderr.write(result.stderr)
    if result.status:
        raise Exit(code=result.status)


@cluster_task(help=NAME_HELP)
def down(c: FleetContext, name: str = "lab") -> None:
    """
    Remove a lab and everything it made on this machine.

    Example: overweave lab.down
    """
    Lab.load(name).down(partial(Progress(), ""))
    get_lab_inventory_path(name).unlink(missing_ok=True)


@cluster_task(
    help={
        "suite": f"release of Debian: {', '.join(BOX_RECIPES)}",
        "mirror": (
            "the address of the Debian mirror to build from; the box then gets the release without its "
            "updates"
        ),
    },
)
def box(c: FleetContext, suite: str, mirror: str = "") -> None:
    """
    Build a Vagrant box from Debian's packages, and add it.

    The box is for libvirt. Needs root and Linux on amd64, and a mirror of Debian, but nothing else from the
    Internet. A box of the same recipe is not built again. Its container images are stored beside it, with an
    inventory that names them.

    Example: overweave lab.box bullseye
    """
    progress = partial(Progress(), "")
    box_image, new = ensure_box(suite, progress, mirror)
    progress(f"adding {box_image.name} {box_image.version} to the boxes of Vagrant")
    added = add_box(box_image.name, box_image.version, box_image.catalog)
    console = terminal.console()
    if not (new or added):
        console.print(f"nothing to do: {box_image.name} {box_image.version} is built and added")
    console.print(
        f"next: (cd vagrant && OVERWEAVE_BOX={box_image.name} vagrant up --provider=libvirt)\n"
        f"      overweave deploy-overlay --vagrant --inventory {box_image.inventory}"
    )


def _parse_protocol_and_port(text: str) -> tuple[str, int]:
    match = re.fullmatch(r"(tcp|udp)/([0-9]{1,5})", text)
    if not match or not 0 < int(match[2]) < 65536:
        raise UsageError(f"'{text}' is not a port", hint="write it as udp/4789 or tcp/7946")
    return match[1], int(match[2])


def _resolve_peer_address(text: str, lab: Lab) -> str:
    """Return the source IP address that other hosts see for the lab host named ``text``. An IP address is
    returned unchanged."""
    address_by_name = {
        h.name: h.address if h.behind_nat else str(lab.spec.get_eth0_address(h.number)) for h in lab.hosts
    }
    try:
        return str(IPv4Address(address_by_name.get(text.strip(), text.strip())))
    except ValueError:
        raise UsageError(
            f"'{text}' is neither an address nor a host of the lab", hint="`overweave lab.list` shows both"
        ) from None


@cluster_task(
    help=CHOSEN_NAME_HELP
    | {
        "host": "a host of the lab",
        "kill-engine": "SIGKILL the engine: systemd starts it again",
        "power-off": "cut the power at once, without a sync",
        "power-on": "boot the host again",
        "drop": "drop all packets from and to a port, as in udp/4789",
        "peer": "limit --drop to packets from and to this host or address",
        "cut": "drop all packets from and to this host or address, or several with commas",
        "loss": "lose this percentage of outgoing packets",
        "delay": "delay outgoing packets by so many milliseconds",
        "mtu": "set the MTU of the host's eth0",
        "clear": "undo drops, cuts, loss, delay and MTU",
    },
)
def fault(
    c: FleetContext,
    host: str,
    name: str = "",
    kill_engine: bool = False,
    power_off: bool = False,
    power_on: bool = False,
    drop: str | None = None,
    peer: str | None = None,
    cut: str | None = None,
    loss: float = 0.0,
    delay: float = 0.0,
    mtu: int = 0,
    clear: bool = False,
) -> None:
    """
    Break a lab host in ways that can be undone.

    Faults add up: each stays until --clear, or until the host is powered off.

    Example: overweave lab.fault host1 --drop udp/4789
    """
    lab = _choose_lab(name)
    target = lab.host(host)
    done = []

    def apply_fault_if(wanted: bool, what: str, act: Callable[[LabHost], None]) -> None:
        """If ``wanted``, run ``act`` on the lab host, and add ``what`` to the printed summary."""
        if wanted:
            act(target)
            done.append(what)

    apply_fault_if(clear, "cleared", faults.clear_faults)
    apply_fault_if(power_on, "powered on", faults.power_on)
    apply_fault_if(kill_engine, "engine killed", faults.kill_engine)
    if drop:
        protocol, port = _parse_protocol_and_port(drop)
        only = _resolve_peer_address(peer, lab) if peer else None
        between = f" from and to {only}" if only else ""
        apply_fault_if(
            True,
            f"{drop} dropped{between}",
            lambda lab_host: faults.drop_port(lab_host, protocol, port, only),
        )
    if cut:
        words = [word.strip() for word in cut.split(",")]
        # Hosts in a cloud also reach each other at their NAT addresses.
        outer = (lab_host.address for lab_host in lab.hosts if lab_host.name in words)
        peers = list(dict.fromkeys([*(_resolve_peer_address(word, lab) for word in words), *outer]))
        apply_fault_if(
            True, f"cut off from {', '.join(peers)}", lambda lab_host: faults.cut_off_peers(lab_host, *peers)
        )
    slow = bool(loss or delay)
    link = f"loses {loss:g} % of its packets, delays them by {delay:g} ms"
    apply_fault_if(
        slow, link, lambda lab_host: faults.apply_netem(lab_host, loss_percent=loss, delay_ms=delay)
    )
    apply_fault_if(bool(mtu), f"MTU {mtu}", lambda lab_host: faults.set_mtu(lab_host, mtu))
    apply_fault_if(power_off, "powered off", faults.power_off)
    if not done:
        raise UsageError("choose a fault", hint="`overweave --help lab.fault` lists them")
    terminal.console().print(f"{host}: {', '.join(done)}")
    if undo := "--power-on" if power_off else "--clear" if drop or cut or slow or mtu else "":
        named = "" if lab.name == "lab" else f" --name {lab.name}"
        terminal.console().print(f"undo: overweave lab.fault {host} {undo}{named}")
