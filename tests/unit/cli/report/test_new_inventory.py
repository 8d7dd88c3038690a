"""Tests that an inventory generated from host facts keeps the requested settings and explains the
defaults."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import jsonschema
import pytest
import yaml
from tests.golden.site import Site, inventory_of

from overweave.cli.report.new_inventory import format_new_inventory as text_of
from overweave.core.model import Access, Fleet, Host, Tunnel
from overweave.deploy.plan import plan_deployment
from overweave.fleet.interface.lookup import with_backend
from overweave.inventory import load
from overweave.inventory.schema import build_json_schema

DEFAULT_SETTINGS = {"store": {}, "images": {}}
EXPECTED_INVENTORY = """\
# An Overweave inventory, made by `overweave init` from facts about its hosts. Lines that are commented out
# show the defaults on these hosts. `overweave inventory-example` shows all keys.
# Use it with `overweave deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.

hosts:
  host1:                      # Docker 20.10.5+dfsg1
    address: 10.0.0.11        # how ssh reaches it
    # advertise: 10.0.0.11    # what faces the other hosts: eth0, MTU 1500; what ssh reaches
    # store: true             # a server of the cluster store: chosen by itself
    # zone: rack1             # hosts of one zone fail together, and servers are spread over zones: no host
                              # knows its own
  host2:                      # Docker 20.10.5+dfsg1
    address: 10.0.0.12        # how ssh reaches it
    # advertise: 10.0.0.12    # what faces the other hosts: eth0, MTU 1450; what ssh reaches
    # zone: rack1             # hosts of one zone fail together, and servers are spread over zones: no host
                              # knows its own

backend: auto                 # or a backend's name to decide; auto takes consul here: all engines have a
                              # cluster store

network:
  name: overweave
  subnet: 10.211.0.0/16       # must not overlap a route or a docker network of any host
  # mtu: 1450                 # of the UNDERLAY; plain VXLAN takes 50 of it. The smallest of the advertise
                              # interfaces

# underlay: wireguard         # a tunnel between the hosts, with the whole overlay inside; the default between
                              # public addresses

# store:
#   kind: consul              # what all engines can have
#   image: hashicorp/consul:1.15.4 # hosts without a registry: see `images`
#   servers: 1                # 1 of 2 hosts run one
#   backup: {every: daily, keep: 7} # made by each host with a server, by itself

# swarm:                      # not used by a store
#   managers: 3               # an odd number
#   port: 4789                # UDP, of VXLAN; another one needs Docker 19.03

# images:
#   probe: busybox:1.36       # of anchors and probes; default: each host makes its own
#   archives: {}              # for hosts without a registry: image -> file

# Overlays that are there already, and are left alone; `overweave networks` shows all networks:
#   other 10.9.0.0/24 (swarm)
"""


def generate_inventory(site, wanted=None):
    """Return the requested fleet and the inventory text generated from its hosts' facts."""
    facts = site.facts()
    wanted = wanted or load.parse_fleet(json.dumps(site.wanted))
    return wanted, text_of(wanted, with_backend(wanted, facts.hosts), facts)


def test_generated_inventory_explains_settings_in_comments():
    site = Site(inventory_of(2, **DEFAULT_SETTINGS))
    site.boxes["host2"].interfaces = {"eth0": [1450, "10.0.0.12/24"]}
    site.boxes["host1"].networks["ingress"] = ["10.255.0.0/16"]
    facts = site.facts()
    host_facts = facts.hosts["host1"]
    other = replace(
        host_facts.engine.networks[-1],
        name="other",
        driver="overlay",
        scope="swarm",
        subnets=("10.9.0.0/24",),
    )
    engine = replace(host_facts.engine, networks=(*host_facts.engine.networks, other))
    facts = replace(facts, hosts=facts.hosts | {"host1": replace(host_facts, engine=engine)})
    wanted = load.parse_fleet(json.dumps(site.wanted))
    assert text_of(wanted, with_backend(wanted, facts.hosts), facts) == EXPECTED_INVENTORY


CUSTOMIZED_HOSTS = {
    "host1": {"address": "10.0.0.11", "user": "ops", "port": 2222, "zone": "rack2", "store": True},
    "host2": {"address": "10.0.0.12", "user": "no", "port": 2222, "advertise": "eth0"},
    "host3": {"address": "10.0.0.13", "port": 2222, "key": "/keys/one key"},
}


@pytest.mark.parametrize(
    "wanted",
    [
        DEFAULT_SETTINGS,
        {"store": {"image": "consul:1.8.7"}, "images": {}},
        {"hosts": CUSTOMIZED_HOSTS, **DEFAULT_SETTINGS},
        {"ssh": {"user": "ops", "known_hosts": "/etc/known"}, **DEFAULT_SETTINGS},
        {
            "network": {"name": "blue", "subnet": "10.9.0.0/16", "mtu": 1400, "options": {"a": "1"}},
            **DEFAULT_SETTINGS,
        },
        {"store": {"kind": "etcd"}, "images": {"probe": "registry.local:5000/busybox:1.30.1"}},
        {"store": {"servers": 3, "run_as": "service", "backup": {"every": "6h"}}, "images": {}},
        {"store": {"options": {"log_level": "warn"}, "tls": True, "port": 8600}, "images": {}},
        {"store": {"external": "10.0.5.20:8510"}, "images": {}},
        {"backend": "consul", **DEFAULT_SETTINGS},
        {"backend": "swarm", "swarm": {"managers": 3, "pool": "10.30.0.0/16"}, **DEFAULT_SETTINGS},
        {
            "images": {"archives": {"x:1": {"path": "/x.tar", "entrypoint": ["a b"], "command": []}}},
            "store": {},
        },
    ],
)
def test_generated_inventory_parses_back_to_requested_fleet(wanted):
    """The generated file must lead to the same plan as the settings that it was made from."""
    asked, text = generate_inventory(Site(inventory_of(3) | wanted))
    assert load.parse_fleet(text) == asked
    jsonschema.validate(yaml.safe_load(text), build_json_schema())


def test_generated_inventory_includes_deployed_wireguard_tunnel_even_if_not_requested():
    site = Site(inventory_of(2, underlay="wireguard", **DEFAULT_SETTINGS))
    site.carry_out(plan_deployment(site.facts()))
    asked = replace(load.parse_fleet(json.dumps(site.wanted)), tunnel=None)
    again = load.parse_fleet(text_of(asked, site.fleet, site.facts()))
    assert again.tunnel == Tunnel(51820, IPv4Network("10.255.255.0/24"))


def test_commented_out_values_equal_effective_defaults():
    asked, text = generate_inventory(Site(inventory_of(3, **DEFAULT_SETTINGS)))
    uncommented = text.replace("# advertise", "advertise").replace("  # mtu", "  mtu")
    parsed = load.parse_fleet(uncommented)
    assert [host.advertise for host in parsed.hosts] == ["10.0.0.11", "10.0.0.12", "10.0.0.13"]
    assert (parsed.network.mtu, parsed.store, parsed.backend) == (1500, asked.store, asked.backend)


def test_comments_explain_unsupported_backends_and_auto_choice():
    site = Site(inventory_of(3, **DEFAULT_SETTINGS))
    site.boxes["host1"].version, site.boxes["host2"].running = "26.1.5", False
    site.boxes["host3"].installed = False
    _, text = generate_inventory(site)
    comments = " ".join(line.partition("# ")[2] for line in text.splitlines())
    assert (
        "Docker 26.1.5, can't have consul: without a cluster store, can't have etcd: without a cluster"
        in comments
    )
    assert "Docker 20.10.5+dfsg1, which is DOWN" in comments
    assert "no Docker: Docker is not installed: there is no dockerd" in comments
    assert (
        "auto takes swarm here: host1 has Docker 26.1.5, without a cluster store; NOT all hosts can"
        in comments
    )
    assert "a swarm has none" in comments
    site.boxes["host2"].running = site.boxes["host3"].installed = True
    _, text = generate_inventory(site)
    assert text.count("    # manager: true           # a manager of the swarm: chosen by itself\n") == 3
    assert "NOT all hosts" not in text


def test_ambiguous_advertise_address_is_flagged_with_candidates():
    site = Site(inventory_of(2, **DEFAULT_SETTINGS))
    for number, name in enumerate(("host1", "host2"), 1):
        box = site.boxes[name]
        box.reached_at = "192.0.2.1"
        box.interfaces = {"a": [1500, f"198.18.1.{number}/24"], "b": [1500, f"198.18.2.{number}/24"]}
    _, text = generate_inventory(site)
    flattened = " ".join(line.strip(" #") for line in text.splitlines())
    assert "# advertise: eth1         # TO BE DECIDED: it is not clear which address" in text
    assert "candidates: 198.18.1.1 (a), 198.18.2.1 (b)" in flattened


def test_host_names_and_ssh_access_survive_round_trip():
    site = Site(inventory_of(2, **DEFAULT_SETTINGS))
    ssh_options = {"jump": "ops@bastion", "key": Path("/a"), "more_keys": (Path("/b c"),)}
    hosts = tuple(
        replace(host, access=replace(host.access, **ssh_options), name=name)
        for host, name in zip(site.fleet.hosts, ("büro1", "2001:db8::5"), strict=True)
    )
    facts, wanted = site.facts(), Fleet(hosts)
    named_facts = zip(wanted.names, facts.hosts.values(), strict=True)
    facts = replace(facts, hosts={name: replace(found, name=name) for name, found in named_facts})
    again = load.parse_fleet(text_of(wanted, wanted, facts))
    assert [(host.name, host.access) for host in again.hosts] == [(host.name, host.access) for host in hosts]


def test_ipv6_host_survives_round_trip():
    ipv6_host = Host("2001:db8::5", Access("2001:db8::5"))
    site = Site(inventory_of(1, **DEFAULT_SETTINGS))
    facts = site.facts()
    facts = replace(facts, hosts={ipv6_host.name: replace(facts.hosts["host1"], name=ipv6_host.name)})
    text = text_of(Fleet((ipv6_host,)), Fleet((ipv6_host,)), facts)
    assert load.parse_fleet(text).hosts == (ipv6_host,)


def test_relative_key_path_is_written_as_absolute():
    asked = load.parse_fleet(json.dumps({"hosts": {"a": {"key": "k"}, "b": None}}), Path("here"))
    site = Site(inventory_of(2, **DEFAULT_SETTINGS))
    facts = site.facts()
    facts = replace(
        facts, hosts={n: replace(facts.hosts[h], name=n) for n, h in (("a", "host1"), ("b", "host2"))}
    )
    parsed = load.parse_fleet(text_of(asked, asked, facts))
    assert parsed.host("a").access.key == Path("here/k").absolute()
