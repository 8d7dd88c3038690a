"""Engines that a backend can't use. Of settings that forbid a swarm: are they on, or will they be at the next
start, and how are they turned off?"""

from __future__ import annotations

import re
from collections.abc import Callable

from overweave.core.engine_versions import version
from overweave.core.frozen import frozen
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts

FILES = "/etc/default/docker /etc/sysconfig/docker"
FIRST_WITH_NFTABLES = (29,)


@frozen
class Setting:
    """``key`` is its name in daemon.json and that of its flag, with the values ``on`` and ``off``. ``flag``
    finds a flag that turns it on, and ``runs`` says whether an engine has it. ``reloads``: a reload of the
    engine is enough to change it in daemon.json."""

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
        """Why an engine with it can't be in a swarm."""
        return f"{self.title}, which forbids it"

    def is_on(self, host: HostFacts) -> bool:
        return isinstance(host.engine, Engine) and (self.runs(host.engine) or self._stays(host))

    def _stays(self, host: HostFacts) -> bool:
        """Whether the engine has it from its next start on."""
        unit = host.unit
        is_flag = isinstance(unit, Unit) and self.flag.search(f"{unit.exec_start}\n{unit.environment}")
        return bool(is_flag) or host.daemon_json.settings.get(self.key) == self.on

    def turning_off(self, host: HostFacts) -> str:
        """A reload keeps a setting that is missing in daemon.json, and ignores flags: these count only at a
        start."""
        start = "`systemctl restart docker`, which stops its containers for a moment"
        if not host.running:
            start = "`systemctl reset-failed docker; systemctl start docker`"
        if isinstance(host.unit, Unit) and self.flag.search(host.unit.exec_start):
            return f"take --{self.key} out of ExecStart by `systemctl edit --full docker`, then {start}"
        if isinstance(host.unit, Unit) and self.flag.search(host.unit.environment):
            value = "" if self.on is True else "[= ]"
            away = f"sed -i 's/--{self.key}{value}[^ \"]*//' $(grep -ls -e --{self.key} {FILES})"
            return f"`{away}`, then {start}"
        then = "`systemctl reload docker`" if host.running and self.reloads else start
        return f'write `"{self.key}": {self.off}` into /etc/docker/daemon.json, then {then}'


LIVE_RESTORE = Setting(
    key="live-restore",
    title="live-restore",
    seen="live-restore is on",
    on=True,
    off="false",
    flag=re.compile(r"--live-restore(?!=(?:0|f|F))\b"),
    runs=lambda engine: engine.live_restore,
    reloads=True,
)
NFTABLES = Setting(
    key="firewall-backend",
    title="firewall-backend=nftables",
    seen="firewall-backend is nftables",
    on="nftables",
    off='"iptables"',
    flag=re.compile(r"--firewall-backend[= ]nftables\b"),
    # Docker 28 also names its backend, but allows a swarm with either.
    runs=lambda engine: "nftables" in engine.firewall and version(engine.version) >= FIRST_WITH_NFTABLES,
    reloads=False,
)
FORBIDDING_SWARM = (LIVE_RESTORE, NFTABLES)


def forbidding_swarm(host: HostFacts) -> list[Setting]:
    found = [setting for setting in FORBIDDING_SWARM if setting.is_on(host)]
    # Both allow it: an engine that writes no rules, and the feature for those who want to try it.
    features = host.daemon_json.settings.get("features")
    tries = isinstance(features, dict) and features.get("swarm-nftables") is True
    if NFTABLES in found and (tries or writes_no_rules(host)):
        found.remove(NFTABLES)
    return found


def writes_no_rules(host: HostFacts) -> bool:
    """Whether the engine is configured to leave the host's firewall alone."""
    arguments = host.unit.arguments if isinstance(host.unit, Unit) else ()
    return "--iptables=false" in arguments or host.daemon_json.settings.get("iptables") is False


def how_to_leave(host: HostFacts) -> str:
    """How to take an engine out of its swarm by hand, and what that costs: Docker lets a manager go by force
    alone."""
    if host.member.manager or (host.node_certificate and host.node_certificate.manager):
        return (
            "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one "
            "takes all services, networks, secrets and configs with it"
        )
    return "if nobody needs that swarm, `docker swarm leave` there"
