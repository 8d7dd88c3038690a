"""etcd on a host: its settings and its container, which uses the host's network and a named volume.

Only hosts with a server run etcd, because an engine accepts a list of all servers. There are no tokens: a
certificate of the fleet's CA is enough.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from overweave.core.model import Store

from . import common
from .common import FOLDER, LOOPBACK, TLS, Listener

CONTAINER = "etcd"
VOLUME = "overweave-etcd"
CONFIG = f"{FOLDER}/etcd.json"
TRUSTED_CA_FILE = f"{FOLDER}/trusted.pem"
"""A file with the CAs only. etcd reads every block of it as a certificate (pkg/tlsutil, 3.4), and
`TLS` also has a key."""
DATA = "/var/lib/etcd"
PEER_PORT = 2380
BOOTSTRAP_SETTINGS = ("initial-cluster", "initial-cluster-state", "initial-cluster-token")
"""Settings that a server reads only while it has no data. One with data is not replaced for them."""


def list_listeners(store: Store, server_count: int) -> tuple[Listener, ...]:
    """The ports on which a store with that many servers listens."""
    return (
        Listener("tcp", store.port, local=True, vital=True),
        Listener("tcp", PEER_PORT, vital=server_count > 1),
    )


def format_store_url(addresses: Iterable[str], port: int) -> str:
    """Return dockerd's ``--cluster-store`` URL for these etcd servers.

    The URL need not mention TLS: Docker uses HTTPS whenever its cluster store options name certificate
    files (measured on 20.10.24).
    """
    return "etcd://" + ",".join(f"{address}:{port}" for address in addresses)


def format_peer_url(address: str) -> str:
    """Return the URL at which other servers reach the server at ``address``."""
    return f"https://{address}:{PEER_PORT}"


def render_config(
    store: Store, *, name: str, servers: Mapping[str, str], joins_existing: bool = False
) -> str:
    """Render the etcd configuration file for the host ``name``. ``servers`` has every server's address, by
    host name.

    Set ``joins_existing`` only for a new server's first start in a running cluster, and render the file
    without it afterwards. A server that later loses its data is then refused, instead of voting with an
    empty log.

    The file enables the v2 API, which Docker uses and etcd 3.4 disables by default.
    """
    address = servers[name]
    tls_settings = {
        "cert-file": TLS,
        "key-file": TLS,
        "trusted-ca-file": TRUSTED_CA_FILE,
        "client-cert-auth": True,
    }
    client = f"https://{address}:{store.port}"
    peer = format_peer_url(address)
    settings: dict[str, Any] = {
        "name": name,
        "data-dir": DATA,
        "enable-v2": True,
        "listen-client-urls": f"{client},https://{LOOPBACK}:{store.port}",
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": ",".join(f"{n}={format_peer_url(a)}" for n, a in servers.items()),
        "initial-cluster-state": "existing" if joins_existing else "new",
        "initial-cluster-token": "overweave",
        "client-transport-security": tls_settings,
        "peer-transport-security": tls_settings,
    }
    # Settings that the overlay needs stay.
    return json.dumps({**store.options, **settings}, indent=2, sort_keys=True) + "\n"


def is_etcd_config(text: str) -> bool:
    """Whether a host's configuration file is one that `render_config` made."""
    return "initial-cluster" in common.parse_store_config(text)


def parse_server_addresses(flags: str) -> tuple[str, ...]:
    """Return the etcd servers' addresses from the --cluster-store option in dockerd's ``flags``."""
    match = re.search(r"--cluster-store=etcd://(\S+)", flags)
    return tuple(peer.rpartition(":")[0] for peer in match[1].split(",")) if match else ()


def build_container_spec(store: Store, config: str) -> dict[str, Any]:
    """Return the body of ``POST /containers/create`` for a host's etcd container.

    ``config`` is the text of etcd's configuration file. It is hashed into a label, so that a change causes
    the container to be replaced. The hash leaves out the server list (`BOOTSTRAP_SETTINGS`).
    """
    runtime_settings = common.omit_bootstrap_settings(config, BOOTSTRAP_SETTINGS)
    arguments = [f"--config-file={CONFIG}"]
    return common.build_container_spec(
        store.image, "/usr/local/bin/etcd", arguments, f"{VOLUME}:{DATA}", runtime_settings
    )
