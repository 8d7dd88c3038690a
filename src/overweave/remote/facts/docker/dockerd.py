"""The installed dockerd: its version, and the cluster stores that it was built with."""

from __future__ import annotations

from dataclasses import replace

from overweave.agent.model.engine_needs import EngineLack, parse_engine_lack
from overweave.core.command import CommandResult, query_script
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, parse_docker_version
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.core.render import read_bundled_script
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER

from . import engine_needs
from .docker_unit import query_engine_process
from .engine import Engine
from .other_engine import parse_other_engine

SUPPORTED_STORES_QUERY = query_script(
    # grep is several times faster if it takes the file for text.
    'has() { LC_ALL=C grep -aqF "libkv/store/$1" "$(command -v dockerd)"; }\n'
    "if has consul; then echo consul etcd; elif has etcd; then echo etcd; fi"
)


@frozen
class Dockerd:
    """Facts about the installed dockerd binary.

    - ``version``: the binary's version; empty while the engine runs, because its API reports the version
      then.
    - ``stores``: the cluster stores (Consul, etcd) that the binary is known to support. See
      `add_supported_stores`.
    - ``lack``: what it needs and does not have.
    """

    version: str
    stores: frozenset[str]
    lack: EngineLack | None = None


_DOCKERD_VERSION_SCRIPT = """\
if command -v dockerd > /dev/null; then
  # A running engine reports its version itself, and starting the binary takes 0.1 s.
  case $overweave_unit in *ActiveState=active*) exit 0 ;; esac
  # Rootless Docker has the same program, and disables the units. To start them would add an engine.
  [ -e "$1/before.json" ] || systemctl -q is-enabled docker.service docker.socket 2> /dev/null ||
    ! other_engine || exit
  dockerd --version
else
  other_engine
  exit 1
fi
"""


@define_question(
    query_engine_process(
        read_bundled_script("remote/facts/docker/other-engine.sh") + _DOCKERD_VERSION_SCRIPT, FOLDER
    ),
    # An engine that runs with Consul supports it, and all builds that have Consul have etcd.
    query_engine_process('grep -qs -- --cluster-store=consul: "/proc/$pid/cmdline" && echo consul etcd'),
    engine_needs.QUICK_QUERY,
)
def dockerd_question(
    installed: CommandResult, built_with: CommandResult, needs: CommandResult
) -> Dockerd | Absent:
    """Read the version, the known cluster stores and the lack of the dockerd binary; `Absent` if the host has
    no usable Docker."""
    if not installed.ok:
        return parse_other_engine(installed.stdout) or Absent("Docker is not installed: there is no dockerd")
    version = installed.stdout.removeprefix("Docker version ").partition(",")[0].strip()
    return Dockerd(version, frozenset(built_with.stdout.split()), parse_engine_lack(needs.stdout))


def add_dockerd_facts(engine: Engine, dockerd: Dockerd) -> Engine:
    """Return the engine's facts, completed with those of its binary."""
    return replace(
        engine,
        version=engine.version or dockerd.version,
        speaks_consul="consul" in dockerd.stores,
        speaks_etcd="etcd" in dockerd.stores,
        lack=engine.lack or dockerd.lack,
    )


def add_supported_stores(engine: Engine | Absent, reader: Reader) -> Engine | Absent:
    """Return the engine's facts with the cluster stores (Consul, etcd) that its binary supports. The version
    does not tell: Debian 12 builds 20.10 without Consul.

    Searching the 90 MB binary costs as much as all other facts together, so only old engines that don't
    already use Consul are searched.
    """
    if (
        isinstance(engine, Absent)
        or engine.speaks_consul
        or parse_docker_version(engine.version) >= FIRST_WITHOUT_A_STORE
    ):
        return engine
    stores = reader.ask(SUPPORTED_STORES_QUERY)[0].stdout.split()
    return replace(engine, speaks_consul="consul" in stores, speaks_etcd="etcd" in stores)
