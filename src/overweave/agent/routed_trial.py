"""Tries the packet filters of a routed network for preflight, in network namespaces of its own.

The rules come from the code that the agent runs, for an example of a fleet. The tool shares the types.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from functools import partial
from typing import TYPE_CHECKING

from .commands import run
from .namespaces import create, inside, system_call
from .policy import ANYBODY, CONTAINERS, EGRESS, EVERY, INGRESS, RANGES, Allow, Policy, Ports, Rule
from .policy_tables import tables
from .protocol import report
from .records import encode
from .routed_bgp import Bgp, Router, Uplink
from .routed_config import PREFIX6, Config, Member
from .routed_divert import install
from .routed_guard import OWN_CHAIN, openings, table
from .routed_names import Container
from .routed_redirect import install_redirect

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

IPV6, WITH_BGP, POLICY = "ipv6", "bgp", "policy"
"""What a network may have."""
GUARD, NAMES, REDIRECT, IPTABLES, IP6TABLES = "guard", "names", "redirect", "iptables", "ip6tables"
NAMESPACE, BESIDE_OTHERS, RELOAD = "namespace", "beside", "reload"
"""The trials, with `POLICY`."""


def _build_config(mode: str, features: Collection[str]) -> Config:
    members = (Member(1, "one", "192.0.2.1"), Member(2, "two", "192.0.2.2"))
    subnet6 = f"{PREFIX6}00::/48" if IPV6 in features else ""
    bgp = Bgp(64512, (Router("192.0.2.9", 64513),), ("198.51.100.0/24",), (Uplink(1, ("eth0",), ()),))
    config = Config("trial", "10.211.0.0/16", subnet6, 24, mode, 8472, 1450, 1, members, (), 1, "eth0")
    return config._replace(bgp=bgp) if WITH_BGP in features else config


def _build_policy_tables(config: Config) -> str:
    """Write the tables of a policy that needs each kind of rule."""
    ports = (Ports("tcp", 443, 443), Ports("tcp", 8000, 8100), Ports("udp", 53, 53), Ports("icmp"))
    rules = (
        Rule(INGRESS, (EVERY,), (Allow(CONTAINERS, (EVERY,), ports), Allow(RANGES, ("198.51.100.0/24",)))),
        Rule(EGRESS, (EVERY,), (Allow(ANYBODY, (), ports),)),
    )
    addresses = tuple(str(one[2]) for one in config.slices(config.number))
    container = Container(addresses, ("web",), (EVERY,), "veth0", (("tcp", "", 8080, 80),))
    return tables(Policy(rules, config), {config.number: [container]}, ["192.0.2.53"])


def _load(text: str, *options: str) -> None:
    run("nft", *options, "-f", "-", text=text)


def _attempt(name: str, trial: Callable[[], object]) -> Iterator[tuple[str, str]]:
    """Yield the name of a trial and its error, if it fails. A program that is not installed is no error: the
    deployment installs nft, and without iptables nothing has to be opened."""
    try:
        trial()
    except OSError as e:
        if not (isinstance(e, FileNotFoundError) and e.filename):
            yield name, re.sub(r"/dev/stdin:\S+ | [~^]+(?= |$)", "", e.strerror or str(e))


def _open_forward(tool: str, rule: str) -> None:
    for words in (f"-N {OWN_CHAIN}", f"-A {rule}", f"-I FORWARD -j {OWN_CHAIN}"):
        run(tool, "-w", "5", *words.split())


def _reload_ruleset() -> None:
    # Its warnings about the tables of iptables would land in the middle of a line.
    listed = run("sh", "-c", "nft list ruleset 2> /dev/null")
    with inside(create()):
        _load(listed, "--check")


def _find_failures(config: Config, features: Collection[str]) -> dict[str, str]:
    """Return the error of each trial that fails. Raises `OSError` if there is no namespace to try them in."""
    trials = {GUARD: partial(_load, table(config)), NAMES: partial(install, config, {b"\x03WEB"})}
    if POLICY in features:
        trials[POLICY] = partial(_load, _build_policy_tables(config))
    for at, tool in enumerate((IPTABLES, IP6TABLES)[: len(config.ranges)]):
        trials[tool] = partial(_open_forward, tool, openings(config, at)[0])
    failures: dict[str, str] = {}
    has_nft = any(os.access(f"{folder}/nft", os.X_OK) for folder in os.get_exec_path())
    with inside(create()):
        for name, trial in trials.items():
            failures.update(_attempt(name, trial))
        if has_nft and not failures:
            failures.update(_attempt(RELOAD, _reload_ruleset))
        failures.update(_attempt(REDIRECT, partial(install_redirect, 1, 1)))
    if GUARD not in failures:
        # Only the host's own namespace has the tables of others. A check changes nothing there.
        failures.update(_attempt(BESIDE_OTHERS, partial(_load, table(config), "--check")))
    return failures


def main(token: str, mode: str, *features: str) -> None:
    """Report the failures. With any, also report the versions of nft and of the kernel."""
    os.environ.update(PATH=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin:/usr/bin:/bin", LC_ALL="C")
    try:
        # The agent drops its capabilities with this function, which only ctypes offers.
        system_call("capset")
        failures = _find_failures(_build_config(mode, features), features)
    except OSError as e:
        failures = {NAMESPACE: e.strerror or str(e)}
    version = ""
    if failures:
        with contextlib.suppress(OSError, IndexError):
            version = run("nft", "--version").split()[1].lstrip("v")
    report(token, "result", encode([failures, version, os.uname().release]))
    sys.stdin.read()
