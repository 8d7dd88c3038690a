"""What the tool tells a host's monitor."""

from __future__ import annotations

from typing import NamedTuple

from .probe_messages import ProbeSettings

TEXTFILE = "overweave-monitor.prom"


class MonitorConfig(NamedTuple):
    """The contents of the configuration file of a host's monitor service.

    - ``address``, ``port``: where the monitor serves its metrics.
    - ``textfile``: a folder into which it also writes the metrics; "" for none.
    - ``peer_port``: the port at which all monitors of a fleet answer each other.
    - ``detours``: whether it leads its host's clients away from replicas that fail.
    """

    settings: ProbeSettings
    address: str
    port: int
    textfile: str
    peer_port: int
    detours: bool = True
