"""The command line of the benchmarks."""

from __future__ import annotations

import argparse
import compileall
import json
import os
import sys
import sysconfig
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path

from benchmarks import bed, deployments, inventories, process, soak
from benchmarks.deployments import AGAIN, DEPLOY, PROOF, Series
from benchmarks.picture import Line, draw
from benchmarks.targets import targets
from benchmarks.tools import (
    ANSIBLE,
    BEFORE,
    ENCRYPTED,
    FAB,
    OVERWEAVE,
    ROOT,
    ROUTED,
    TOOLS,
    ansible_folder,
    install_revision,
    parse_revision,
    tools_for,
)
from overweave.lab.recipe import DEFAULT_ENGINE, RECIPES

MODES = (
    "startup",
    "growth",
    "costs",
    "check",
    "monitor",
    "churn",
    "routed",
    "packets",
    "resolver",
    "policy",
    "networks",
    "up",
    "daily",
    "proxy",
    "releases",
    "start-first",
    "moves",
    "day-two",
)
CURVE = "3,10,25,50"
PICTURE = ROOT / "docs/speed.svg"
ABOUT = """\
How fast Overweave is, on lab hosts of this machine. Needs root, except for --inventory.

Without --soak, --curve and --inventory: a clean deployment, the same again, the proof of all pairs, the
reading of all gossip and the memory of the tool, next to a bare ssh script and to Ansible; medians, and
whether the targets are met. Ansible is installed into the user's cache, from the package index, at the
first run. `script` starts one open Consul. `same-store` is that script with the store that Overweave runs:
three servers, tokens and certificates. It needs OpenSSL 3.

With --engine 26 or 28, the script and Ansible's community.docker make a swarm with as many managers as
Overweave, the network and a container on each host, and ping every pair by name. All three upload the same
image. Ansible's hosts get the docker SDK before the clock starts. A run that fails is shown, and is in no
median. From 5 runs on, the slowest deployment has a target, too.

The working tree and a git revision in turns, with ratios: scripts/bench --against main --engine 28
A large fleet, with the tool's peak memory: scripts/bench --hosts 100 --engine 28 --tools overweave --runs 1

Each with a --help of its own:
  scripts/bench startup [--against REVISION]    how long the tool takes to start, without hosts
  scripts/bench growth                          without hosts
  scripts/bench costs                           CPU time and requests in each phase of a deployment
  scripts/bench check                           how long `check` takes, and how that grows with containers
  scripts/bench monitor                         the monitor's CPU time and memory, and how soon it is red
  scripts/bench churn                           false alarms while containers start and stop
  scripts/bench routed                          names, the agent and boot of a routed network
  scripts/bench packets                         its throughput and latency beside a swarm's overlay
  scripts/bench resolver                        its resolver beside the engine's own
  scripts/bench policy                          what 1,000 rules cost, and how soon a container has its rights
  scripts/bench networks                        10 networks against none, 50 against 5, and broadcasts
  scripts/bench up                              `up` and a move of data, beside ssh with Compose and tar
  scripts/bench daily                           each task of a project's user, beside Compose over ssh
  scripts/bench proxy TRAEFIK                   how soon Traefik has a route, and the fleet socket's memory
  scripts/bench releases [TRAEFIK]              the requests that updates lose behind stock proxies
  scripts/bench start-first                     how long a release takes, beside plain Compose
  scripts/bench moves                           the gap of a database that moves, and of a patched fleet
  scripts/bench day-two                         adding and removing a host, backup, restore and migration
"""


def numbers(text: str) -> tuple[int, ...]:
    """``3,25`` as numbers of hosts. Raises `argparse.ArgumentTypeError`."""
    words = text.split(",")
    if not all(word.isascii() and word.isdigit() and int(word) for word in words):
        raise argparse.ArgumentTypeError(f"'{text}' are no numbers of hosts, as in 3 or 3,25")
    return tuple(map(int, words))


def chosen(text: str) -> tuple[str, ...]:
    """Tools by name. Raises `argparse.ArgumentTypeError`."""
    found = tuple(text.split(","))
    if not set(found) <= {*TOOLS, ENCRYPTED, ROUTED}:
        raise argparse.ArgumentTypeError(f"'{text}': there are {', '.join(TOOLS)}, {ENCRYPTED}, {ROUTED}")
    return found


def arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench", description=ABOUT, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--hosts", type=numbers, help="in the lab, as in 3 or 3,25 (default: 3)")
    parser.add_argument("--runs", type=int, default=5, help="of each (default: 5)")
    others = parser.add_mutually_exclusive_group()
    others.add_argument(
        "--tools",
        type=chosen,
        help=f"default: those of {','.join(TOOLS)} that fit the engine; also: {ENCRYPTED}, {ROUTED}",
    )
    others.add_argument(
        "--against", type=parse_revision, metavar="REVISION", help="compare with this revision of Overweave"
    )
    parser.add_argument(
        "--engine", choices=RECIPES, default=DEFAULT_ENGINE, help="of the hosts (default: %(default)s)"
    )
    parser.add_argument("--delay", type=float, default=0, metavar="MS", help="at each host; not with --soak")
    parser.add_argument(
        "--anchors", action="store_true", help="with Consul, the others leave a container per host, too"
    )
    parser.add_argument(
        "--soak", type=int, metavar="N", help="N clean deployments in a row: all must be green"
    )
    parser.add_argument(
        "--curve", type=Path, nargs="?", const=PICTURE, metavar="FILE",
        help=f"draw time against hosts (--hosts, default: {CURVE}); default: docs/{PICTURE.name}",
    )  # fmt: skip
    parser.add_argument(
        "--inventory", type=int, nargs="?", const=10_000, metavar="N",
        help="read inventories of N hosts in each format, without a lab (default: 10000)",
    )  # fmt: skip
    parser.add_argument("--subnet", default=bed.SUBNET, help="of the lab (default: %(default)s)")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the result there, too")
    wanted = parser.parse_args(words)
    if wanted.against:
        if wanted.soak or wanted.curve or wanted.inventory:
            parser.error("--against does not go with --soak, --curve or --inventory")
        wanted.tools = (BEFORE, OVERWEAVE)
    wanted.tools = wanted.tools or tools_for(wanted.engine)
    if unfit := {*wanted.tools} - {*tools_for(wanted.engine), ENCRYPTED, ROUTED, BEFORE}:
        parser.error(f"--engine {wanted.engine} does not go with {', '.join(sorted(unfit))}")
    if wanted.soak and wanted.engine != DEFAULT_ENGINE:
        parser.error("--engine does not go with --soak")
    if bed.is_taken():
        parser.error(f"a lab '{bed.NAME}' is up: `overweave lab.down --name {bed.NAME}` first")
    return wanted


def main(words: Sequence[str]) -> int:
    if words and words[0] in MODES:
        return int(import_module(f"{__package__}.{words[0].replace('-', '_')}").main(words[1:]))
    wanted = arguments(words)
    # Whatever is compiled or cached at a first start is not what is measured.
    for folder in (ROOT / "src", sysconfig.get_path("purelib")):
        compileall.compile_dir(folder, quiet=2)
    process.run((FAB, "--list"), cwd=str(ROOT))
    if wanted.inventory:
        return _read_inventories(wanted)
    if wanted.soak:
        return _soak(wanted)
    if wanted.curve:
        return _curve(wanted)
    return _compare(wanted)


def _tell(line: str) -> None:
    print(f"{line}  (load {os.getloadavg()[0]:.1f})", flush=True)


def _write(file: Path | None, data: object) -> None:
    if file:
        file.write_text(json.dumps(data, indent=2) + "\n")


def _read_inventories(wanted: argparse.Namespace) -> int:
    seconds = {}
    for name, seconds[name] in inventories.measure(wanted.inventory, wanted.runs):
        _tell(f"{name:<16} {seconds[name]:5.2f} s of a processor for {wanted.inventory} hosts")
    _write(wanted.json, {"version": 1, "kind": "inventories", "hosts": wanted.inventory, "seconds": seconds})
    return 1 if max(seconds.values()) > inventories.LIMIT else 0


def _compare(wanted: argparse.Namespace) -> int:
    if ANSIBLE in wanted.tools:
        ansible_folder()  # before anything is measured
    made = [_measure(wanted, hosts, wanted.tools) for hosts in wanted.hosts or (3,)]
    reached = [target for series in made for target in targets(series)]
    for series in made:
        print("\n" + "\n".join(deployments.table(series, wanted.tools)))
    print("\ntargets" if reached else "\nno targets are set for fleets of these sizes")
    for target in reached:
        print(f"  {target}")
    _write(
        wanted.json,
        {
            "version": 1,
            "kind": "deployments",
            "anchors": wanted.anchors,
            "fleets": [series.as_data() for series in made],
            "targets": [
                {"what": t.what, "limit": t.limit, "unit": t.unit, "value": t.value, "met": t.met}
                for t in reached
            ],
        },
    )
    return 1 if any(series.failed.get(OVERWEAVE) for series in made) else 0


def _measure(wanted: argparse.Namespace, hosts: int, tools: Sequence[str]) -> Series:
    return deployments.measure(
        hosts,
        runs=wanted.runs,
        tools=tools,
        subnet=wanted.subnet,
        engine=wanted.engine,
        delay=wanted.delay,
        anchors=wanted.anchors,
        tell=_tell,
        before=install_revision(wanted.against) if wanted.against else None,
    )


def _curve(wanted: argparse.Namespace) -> int:
    made = [_measure(wanted, hosts, (OVERWEAVE,)) for hosts in wanted.hosts or numbers(CURVE)]
    lines = [
        Line(deployments.TITLES[name], points)
        for name in (DEPLOY, PROOF, AGAIN)
        if (points := [(s.hosts, m) for s in made if (m := s.median(OVERWEAVE, name)) is not None])
    ]
    if lines:
        wanted.curve.write_text(draw("Overweave: time against hosts", lines))
        print(f"\n{wanted.curve}")
    for series in made:
        print("\n" + "\n".join(deployments.table(series, (OVERWEAVE,))))
    _write(wanted.json, {"version": 1, "kind": "curve", "fleets": [series.as_data() for series in made]})
    return 1 if any(series.failed for series in made) else 0


def _soak(wanted: argparse.Namespace) -> int:
    hosts = (wanted.hosts or (25,))[0]
    made = soak.soak(wanted.soak, hosts, wanted.subnet, _tell)
    print("\n" + "\n".join(soak.summary(made)))
    _write(wanted.json, {"version": 1, "kind": "soak", "hosts": hosts, "rounds": [vars(its) for its in made]})
    return 1 if any(its.why for its in made) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
