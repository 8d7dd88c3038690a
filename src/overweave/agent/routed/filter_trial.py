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

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.namespaces import create_namespace, enter_namespace, load_system_call
from overweave.agent.model.policy import (
    ANYBODY,
    CONTAINERS,
    EGRESS,
    EVERY_CONTAINER,
    INGRESS,
    RANGES,
    Allow,
    Policy,
    Ports,
    Rule,
)
from overweave.agent.model.record_json import encode_json_word
from overweave.agent.model.routed_bgp import BgpConfig, Router, Uplink
from overweave.agent.model.routed_config import PREFIX6, RoutedConfig, RoutedMember
from overweave.agent.runtime.cache import is_deployed, read_cached, write_cached
from overweave.agent.runtime.protocol import report

from .dns_diversion import install_divert_table
from .dns_redirect import install_redirect
from .firewall_accepts import IPTABLES_CHAIN, build_iptables_accepts
from .guard import render_guard_table
from .names import RoutedContainer
from .policy_tables import render_policy_tables

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

IPV6, WITH_BGP, POLICY = "ipv6", "bgp", "policy"
"""What a network may have."""
GUARD, NAMES, REDIRECT, IPTABLES, IP6TABLES = "guard", "names", "redirect", "iptables", "ip6tables"
NAMESPACE, BESIDE_OTHERS, RELOAD = "namespace", "beside", "reload"
"""The trials, with `POLICY`."""
CACHE_ENTRY = "filter-trials"


def _build_example_config(mode: str, features: Collection[str]) -> RoutedConfig:
    """Return a made-up network of two hosts, with IPv6 and BGP if ``features`` names them, for test-loading
    its firewall rules."""
    members = (RoutedMember(1, "one", "192.0.2.1"), RoutedMember(2, "two", "192.0.2.2"))
    subnet6 = f"{PREFIX6}00::/48" if IPV6 in features else ""
    bgp = BgpConfig(64512, (Router("192.0.2.9", 64513),), ("198.51.100.0/24",), (Uplink(1, ("eth0",), ()),))
    config = RoutedConfig("trial", "10.211.0.0/16", subnet6, 24, mode, 8472, 1450, 1, members, (), 1, "eth0")
    return config._replace(bgp=bgp) if WITH_BGP in features else config


def _build_policy_tables(config: RoutedConfig) -> str:
    """Return the nftables text of an example policy that uses each kind of rule, to test the host's
    support."""
    ports = (Ports("tcp", 443, 443), Ports("tcp", 8000, 8100), Ports("udp", 53, 53), Ports("icmp"))
    rules = (
        Rule(
            INGRESS,
            (EVERY_CONTAINER,),
            (Allow(CONTAINERS, (EVERY_CONTAINER,), ports), Allow(RANGES, ("198.51.100.0/24",))),
        ),
        Rule(EGRESS, (EVERY_CONTAINER,), (Allow(ANYBODY, (), ports),)),
    )
    addresses = tuple(str(subnet[2]) for subnet in config.slices(config.number))
    container = RoutedContainer(addresses, ("web",), (EVERY_CONTAINER,), "veth0", (("tcp", "", 8080, 80),))
    return render_policy_tables(Policy(rules, config), {config.number: [container]}, ["192.0.2.53"])


def _load_nft_ruleset(text: str, *options: str) -> None:
    run_command("nft", *options, "-f", "-", text=text)


def _run_trial(name: str, trial: Callable[[], object]) -> Iterator[tuple[str, str]]:
    """Run one test of firewall support, and yield its name and error if it fails. A program that is not
    installed is no error: the deployment installs nft, and without iptables nothing has to be opened."""
    try:
        trial()
    except OSError as e:
        if not (isinstance(e, FileNotFoundError) and e.filename):
            yield name, re.sub(r"/dev/stdin:\S+ | [~^]+(?= |$)", "", e.strerror or str(e))


def _add_forward_accept_rule(tool: str, rule: str) -> None:
    for words in (f"-N {IPTABLES_CHAIN}", f"-A {rule}", f"-I FORWARD -j {IPTABLES_CHAIN}"):
        run_command(tool, "-w", "5", *words.split())


def _check_ruleset_reloads() -> None:
    """Check that nft can load its own listing of the current ruleset. Raises `OSError`."""
    # Its warnings about the tables of iptables would land in the middle of a line.
    listed = run_command("sh", "-c", "nft list ruleset 2> /dev/null")
    with enter_namespace(create_namespace()):
        _load_nft_ruleset(listed, "--check")


def _run_namespace_trials(config: RoutedConfig, features: Collection[str]) -> dict[str, str]:
    """Test-load each set of firewall rules that the network needs in a scratch namespace, and return the
    errors by test name. Raises `OSError` if no namespace can be created."""
    trials = {
        GUARD: partial(_load_nft_ruleset, render_guard_table(config)),
        NAMES: partial(install_divert_table, config, {b"\x03WEB"}),
    }
    if POLICY in features:
        trials[POLICY] = partial(_load_nft_ruleset, _build_policy_tables(config))
    for family_index, tool in enumerate((IPTABLES, IP6TABLES)[: len(config.ranges)]):
        trials[tool] = partial(
            _add_forward_accept_rule, tool, build_iptables_accepts(config, family_index)[0]
        )
    failures: dict[str, str] = {}
    has_nft = any(os.access(f"{folder}/nft", os.X_OK) for folder in os.get_exec_path())
    with enter_namespace(create_namespace()):
        for name, trial in trials.items():
            failures.update(_run_trial(name, trial))
        if has_nft and not failures:
            failures.update(_run_trial(RELOAD, _check_ruleset_reloads))
        failures.update(_run_trial(REDIRECT, partial(install_redirect, 1, 1)))
    return failures


def _identify_tools() -> list[tuple[str, int]]:
    """Return the path and the time of the last change of each program that the trials run, and of the list of
    the kernel's modules."""
    paths = [f"{folder}/{tool}" for folder in os.get_exec_path() for tool in ("nft", IPTABLES, IP6TABLES)]
    paths.append(f"/lib/modules/{os.uname().release}/modules.dep")
    return [(path, os.stat(path).st_ctime_ns) for path in paths if os.path.exists(path)]


def _run_all_trials(config: RoutedConfig, features: Collection[str]) -> dict[str, str]:
    """Return the errors of all trials, by name. Those in a scratch namespace are not repeated once they have
    passed with this kernel, these tools and these rules. Raises `OSError`."""
    inputs, failures = (config.mode, *features, _identify_tools()), {}
    if not read_cached(CACHE_ENTRY, inputs):
        failures = _run_namespace_trials(config, features)
        if not failures and is_deployed():
            write_cached(CACHE_ENTRY, inputs, "passed")
    if GUARD not in failures:
        # Only the host's own namespace has the tables of others. A check changes nothing there.
        failures.update(
            _run_trial(BESIDE_OTHERS, partial(_load_nft_ruleset, render_guard_table(config), "--check"))
        )
    return failures


def main(token: str, mode: str, *features: str) -> None:
    """Test whether this host can load a routed network's firewall rules, and print the failures. With any,
    also report the versions of nft and of the kernel. One of the ``features`` is this program's digest."""
    os.environ.update(PATH=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin:/usr/bin:/bin", LC_ALL="C")
    try:
        # The agent drops its capabilities with this function, which only ctypes offers.
        load_system_call("capset")
        failures = _run_all_trials(_build_example_config(mode, features), features)
    except OSError as e:
        failures = {NAMESPACE: e.strerror or str(e)}
    version = ""
    if failures:
        with contextlib.suppress(OSError, IndexError):
            version = run_command("nft", "--version").split()[1].lstrip("v")
    report(token, "result", encode_json_word([failures, version, os.uname().release]))
    sys.stdin.read()
