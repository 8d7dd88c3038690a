"""What all kinds of store on a host have in common."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from overweave.core.frozen import frozen
from overweave.core.model import OWN_LOG_CONFIG, SPEC_LABEL, compute_spec_digest

FOLDER = "/etc/overweave"
TLS = f"{FOLDER}/tls.pem"
"""A host's key, its certificate, and the CAs that it trusts: see `certificates`."""
LOOPBACK = "127.0.0.1"


@frozen
class Listener:
    """A port on which the cluster store (Consul or etcd) listens.

    - ``local``: whether the port is bound on loopback.
    - ``reached``: whether the port is bound on an address that other hosts can reach.
    - ``vital``: whether other hosts must be able to connect to the port.
    - ``everywhere``: whether the port is open on all hosts, not only on the store's servers.
    """

    protocol: str
    number: int
    local: bool = False
    vital: bool = False
    reached: bool = True
    everywhere: bool = False


def parse_store_config(config: str) -> dict[str, Any]:
    """Return the settings in the text of a configuration file, or an empty dict if it is not a JSON
    object."""
    try:
        settings = json.loads(config)
    except (ValueError, RecursionError):
        return {}
    return settings if isinstance(settings, dict) else {}


def omit_bootstrap_settings(config: str, bootstrap_keys: Collection[str]) -> dict[str, Any]:
    """Return the settings of a configuration file except ``bootstrap_keys``. If any of the rest changes, the
    store's container must be replaced."""
    return {key: value for key, value in parse_store_config(config).items() if key not in bootstrap_keys}


def build_container_spec(
    image: str, program: str, arguments: Sequence[str], volume: str, runtime_settings: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the body of ``POST /containers/create`` for a Consul or etcd container.

    - ``program``: replaces the image's entry point. The Consul image's entry point would try to chown the
      configuration, which belongs to root and is mounted read-only.
    - ``volume``: the data volume, as ``name:mount point``.
    - ``runtime_settings``: settings that are only hashed into a label, so that changing them causes the
      container to be replaced.

    The container runs as root with only the capability DAC_OVERRIDE, so that it can use other users'
    files, such as a volume that an earlier container left.
    """
    spec: dict[str, Any] = {
        "Image": image,
        "Entrypoint": [program],
        "Cmd": list(arguments),
        "User": "0:0",
        "HostConfig": {
            "NetworkMode": "host",
            "RestartPolicy": {"Name": "always"},
            "Binds": [volume],
            # With a bind the engine would create a missing folder, and it would stay after a rollback.
            "Mounts": [{"Type": "bind", "Source": FOLDER, "Target": FOLDER, "ReadOnly": True}],
            "CapDrop": ["ALL"],
            "CapAdd": ["DAC_OVERRIDE"],
            "SecurityOpt": ["no-new-privileges"],
        },
    }
    digest = compute_spec_digest({**spec, "config": runtime_settings})
    # The container needs these to start in spite of the engine's defaults. With userns-remap, only the host's
    # own user namespace can share the host's network. A container that already runs needs neither, so the
    # digest ignores them.
    startup_overrides = {"LogConfig": OWN_LOG_CONFIG, "UsernsMode": "host"}
    return spec | {"HostConfig": spec["HostConfig"] | startup_overrides, "Labels": {SPEC_LABEL: digest}}
