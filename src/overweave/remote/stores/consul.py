"""Consul on a host: its settings and its container, which uses the host's network and a named volume. Consul
may also run as a service of the host."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any

from overweave.core.model import Store
from overweave.core.store_versions import numbers

from . import common
from .common import Listener

CONTAINER = "consul"
VOLUME = "overweave-consul"
NODES = "docker/nodes/"
FOLDER = common.FOLDER
CONFIG = f"{FOLDER}/consul.json"
SECRETS = f"{FOLDER}/consul-secrets.json"
"""A second configuration file, which only root may read."""
TLS = common.TLS
DATA = "/var/lib/overweave/consul"
"""The data folder of the service. The configuration file has the container's. It is the same file for both,
so that either of them can start while the store moves from one to the other."""
LOOPBACK = common.LOOPBACK
FIRST_WITH_GRPC = (1, 14, 0)
"""From this version on, servers open another port on loopback: gRPC with TLS."""
AT_ITS_START = ("retry_join", "bootstrap_expect")
"""Settings that an agent needs only until it knows other agents. One that runs is not replaced for them."""


def has_grpc(versions: Iterable[str]) -> bool:
    """Whether servers of one of these versions listen for gRPC. An unknown version is taken for a new one."""
    return any((numbers(version) or FIRST_WITH_GRPC) >= FIRST_WITH_GRPC for version in versions)


def listeners(store: Store, servers: int, *, grpc: bool = False) -> tuple[Listener, ...]:
    """The ports on which a store with that many servers listens."""
    changed = store.options.get("ports")
    ports = {"dns": 8600, "server": 8300, "serf_lan": 8301, "grpc_tls": 8503 if grpc else -1}
    if isinstance(changed, dict):
        ports |= {name: port for name, port in changed.items() if name in ports and isinstance(port, int)}
    many = servers > 1
    all_listeners = (
        Listener("tcp", store.port, local=True, reached=False, everywhere=many),
        Listener("tcp", store.https, local=True, vital=not many, reached=not many, everywhere=many),
        *(
            Listener(protocol, ports["dns"], local=True, reached=False, everywhere=many)
            for protocol in ("tcp", "udp")
        ),
        Listener("tcp", ports["grpc_tls"], local=True, reached=False),
        Listener("tcp", ports["server"], vital=many),
        *(Listener(protocol, ports["serf_lan"], vital=many, everywhere=many) for protocol in ("tcp", "udp")),
    )
    # Consul takes -1 for a port that is off.
    return tuple(listener for listener in all_listeners if 0 < listener.number < 65536)


def url(address: str, port: int) -> str:
    """The value of ``--cluster-store``. It has one address and no list, and does not mention TLS."""
    return f"consul://{address}:{port}"


def server_name(store: Store) -> str:
    """The name that Consul demands in a server's certificate. A client's must not have it."""
    datacenter = str(store.options.get("datacenter", "dc1")).lower()
    domain = str(store.options.get("domain", "consul")).strip(".")
    return f"server.{datacenter}.{domain}"


def config(
    store: Store, *, address: str, servers: Sequence[str], server: bool, strangers: bool = False
) -> str:
    """The text of a host's configuration file.

    HTTP listens on loopback only, HTTPS also on a server's advertise address. Agents accept only certificates
    of the fleet's CA, from each other and for HTTPS. The TLS settings have their names from before
    1.12, which newer versions also accept (agent/config/deprecated.go).
    With ``raft_multiplier = 1`` the servers elect a leader in 1-2 s instead of 7-10 (measured). An agent that
    stops with its engine does not leave, because a server that leaves takes itself out of the quorum.
    ``strangers``: clients without a token may do everything, also by HTTP, as long as some engines have none.
    """
    ours: dict[str, Any] = {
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
        "ports": {"http": store.port, "https": store.https, "serf_wan": -1},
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
        ours["bootstrap_expect"] = len(servers)
    if len(servers) > 1:
        ours |= {"retry_join": list(servers), "retry_interval": "2s"}
    for key, value in store.options.items():
        own_value = ours.get(key)
        # Settings that the overlay needs stay: the engines use ports.http.
        if isinstance(value, dict) and isinstance(own_value, dict):
            ours[key] = {**value, **own_value}
        else:
            ours[key] = value
    return json.dumps(ours, indent=2, sort_keys=True) + "\n"


def servers_of(config: str) -> tuple[str, ...]:
    """The servers' addresses in a configuration file that `config` made for several. Empty for any other."""
    addresses = common.read(config).get("retry_join")
    if not isinstance(addresses, list) or not all(isinstance(address, str) for address in addresses):
        return ()
    return tuple(addresses)


def is_server(config: str) -> bool:
    return common.read(config).get("server") is True


def arguments(data: str = "") -> list[str]:
    """The program's arguments. ``data`` is its data folder if it is not the one in the configuration file."""
    files = (f"-config-file={path}" for path in (CONFIG, SECRETS))
    return ["agent", "-ui", *files, *([f"-data-dir={data}"] if data else [])]


def lasting(config: str) -> dict[str, Any]:
    """The settings for which an agent must be replaced: all but `AT_ITS_START`."""
    return common.without(config, AT_ITS_START)


def container(store: Store, config: str) -> dict[str, Any]:
    """The body of ``POST /containers/create`` for a host with that configuration file. The container is not
    replaced if only the list of servers changes: see `AT_ITS_START`."""
    return common.container(store.image, "consul", arguments(), f"{VOLUME}:/consul/data", lasting(config))
