"""How many containers fit on a network."""

from collections import Counter
from ipaddress import IPv4Network

import pytest

from overweave.agent.model.addresses import read_network
from overweave.agent.model.labels import ROUTED_LABEL
from overweave.projects.addresses.capacity import Occupancy, refuse_overfull

SUBNET = "172.28.0.0/28"


def refuse_overlay(containers, *, has_balancers=True, **more):
    network = read_network({"Driver": "overlay", "IPAM": {"Config": [{"Subnet": SUBNET}]}})
    occupancy = Occupancy("net", dict.fromkeys("abc", network), Counter(a=containers), is_new=True, **more)
    return [found.message for found in refuse_overfull(occupancy, has_balancers=has_balancers)]


@pytest.mark.parametrize(
    ("room", "more"),
    [
        (7, {}),
        (10, {"has_balancers": False}),
        (6, {"surges": ["a"]}),
        (12, {"further_subnets": [IPv4Network("172.29.0.0/29")]}),
    ],
)
def test_overlay_has_room_for_what_its_hosts_leave(room, more):
    assert refuse_overlay(room, **more) == []
    (message,) = refuse_overlay(room + 1, **more)
    assert f"its subnet {SUBNET} has" in message


def test_each_host_of_a_routed_network_has_its_own_part():
    def describe_part(part):
        pool = {"Subnet": "172.28.0.0/27", "IPRange": part, "Gateway": "172.28.0.1"}
        labels = {ROUTED_LABEL: "172.28.0.0/27"}
        return read_network({"Driver": "bridge", "Labels": labels, "IPAM": {"Config": [pool]}})

    by_host = {"a": describe_part("172.28.0.8/29"), "b": describe_part("172.28.0.16/29")}
    occupancy = Occupancy("net", by_host, Counter(a=7, b=8), is_new=True)
    (refusal,) = refuse_overfull(occupancy, has_balancers=False)
    assert refusal.host == "b"
    assert "part 172.28.0.16/29 of 172.28.0.0/27 has 8 addresses, and 9 are needed" in refusal.message
