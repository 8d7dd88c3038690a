"""The exact cluster flags and systemd drop-in. tests/golden covers which steps are planned."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.docker_service import build_cluster_flags, compute_heartbeat_and_ttl
from overweave.core.model import Batch, Store
from overweave.deploy.plan import plan_deployment
from overweave.fleet.interface.advertise import Advertise
from overweave.remote.facts.docker.docker_unit import DROP_IN, parse_exec_starts
from overweave.remote.steps import PassGate, WriteFile

DROP_IN_TEXT = """\
# Written by Overweave; `fab destroy-overlay` takes it away again.
# ExecStart is the host's own line with the cluster flags behind it.
[Service]
EnvironmentFile=-/etc/overweave/engine.env
ExecStart=
ExecStart=/usr/sbin/dockerd -H fd:// $DOCKER_OPTS --cluster-store=consul://10.0.0.11:8501 \
--cluster-advertise=10.0.0.12:2376 --cluster-store-opt=discovery.heartbeat=2 \
--cluster-store-opt=discovery.ttl=20 --cluster-store-opt=kv.cacertfile=/etc/overweave/tls.pem \
--cluster-store-opt=kv.certfile=/etc/overweave/tls.pem --cluster-store-opt=kv.keyfile=/etc/overweave/tls.pem
# A reload makes an engine with cluster flags stop its heartbeat without a word, and it
# leaves the overlay when the TTL lapses: refuse it instead. A restart is safe.
ExecReload=
ExecReload=/bin/sh -c \
'echo "reload would stop the overlay heartbeat: use systemctl restart docker" >&2; exit 1'
"""

TLS_FLAGS = tuple(
    f"--cluster-store-opt=kv.{name}=/etc/overweave/tls.pem" for name in ("cacertfile", "certfile", "keyfile")
)


def find_drop_in_step(site, host="host2"):
    return next(s for s in plan_deployment(site.facts()).steps if isinstance(s, WriteFile) and s.host == host)


def test_rolling_address_change_expects_old_gossip_ip_of_hosts_not_yet_restarted():
    site = make_deployed_site()
    for n in (1, 2, 3):
        site.boxes[f"host{n}"].interfaces["eth1"] = [1500, f"10.7.0.{n}/24"]
        site.wanted["hosts"][f"host{n}"] = {**(site.wanted["hosts"][f"host{n}"] or {}), "advertise": "eth1"}
    plan = plan_deployment(site.facts(), batch=Batch(1))
    gossip = [set(step.gossip.values()) for step in plan.steps if isinstance(step, PassGate)]
    assert gossip == [
        {"10.7.0.1", "10.0.0.12", "10.0.0.13"},
        {"10.7.0.1", "10.7.0.2", "10.0.0.13"},
        {"10.7.0.1", "10.7.0.2", "10.7.0.3"},
    ]


def test_drop_in_matches_expected_text():
    step = find_drop_in_step(Site())
    assert (step.path, step.previous) == (DROP_IN, "")
    assert [line for line in step.content.splitlines() if line] == DROP_IN_TEXT.splitlines()
    assert step.content.endswith("\n")


def test_drop_in_preserves_original_exec_start_and_parses_back():
    site = Site()
    site.boxes["host2"].exec_start = "/opt/dockerd --label 'a b=\"$HOST\"' $OPTS"
    content = find_drop_in_step(site).content
    path, last = parse_exec_starts(f"# {DROP_IN}\n{content}")[-1]
    assert path == DROP_IN
    assert last.startswith("/opt/dockerd --label 'a b=\"$HOST\"' $OPTS --cluster-store=")


def test_changed_drop_in_step_includes_previous_content():
    site = Site()
    site.boxes["host2"].drop_in = "[Service]\n"
    step = find_drop_in_step(site)
    assert (step.previous, str(step), step.why) == (
        "[Service]\n",
        f"change {DROP_IN}",
        "the cluster flags differ",
    )


def test_cluster_flags_use_configured_interface_and_store_port():
    fleet = replace(Site().fleet, store=Store(port=9500))
    assert build_cluster_flags(fleet, ["10.0.0.11"], Advertise("eth1", "10.0.0.12", 1500, "eth1")) == (
        "--cluster-store=consul://10.0.0.11:9501",
        "--cluster-advertise=eth1:2376",
        "--cluster-store-opt=discovery.heartbeat=2",
        "--cluster-store-opt=discovery.ttl=20",
        *TLS_FLAGS,
    )


@pytest.mark.parametrize(
    ("servers", "store", "url", "more"),
    [
        (1, Store(), "10.0.0.11:8501", TLS_FLAGS),
        (1, Store(tls=True), "10.0.0.11:8501", TLS_FLAGS),
        (3, Store(), "127.0.0.1:8500", ()),
        (3, Store(tls=True), "127.0.0.1:8501", TLS_FLAGS),
        (1, Store(external="10.9.0.9", port=8555), "10.9.0.9:8555", ()),
    ],
)
def test_engine_reaches_managed_consul_by_loopback_or_https(servers, store, url, more):
    fleet = Site().fleet
    hosts = tuple(replace(host, store=number < servers) for number, host in enumerate(fleet.hosts))
    addresses = ["10.0.0.11", "10.0.0.12", "10.0.0.13"][:servers]
    found = build_cluster_flags(
        replace(fleet, hosts=hosts, store=store), addresses, Advertise("", "10.0.0.12", 1500, "")
    )
    assert (found[0], found[4:]) == (f"--cluster-store=consul://{url}", more)


def test_etcd_flags_list_all_servers_and_client_certificate():
    fleet = replace(Site().fleet, store=Store().with_default_kind("etcd"))
    found = build_cluster_flags(
        fleet, ["10.0.0.11", "10.0.0.12", "10.0.0.13"], Advertise("", "10.0.0.12", 1500, "")
    )
    assert (found[0], found[4:]) == (
        "--cluster-store=etcd://10.0.0.11:2379,10.0.0.12:2379,10.0.0.13:2379",
        TLS_FLAGS,
    )


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        (1, (2, 20)),
        (25, (2, 20)),
        (32, (2, 20)),
        (33, (3, 20)),
        (64, (4, 24)),
        (320, (20, 120)),
        (9999, (20, 120)),
    ],
)
def test_heartbeat_and_ttl_grow_with_fleet_size_within_bounds(hosts, expected):
    assert compute_heartbeat_and_ttl(hosts) == expected
