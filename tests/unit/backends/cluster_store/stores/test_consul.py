"""Tests Consul's configuration, container and ports."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from overweave.backends.cluster_store.stores import consul
from overweave.backends.cluster_store.stores.consul import build_container_spec, format_store_url
from overweave.core.errors import UsageError
from overweave.core.model import SPEC_LABEL, Store
from overweave.inventory import load

STORE = Store("consul", "consul:1.8.7", 9500, {"log_level": "warn"})


def render_config(store=STORE, address="10.0.0.11", servers=("10.0.0.11",), server=True):
    return consul.render_config(store, address=address, servers=servers, server=server)


def make_store_container(store=STORE, **more):
    return build_container_spec(store, render_config(store, **more))


def build_config_dict(store=STORE, **more):
    return json.loads(render_config(store, **more))


def get_spec_digest(container):
    return container["Labels"][SPEC_LABEL]


def test_consul_container_has_host_network_read_only_config_and_minimal_capabilities():
    found = make_store_container()
    assert found == {
        "Image": "consul:1.8.7",
        "Entrypoint": ["consul"],
        "Cmd": [
            "agent",
            "-ui",
            "-config-file=/etc/overweave/consul.json",
            "-config-file=/etc/overweave/consul-secrets.json",
        ],
        "User": "0:0",
        "HostConfig": {
            "NetworkMode": "host",
            "RestartPolicy": {"Name": "always"},
            "Binds": ["overweave-consul:/consul/data"],
            "Mounts": [
                {"Type": "bind", "Source": "/etc/overweave", "Target": "/etc/overweave", "ReadOnly": True}
            ],
            "CapDrop": ["ALL"],
            "CapAdd": ["DAC_OVERRIDE"],
            "SecurityOpt": ["no-new-privileges"],
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}},
            "UsernsMode": "host",
        },
        "Labels": {SPEC_LABEL: get_spec_digest(found)},
    }


def test_config_hash_of_consul_container_is_stable_across_releases():
    assert get_spec_digest(make_store_container()) == "d579ef2a548601aa"


THREE_SERVERS = ("10.0.0.11", "10.0.0.12", "10.0.0.13")


def test_single_consul_server_bootstraps_alone_with_mutual_tls_and_default_deny_acl():
    assert build_config_dict() == {
        "server": True,
        "bootstrap_expect": 1,
        "bind_addr": "10.0.0.11",
        "client_addr": "127.0.0.1",
        "addresses": {"http": "127.0.0.1", "https": "127.0.0.1 10.0.0.11"},
        "ca_file": "/etc/overweave/tls.pem",
        "cert_file": "/etc/overweave/tls.pem",
        "key_file": "/etc/overweave/tls.pem",
        "verify_incoming": True,
        "verify_outgoing": True,
        "verify_server_hostname": True,
        "data_dir": "/consul/data",
        "disable_update_check": True,
        "leave_on_terminate": False,
        "log_level": "warn",
        "performance": {"raft_multiplier": 1},
        "ports": {"http": 9500, "https": 9501, "serf_wan": -1},
        "acl": {"enabled": True, "default_policy": "deny", "down_policy": "extend-cache"},
        "skip_leave_on_interrupt": True,
    }
    assert (consul.is_server(render_config()), consul.parse_server_addresses(render_config())) == (True, ())


def test_three_server_config_sets_bootstrap_expect_and_retry_join():
    found = build_config_dict(servers=THREE_SERVERS)
    assert (
        found.items()
        >= {"bootstrap_expect": 3, "retry_join": [*THREE_SERVERS], "retry_interval": "2s"}.items()
    )
    assert consul.parse_server_addresses(render_config(servers=THREE_SERVERS)) == THREE_SERVERS


def test_client_agent_serves_api_on_loopback_only():
    found = build_config_dict(address="10.0.0.14", servers=THREE_SERVERS, server=False)
    assert (
        found.items() >= {"server": False, "client_addr": "127.0.0.1", "retry_join": [*THREE_SERVERS]}.items()
    )
    assert found["addresses"] == {"http": "127.0.0.1", "https": "127.0.0.1"}
    assert "bootstrap_expect" not in found
    assert not consul.is_server(render_config(address="10.0.0.14", servers=THREE_SERVERS, server=False))


@pytest.mark.parametrize("odd", ["", "[", "[]", "3", '{"retry_join": 1, "server": 1}', '{"retry_join": [1]}'])
def test_malformed_config_yields_no_servers_and_no_server_role(odd):
    assert (consul.parse_server_addresses(odd), consul.is_server(odd)) == ((), False)


def test_required_and_exposed_consul_ports_depend_on_server_count():
    single_server = {
        (listener.protocol, listener.number): listener for listener in consul.list_listeners(STORE, 1)
    }
    three_servers = {
        (listener.protocol, listener.number): listener for listener in consul.list_listeners(STORE, 3)
    }
    assert [key for key, listener in single_server.items() if listener.vital] == [("tcp", 9501)]
    assert [key for key, listener in three_servers.items() if listener.vital] == [
        ("tcp", 8300),
        ("tcp", 8301),
        ("udp", 8301),
    ]
    assert (single_server["tcp", 9501].reached, three_servers["tcp", 9501].reached) == (True, False)
    assert (single_server["tcp", 9500].reached, three_servers["tcp", 9500].reached) == (False, False)
    assert three_servers["tcp", 9500].everywhere
    assert three_servers["tcp", 9501].everywhere
    assert three_servers["udp", 8301].everywhere
    assert not three_servers["tcp", 8300].everywhere


def test_config_hash_of_consul_container_changes_only_when_settings_change():
    others = [
        make_store_container(replace(STORE, image="consul:1.9")),
        make_store_container(replace(STORE, port=8500)),
        make_store_container(replace(STORE, options={})),
        make_store_container(servers=THREE_SERVERS),
        make_store_container(server=False),
        make_store_container(address="10.0.0.12"),
    ]
    assert len({get_spec_digest(make_store_container()), *(get_spec_digest(o) for o in others)}) == 7
    assert get_spec_digest(make_store_container()) == get_spec_digest(
        make_store_container(replace(STORE, options=dict(STORE.options)))
    )


def test_adding_fourth_consul_server_keeps_config_hash_of_existing_containers():
    three = ("10.0.0.11", "10.0.0.12", "10.0.0.13")
    assert render_config(servers=three) != render_config(servers=(*three, "10.0.0.14"))
    assert get_spec_digest(make_store_container(servers=three)) == get_spec_digest(
        make_store_container(servers=(*three, "10.0.0.14"))
    )
    assert get_spec_digest(make_store_container(servers=three)) != get_spec_digest(
        make_store_container(servers=three, server=False)
    )


def test_engine_store_url_uses_consul_scheme():
    assert format_store_url("10.0.0.11", 9501) == "consul://10.0.0.11:9501"


def test_consul_exposes_http_and_allows_by_default_while_docker_hosts_lack_acl_token():
    open_ = json.loads(
        consul.render_config(STORE, address="10.0.0.11", servers=("10.0.0.11",), server=True, strangers=True)
    )
    assert open_["addresses"] == dict.fromkeys(("http", "https"), "127.0.0.1 10.0.0.11")
    assert open_["acl"]["default_policy"] == "allow"


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({}, "server.dc1.consul"),
        ({"datacenter": "East", "domain": "consul.example."}, "server.east.consul.example"),
    ],
)
def test_tls_server_name_derives_from_datacenter_and_domain(options, name):
    assert consul.format_tls_server_name(replace(STORE, options=options)) == name


@pytest.mark.parametrize("options", [{"ports": {"grpc": 8502}}, {"performance": {"leave_drain_time": "1s"}}])
def test_user_options_are_merged_without_losing_required_settings(options):
    found = build_config_dict(replace(STORE, options=options))
    assert found["ports"]["http"] == 9500, "engines are told this port"
    assert found["performance"]["raft_multiplier"] == 1
    for key, value in options.items():
        assert found[key].items() >= value.items()


def parse_store_with_option(text):
    return load.parse_fleet(f"hosts: [a]\nstore:\n  options:\n    x: {text}\n").store


@pytest.mark.parametrize(
    ("text", "value"), [("2026-01-01", "2026-01-01"), ("{1: 1, a: 2}", {"1": 1, "a": 2})]
)
def test_dates_and_numeric_keys_in_options_reach_consul_as_text(text, value):
    assert build_config_dict(parse_store_with_option(text))["x"] == value


def test_binary_option_is_refused_with_its_line():
    with pytest.raises(UsageError, match="line 4: !!binary means nothing here"):
        parse_store_with_option("!!binary eA==")
