"""The options that an engine adds to every new network: its `default-network-opts`. Pure."""

from __future__ import annotations

import re

from overweave.core.engine_versions import parse_docker_version
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts

FIRST_WITH_DEFAULT_OPTIONS = (24,)


def supports_default_options(engine: Engine) -> bool:
    """Return whether this Docker version has the daemon setting `default-network-opts`."""
    return parse_docker_version(engine.version) >= FIRST_WITH_DEFAULT_OPTIONS


def get_default_option_keys(host: HostFacts, driver: str) -> set[str]:
    """Return the keys of a host's default options for a driver, from daemon.json and the engine's flags."""
    # The file may have been edited since the engine read it, so it may have any form.
    by_driver = host.daemon_json.settings.get("default-network-opts")
    in_file = by_driver.get(driver) if isinstance(by_driver, dict) else None
    flags = (value.split("=") for value in get_engine_flag_values(host, "default-network-opt"))
    in_flags = {words[1] for words in flags if words[0] == driver and len(words) > 1}
    return in_flags.union(in_file) if isinstance(in_file, dict) else in_flags


def get_engine_flag_values(host: HostFacts, flag: str) -> list[str]:
    """Return the values of one of the engine's flags, given as ``--flag value`` or as ``--flag=value``."""
    arguments = host.unit.arguments if isinstance(host.unit, DockerUnit) else ()
    return re.findall(rf"(?:^| )--{flag}[= ](\S+)", " ".join(arguments))
