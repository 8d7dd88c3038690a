"""What all kinds of store on a host have in common."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from overweave.core.frozen import frozen
from overweave.core.model import OWN_LOG, SPEC_LABEL, spec_digest

FOLDER = "/etc/overweave"
TLS = f"{FOLDER}/tls.pem"
"""A host's key, its certificate, and the CAs that it trusts: see `certificates`."""
LOOPBACK = "127.0.0.1"


@frozen
class Listener:
    """A port that the store listens on.

    - ``local``: it listens on loopback, and nowhere else unless it is ``reached`` from other hosts.
    - ``vital``: other hosts need it.
    - ``everywhere``: it is open on all hosts, not only on those with a server.
    """

    protocol: str
    number: int
    local: bool = False
    vital: bool = False
    reached: bool = True
    everywhere: bool = False


def read(config: str) -> dict[str, Any]:
    """The settings in the text of a configuration file. Empty if it is none."""
    try:
        settings = json.loads(config)
    except (ValueError, RecursionError):
        return {}
    return settings if isinstance(settings, dict) else {}


def without(config: str, at_its_start: Collection[str]) -> dict[str, Any]:
    """The settings in a configuration file for which the store's container must be replaced, which are all
    but those in ``at_its_start``."""
    return {key: value for key, value in read(config).items() if key not in at_its_start}


def container(
    image: str, program: str, arguments: Sequence[str], volume: str, lasting: Mapping[str, Any]
) -> dict[str, Any]:
    """The body of ``POST /containers/create``. ``volume`` is its name and mount point. ``lasting`` are other
    settings for which the container must be replaced.

    It does not use the image's own entry point. Consul's tries to change the owner of its configuration,
    which belongs to root and is mounted read-only. Root in the container may only read and write files of
    others, such as a volume that an earlier container left.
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
    digest = spec_digest({**spec, "config": lasting})
    # The container needs these to start in spite of the engine's defaults. With userns-remap, only the host's
    # own user namespace can share the host's network. A container that already runs needs neither, so the
    # digest ignores them.
    starts = {"LogConfig": OWN_LOG, "UsernsMode": "host"}
    return spec | {"HostConfig": spec["HostConfig"] | starts, "Labels": {SPEC_LABEL: digest}}
