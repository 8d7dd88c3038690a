"""Consul on a host: its settings and its container, which uses the host's network and a named volume. Consul
may also run as a service of the host."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any

from overweave.core.model import Store
from overweave.core.store_versions import parse_store_version

from . import common
from .common import Listener

CONTAINER = "consul"
VOLUME = "overweave-consul"
FOLDER = common.FOLDER
CONFIG = f"{FOLDER}/consul.json"
SECRETS = f"{FOLDER}/consul-secrets.json"
"""A second configuration file, which only root may read."""
TLS = common.TLS
DATA = "/var/lib/overweave/consul"
"""The data folder of the service. The configuration file has the container's. It is the same file for both,
so that either of them can start while the store moves from one to the other."""
LOOPBACK = common.LOOPBACK
MIN_GRPC_VERSION = (1, 14, 0)
"""From this version on, servers open another port on loopback: gRPC with TLS."""
BOOTSTRAP_SETTINGS = ("retry_join", "bootstrap_expect")
"""Settings that an agent needs only until it knows other agents. One that runs is not replaced for them."""


def has_grpc(versions: Iterable[str]) -> bool:
    """Whether any of these Consul versions opens a gRPC port on servers. A version that can't be parsed is
    assumed to do so."""
    return any((parse_store_version(version) or MIN_GRPC_VERSION) >= MIN_GRPC_VERSION for version in versions)


def list_listeners(store: Store, server_count: int, *, grpc: bool = False) -> tuple[Listener, ...]:
    """Return the ports on which a Consul cluster with ``server_count`` servers listens. ``grpc`` adds the
    gRPC port of newer versions."""
    port_overrides = store.options.get("ports")
    ports = {"dns": 8600, "server": 8300, "serf_lan": 8301, "grpc_tls": 8503 if grpc else -1}
    if isinstance(port_overrides, dict):
        ports |= {
            name: port for name, port in port_overrides.items() if name in ports and isinstance(port, int)
        }
    is_clustered = server_count > 1
    all_listeners = (
        Listener("tcp", store.port, local=True, reached=False, everywhere=is_clustered),
        Listener(
            "tcp",
            store.https_port,
            local=True,
            vital=not is_clustered,
            reached=not is_clustered,
            everywhere=is_clustered,
        ),
        *(
            Listener(protocol, ports["dns"], local=True, reached=False, everywhere=is_clustered)
            for protocol in ("tcp", "udp")
        ),
        Listener("tcp", ports["grpc_tls"], local=True, reached=False),
        Listener("tcp", ports["server"], vital=is_clustered),
        *(
            Listener(protocol, ports["serf_lan"], vital=is_clustered, everywhere=is_clustered)
            for protocol in ("tcp", "udp")
        ),
    )
    # Consul takes -1 for a port that is off.
    return tuple(listener for listener in all_listeners if 0 < listener.number < 65536)


def format_store_url(address: str, port: int) -> str:
    """Return dockerd's ``--cluster-store`` URL for Consul. The URL takes only one address, and has the
    same scheme with or without TLS."""
    return f"consul://{address}:{port}"


def format_tls_server_name(store: Store) -> str:
    """The name that Consul demands in a server's certificate. A client's must not have it."""
    datacenter = str(store.options.get("datacenter", "dc1")).lower()
    domain = str(store.options.get("domain", "consul")).strip(".")
    return f"server.{datacenter}.{domain}"


def render_config(
    store: Store, *, address: str, servers: Sequence[str], server: bool, strangers: bool = False
) -> str:
    """Render a host's Consul configuration file.

    - ``address``: the address that the host advertises.
    - ``servers``: the addresses of all Consul servers.
    - ``server``: whether this host runs a server rather than a client agent.
    - ``strangers``: whether clients without an ACL token get full access, even by plain HTTP from other
      hosts. This is needed while some Docker engines have no token.

    By default HTTP listens only on loopback, and HTTPS also on a server's ``address``. HTTPS clients and
    other agents need a certificate from the fleet's CA. The TLS options use their names from before Consul
    1.12, which newer versions still accept (agent/config/deprecated.go).

    ``raft_multiplier = 1`` cuts a leader election from 7-10 s to 1-2 s (measured). Agents don't leave the
    cluster on shutdown, or else stopping Docker would remove a server from the quorum.
    """
    settings: dict[str, Any] = {
        "server": server,
        "bind_addr": address,
        "client_addr": LOOPBACK,
        "addresses": {
            "http": f"{LOOPBACK} {address}" if server and strangers else LOOPBACK,
            "https": f"{LOOPBACK} {address}" if server else LOOPBACK,
        },
        "data_dir": "/consul/data",
        "performance": {"raft_multiplier": 1},
        # A single fleet has no use for the WAN port, so it stays closed.
        "ports": {"http": store.port, "https": store.https_port, "serf_wan": -1},
        **dict.fromkeys(("ca_file", "cert_file", "key_file"), TLS),
        **dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True),
        "acl": {
            "enabled": True,
            "default_policy": "allow" if strangers else "deny",
            "down_policy": "extend-cache",
        },
        "disable_update_check": True,
        "leave_on_terminate": False,
        "skip_leave_on_interrupt": True,
    }
    if server:
        settings["bootstrap_expect"] = len(servers)
    if len(servers) > 1:
        settings |= {"retry_join": list(servers), "retry_interval": "2s"}
    for key, value in store.options.items():
        required_value = settings.get(key)
        # Settings that the overlay needs stay: the engines use ports.http.
        if isinstance(value, dict) and isinstance(required_value, dict):
            settings[key] = {**value, **required_value}
        else:
            settings[key] = value
    return json.dumps(settings, indent=2, sort_keys=True) + "\n"


def parse_server_addresses(config: str) -> tuple[str, ...]:
    """Return the server addresses under ``retry_join`` in the text of a Consul configuration file. The
    result is empty without a valid list, as in a single-server cluster."""
    addresses = common.parse_store_config(config).get("retry_join")
    if not isinstance(addresses, list) or not all(isinstance(address, str) for address in addresses):
        return ()
    return tuple(addresses)


def is_server(config: str) -> bool:
    """Return whether the text of a Consul configuration file sets up a server rather than a client agent."""
    return common.parse_store_config(config).get("server") is True


def build_agent_arguments(data_folder: str = "") -> list[str]:
    """Return the command line arguments that start a Consul agent. ``data_folder`` overrides the data
    directory of the configuration file."""
    files = (f"-config-file={path}" for path in (CONFIG, SECRETS))
    return ["agent", "-ui", *files, *([f"-data-dir={data_folder}"] if data_folder else [])]


def extract_runtime_settings(config: str) -> dict[str, Any]:
    """Return the settings whose change requires replacing the agent: all but `BOOTSTRAP_SETTINGS`."""
    return common.omit_bootstrap_settings(config, BOOTSTRAP_SETTINGS)


def build_container_spec(store: Store, config: str) -> dict[str, Any]:
    """Return the body of ``POST /containers/create`` for a host's Consul container.

    ``config`` is the text of Consul's configuration file. It is hashed into a label, so that a change
    causes the container to be replaced. The hash leaves out the server list (`BOOTSTRAP_SETTINGS`).
    """
    return common.build_container_spec(
        store.image,
        "consul",
        build_agent_arguments(),
        f"{VOLUME}:/consul/data",
        extract_runtime_settings(config),
    )
