"""Answers about networks captured from real hosts, and helpers that change one detail at a time.

They come from Docker 20.10.5 with a key-value overlay. host1 has web on the overlay with sidecar in its
sandbox, bare in the host's network, lone in none, db on the bridges shop and bridge, and old, stopped, on
shop. host2 has only its anchor. swarm1 manages a swarm of two hosts, with a service that publishes a port and
a container on an attachable, encrypted network.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from overweave.core.command import CommandResult
from overweave.core.model import Access, Host
from overweave.core.render import read_bundled_script
from overweave.remote.facts.docker import networks
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks, InspectedNetwork, NetworkEndpoint
from overweave.traffic.networks.overview import build_overview

CAPTURED = json.loads((Path(__file__).parent / "captured.json").read_text())


class CapturedHost:
    """A fake host that replays captured answers. An override is text or (status, stdout, stderr)."""

    def __init__(self, name="host1", **answers):
        self.host = Host(name, Access("10.0.0.1"))
        self.trips = 0
        self._answers = CAPTURED.get(name, {}) | answers

    def ask(self, *queries):
        self.trips += 1
        return tuple(self._answer(query) for query in queries)

    def _answer(self, query):
        _, _, text, _, mark, *arguments = query.words
        if text == read_bundled_script("remote/facts/docker/inspect-networks.sh"):
            topic, mark = "networks", "MARK"
        elif text == read_bundled_script("remote/facts/docker/inspect-containers.sh"):
            topic = "containers"
        else:
            assert text.endswith(read_bundled_script("remote/facts/net/inspect-namespaces.sh"))
            topic = "links" if arguments[0] == "links" else "overlays"
        answer = self._answers[topic]
        status, out, err = answer if isinstance(answer, tuple) else (0, answer, "")
        return CommandResult(query, status, out.replace("MARK", mark), err)


def gather_captured_networks(name="host1", *, devices=True, **answers):
    return networks.gather_networks(CapturedHost(name, **answers), devices=devices)


def build_fleet_overview(*seen, network="", devices=True):
    by_name = {host_networks.host: host_networks for host_networks in seen}
    problems = {
        name: host_networks.problems for name, host_networks in by_name.items() if host_networks.problems
    }
    return build_overview(tuple(by_name), by_name, problems, network=network, devices=devices)


def make_network(name, id, *, driver="bridge", scope="local", subnets=("172.17.0.0/16",), plugs=(), **more):
    fact = NetworkFact(id, name, driver, scope, subnets, more.pop("options", {}), **more)
    return InspectedNetwork(fact, tuple(plugs))


def make_endpoint(number, holder="ingress-sbox", name=""):
    return NetworkEndpoint(f"{number:064x}", name or f"p{number}", holder, "", "")


def make_host_networks(name, *seen_networks):
    """Return the facts of a host that has these networks and no containers."""
    return HostNetworks(name, seen_networks, ())


def replace_links(seen, space, change):
    """Return a copy with one namespace's links mapped by ``change``, which returns None to drop a link."""
    original = seen.namespaces[space]
    links = tuple(new for link in original.links if (new := change(link)) is not None)
    return replace(seen, namespaces={**seen.namespaces, space: replace(original, links=links)})
