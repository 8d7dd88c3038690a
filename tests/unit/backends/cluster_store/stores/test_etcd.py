"""Tests etcd's configuration and ports."""

from __future__ import annotations

import json

from overweave.backends.cluster_store.stores import etcd
from overweave.backends.cluster_store.stores.consul import render_config as config_of_consul
from overweave.core.model import SPEC_LABEL, Store

STORE = Store("etcd", "etcd:3.4.23", 2379)
SERVERS = {"host1": "10.0.0.1", "host2": "10.0.0.2", "host3": "10.0.0.3"}


def test_server_config_requires_client_and_peer_certificates():
    settings = json.loads(etcd.render_config(STORE, name="host2", servers=SERVERS))
    assert settings["listen-client-urls"] == "https://10.0.0.2:2379,https://127.0.0.1:2379"
    assert settings["listen-peer-urls"] == settings["initial-advertise-peer-urls"] == "https://10.0.0.2:2380"
    assert settings["initial-cluster"] == (
        "host1=https://10.0.0.1:2380,host2=https://10.0.0.2:2380,host3=https://10.0.0.3:2380"
    )
    for side in ("client-transport-security", "peer-transport-security"):
        assert settings[side] == {
            "cert-file": "/etc/overweave/tls.pem",
            "key-file": "/etc/overweave/tls.pem",
            "trusted-ca-file": "/etc/overweave/trusted.pem",
            "client-cert-auth": True,
        }
    assert settings["enable-v2"] is True, "engines speak nothing else"


def test_user_options_are_merged_but_cannot_disable_v2_api():
    store = Store("etcd", options={"heartbeat-interval": 200, "enable-v2": False})
    settings = json.loads(etcd.render_config(store, name="host1", servers=SERVERS))
    assert (settings["heartbeat-interval"], settings["enable-v2"]) == (200, True)


def test_etcd_container_definition_changes_with_own_ip_but_not_with_cluster_members():
    three_servers = etcd.build_container_spec(STORE, etcd.render_config(STORE, name="host1", servers=SERVERS))
    single_server = etcd.build_container_spec(
        STORE, etcd.render_config(STORE, name="host1", servers={"host1": "10.0.0.1"})
    )
    readdressed = etcd.build_container_spec(
        STORE, etcd.render_config(STORE, name="host1", servers={"host1": "10.0.0.9"})
    )
    assert three_servers == single_server
    assert three_servers["Labels"][SPEC_LABEL] != readdressed["Labels"][SPEC_LABEL]


def test_etcd_config_is_distinguished_from_consul_config():
    assert etcd.is_etcd_config(etcd.render_config(STORE, name="host1", servers=SERVERS))
    of_consul = config_of_consul(Store(), address="10.0.0.1", servers=["10.0.0.1"], server=True)
    for other in (of_consul, "", "[1]", "{"):
        assert not etcd.is_etcd_config(other)


def test_etcd_servers_are_parsed_from_engine_flags():
    url = etcd.format_store_url(SERVERS.values(), 2379)
    assert url == "etcd://10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379"
    line = f"ExecStart=dockerd --cluster-store={url} --cluster-advertise=10.0.0.1:2376\n"
    assert etcd.parse_server_addresses(line) == ("10.0.0.1", "10.0.0.2", "10.0.0.3")
    assert etcd.parse_server_addresses("--cluster-store=consul://10.0.0.1:8500") == ()


def test_peer_port_is_required_only_with_multiple_servers():
    assert [(listener.number, listener.vital) for listener in etcd.list_listeners(STORE, 1)] == [
        (2379, True),
        (2380, False),
    ]
    assert [(listener.number, listener.vital) for listener in etcd.list_listeners(STORE, 3)] == [
        (2379, True),
        (2380, True),
    ]
