"""In-memory facts of a healthy three-host fleet with one app per host on its overlay, for tests to modify."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import IPv4Network

from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import HostLive, Live
from overweave.remote.facts.net.namespaces import FdbEntry, Link, Namespace, Neighbour
from overweave.remote.facts.store import address_mask
from overweave.remote.facts.store import records as store_records

NETWORK = "a" * 64
OVERLAY_NAMESPACE = "1-aaaaaaaaaa"
HOSTS = ("host1", "host2", "host3")
EMPTY_ADDRESS_MASK = address_mask.AddressMask("GlobalDefault/10.211.0.0/16", 65536, 65536, ((0, 2048),))


def address(number):
    return f"10.211.0.{number + 1}"


def mac(number):
    return f"02:42:0a:d3:00:0{number + 1}"


def vtep(number):
    return f"10.0.0.1{number}"


def make_endpoint_record(number, **changes):
    record = {
        "name": f"app-host{number}",
        "id": str(number) * 64,
        "ep_iface": {"addr": f"{address(number)}/16", "mac": mac(number)},
        "locator": vtep(number),
    }
    return json.dumps(record | changes).encode()


def make_address_mask(*numbers):
    return address_mask.encode_mask(address_mask.mark_assigned(EMPTY_ADDRESS_MASK, [0, 1, 65535, *numbers]))


def make_store_tree(held=(2, 3, 4)):
    """Return all keys under docker/ as Consul holds them (captured on 20.10.5, and shortened)."""
    overlay = {"SubnetIP": "10.211.0.0/16", "GwIP": "10.211.0.1/16", "Vni": 256}
    return {
        "docker/nodes": b"",
        **{f"docker/nodes/{vtep(n)}:2376": f"{vtep(n)}:2376".encode() for n in (1, 2, 3)},
        "docker/network/v1.0/network/": b"",
        f"{store_records.NETWORKS_PREFIX}{NETWORK}/": b'{"name":"overweave","networkType":"overlay"}',
        f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/": b"",
        **{
            f"{store_records.ENDPOINTS_PREFIX}{NETWORK}/{str(n) * 64}/": make_endpoint_record(n)
            for n in (1, 2, 3)
        },
        f"{store_records.OVERLAYS_PREFIX}{NETWORK}/": json.dumps(
            {"mtu": 0, "secure": False, "subnets": [overlay]}
        ).encode(),
        f"{store_records.SUBNETS_PREFIX}10.211.0.0/16/": make_address_mask(*held),
    }


def make_attachment(number, **changes):
    where = (NETWORK, "overweave", str(number) * 64, address(number), mac(number))
    return replace(Attachment(f"app-host{number}", True, number, *where), **changes)


def make_link(name, kind, **changes):
    default = Link(name, 1, kind, "", 1450, True, True, "", 0, 0, 0, "", (), 0, 0)
    return replace(default, **changes)


VXLAN = make_link("vxlan0", "vxlan", vni=256, port=4789, master="br0")
VETH = make_link("veth0", "veth", master="br0")


def make_neighbour(number, **changes):
    return replace(Neighbour(address(number), mac(number), "vxlan0", True), **changes)


def make_fdb_entry(number, **changes):
    return replace(FdbEntry(mac(number), "vxlan0", vtep(number), True), **changes)


def make_overlay_namespace(number):
    """Return a host's overlay namespace, with neighbour and FDB entries for the other hosts' apps."""
    others = [n for n in (1, 2, 3) if n != number]
    return Namespace(
        OVERLAY_NAMESPACE,
        number,
        (make_link("br0", "bridge"), VXLAN, VETH),
        tuple(make_neighbour(n) for n in others),
        tuple(make_fdb_entry(n) for n in others),
        (),
        OVERLAY_NAMESPACE.partition("-")[2],
    )


class Overlay:
    """The modifiable parts of a healthy cluster-store overlay, which `live` assembles into doctor's facts."""

    def __init__(self, site=None):
        self.site = site or make_deployed_site()
        self.site.shared["overweave"] = ("overlay", "global", ["10.211.0.0/16"], {})
        self.tree = make_store_tree()
        self.attachments = {n: (make_attachment(n),) for n in (1, 2, 3)}
        self.spaces = {n: {OVERLAY_NAMESPACE: make_overlay_namespace(n)} for n in (1, 2, 3)}
        self.hosts = {n: Namespace("host", 100 + n, (make_link("eth0", ""),), (), (), ()) for n in (1, 2, 3)}
        self.named = {n: {} for n in (1, 2, 3)}
        self.journals = dict.fromkeys((1, 2, 3), "")
        self.inspected = dict.fromkeys((1, 2, 3), frozenset())
        self.chosen = {f"host{n}": vtep(n) for n in (1, 2, 3)}

    def live(self):
        facts = self.site.facts()
        named = self.site.fleet.names
        hosts = {
            f"host{n}": HostLive(
                self.attachments[n],
                self.hosts[n],
                self.spaces[n],
                self.named[n],
                self.journals[n],
                self.inspected[n],
            )
            for n in (1, 2, 3)
            if f"host{n}" in named
        }
        store = facts.part(ClusterFacts).store
        answers = store is not None and store.leader
        gone = {f"docker/nodes/{b.address}:2376" for b in self.site.boxes.values() if not b.registered}
        kept = {key: value for key, value in self.tree.items() if key not in gone}
        records = parse_records(kept) if answers else None
        return Live(facts, hosts, records, {n: its for n, its in self.chosen.items() if n in named})

    def faults(self):
        return run_doctor_checks(self.live().with_fleet(self.site.fleet))

    def told(self):
        """Return the check name, host and symptom of each fault."""
        return [(f.finding.check, f.finding.host, f.finding.seen) for f in self.faults()]

    def change(self, number, **changes):
        """Replace fields of the overlay namespace on the host with this number."""
        self.spaces[number][OVERLAY_NAMESPACE] = replace(self.spaces[number][OVERLAY_NAMESPACE], **changes)

    def forget(self, name):
        """Drop a host from the inventory, as when `-H` selects only the others."""
        hosts = {n: its for n, its in self.site.wanted["hosts"].items() if n != name}
        self.site.wanted = self.site.wanted | {"hosts": hosts}


SUBNET = IPv4Network("10.211.0.0/16")
