"""Finds engine settings that prevent swarm mode, now or from the next start on, and says how to turn them
off."""

from __future__ import annotations

import re
from collections.abc import Callable

from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.engine_versions import (
    FIRST_HARMED_BY_RELOAD,
    FIRST_RELOADING_ADDRESSES,
    FIRST_SWARM_WITH_NFTABLES,
    FIRST_WITH_NFTABLES,
    parse_docker_version,
)
from overweave.core.frozen import frozen
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts

ENVIRONMENT_FILES = "/etc/default/docker /etc/sysconfig/docker"


@frozen
class SwarmBlockingSetting:
    """A Docker engine setting that prevents swarm mode.

    - ``key``: its name in daemon.json and as a command-line flag.
    - ``title``: its name in messages.
    - ``seen``: the text that reports it, such as "live-restore is on".
    - ``on``: the value that turns it on.
    - ``off``: the value that turns it off, as JSON text.
    - ``flag``: a pattern that matches a flag that turns it on.
    - ``runs``: a function that returns whether a running engine has the setting.
    - ``reloads``: whether a reload of the engine applies a change in daemon.json.
    """

    key: str
    title: str
    seen: str
    on: object
    off: str
    flag: re.Pattern[str]
    runs: Callable[[Engine], bool]
    reloads: bool

    @property
    def reason(self) -> str:
        """The text that says why an engine with this setting can't be in a swarm."""
        return f"{self.title}, which forbids it"

    def is_on(self, host: HostFacts) -> bool:
        """Return whether the host's engine has the setting now, or will have it at its next start."""
        return isinstance(host.engine, Engine) and (self.runs(host.engine) or self._is_on_at_next_start(host))

    def _is_on_at_next_start(self, host: HostFacts) -> bool:
        """Return whether daemon.json or the systemd unit turns the setting on at Docker's next start."""
        unit = host.unit
        is_flag = isinstance(unit, DockerUnit) and self.flag.search(f"{unit.exec_start}\n{unit.environment}")
        return bool(is_flag) or host.daemon_json.settings.get(self.key) == self.on

    def format_disable_hint(self, host: HostFacts) -> str:
        """Return instructions for turning the setting off on a host.

        A reload keeps a setting that is missing in daemon.json, and ignores flags: these count only at a
        start.
        """
        start_hint = f"`{RESTART_COMMAND}`, which stops its containers for a moment"
        if not host.running:
            start_hint = "`systemctl reset-failed docker; systemctl start docker`"
        if isinstance(host.unit, DockerUnit) and self.flag.search(host.unit.exec_start):
            return f"take --{self.key} out of ExecStart by `systemctl edit --full docker`, then {start_hint}"
        if isinstance(host.unit, DockerUnit) and self.flag.search(host.unit.environment):
            value = "" if self.on is True else "[= ]"
            sed_command = (
                f"sed -i 's/--{self.key}{value}[^ \"]*//' $(grep -ls -e --{self.key} {ENVIRONMENT_FILES})"
            )
            return f"`{sed_command}`, then {start_hint}"
        version = parse_docker_version(host.engine.version) if isinstance(host.engine, Engine) else ()
        is_harmless = not FIRST_HARMED_BY_RELOAD <= version < FIRST_RELOADING_ADDRESSES
        apply_hint = (
            "`systemctl reload docker`" if host.running and self.reloads and is_harmless else start_hint
        )
        return f'write `"{self.key}": {self.off}` into /etc/docker/daemon.json, then {apply_hint}'


LIVE_RESTORE = SwarmBlockingSetting(
    key="live-restore",
    title="live-restore",
    seen="live-restore is on",
    on=True,
    off="false",
    flag=re.compile(r"--live-restore(?!=(?:0|f|F))\b"),
    runs=lambda engine: engine.live_restore,
    reloads=True,
)
NFTABLES = SwarmBlockingSetting(
    key="firewall-backend",
    title="firewall-backend=nftables",
    seen="firewall-backend is nftables",
    on="nftables",
    off='"iptables"',
    flag=re.compile(r"--firewall-backend[= ]nftables\b"),
    # Docker 28 also names its backend, but allows a swarm with either.
    runs=lambda engine: (
        "nftables" in engine.firewall and parse_docker_version(engine.version) >= FIRST_WITH_NFTABLES
    ),
    reloads=False,
)
SWARM_BLOCKING_SETTINGS = (LIVE_RESTORE, NFTABLES)


def list_swarm_blocking_settings(host: HostFacts) -> list[SwarmBlockingSetting]:
    found = [setting for setting in SWARM_BLOCKING_SETTINGS if setting.is_on(host)]
    # Older engines allow it if they write no rules, or have the feature for those who want to try it.
    features = host.daemon_json.settings.get("features")
    has_nftables_feature = isinstance(features, dict) and features.get("swarm-nftables") is True
    version = parse_docker_version(host.engine.version) if isinstance(host.engine, Engine) else ()
    is_allowed = version >= FIRST_SWARM_WITH_NFTABLES or has_nftables_feature or is_iptables_disabled(host)
    if NFTABLES in found and is_allowed:
        found.remove(NFTABLES)
    return found


def is_iptables_disabled(host: HostFacts) -> bool:
    """Whether the engine is configured to leave the host's firewall alone."""
    arguments = host.unit.arguments if isinstance(host.unit, DockerUnit) else ()
    return "--iptables=false" in arguments or host.daemon_json.settings.get("iptables") is False


def format_swarm_leave_hint(host: HostFacts) -> str:
    """Return instructions for taking an engine out of its swarm by hand, and say what is lost.

    Docker lets a manager leave only by force.
    """
    if host.member.manager or (host.node_certificate and host.node_certificate.manager):
        return (
            "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one "
            "takes all services, networks, secrets and configs with it"
        )
    return "if nobody needs that swarm, `docker swarm leave` there"
