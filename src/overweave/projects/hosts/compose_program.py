"""Checks that hosts have a Compose and a builder that `up` can use, and installs them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from overweave.agent.runtime.cache import CACHE_FOLDER
from overweave.core.command import CommandResult, query_script
from overweave.core.errors import CommandFailed
from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.projects.reading.model import Build
from overweave.remote.facts.base.question import ask_all, define_question
from overweave.remote.packages import INSTALL_BUILDX, INSTALL_COMPOSE, NOT_OFFERED, manager_question
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.packages import PackageStep

MIN_VERSION = (2, 24, 4)
"""The first with ``!override``."""
FIRST_WITH_STABLE_HASH = (2, 29, 7)
FIRST_TO_CHECK_BUILDX, FIRST_WITHOUT_BUILDKIT, MIN_BUILDX = (2, 40, 2), (5, 0, 0), (0, 17, 0)
"""Without buildx, Compose 5 falls back on Docker's classic builder."""
PLUGIN_FOLDER = "/usr/local/lib/docker/cli-plugins"
"""Docker looks here for every user, and before the folders of packages."""
DOWNLOAD_PLUGINS = (
    f"mkdir -p {PLUGIN_FOLDER} && cd {PLUGIN_FOLDER} && curl -fL --fail-early "
    "-o docker-compose https://github.com/docker/compose/releases/download/v2.40.3/docker-compose-linux-"
    "$(uname -m) "
    "-o docker-buildx https://github.com/docker/buildx/releases/download/v0.29.1/buildx-v0.29.1.linux-"
    "$(uname -m | sed 's/x86_64/amd64/;s/aarch64/arm64/') && chmod 755 docker-compose docker-buildx"
)
"""Always both: this Compose refuses the buildx 0.12 of Amazon Linux's docker package."""
DOWNLOAD_ADVICE = (
    "put both plugins into the system's folder, since root sees none in a user's home. As root there: "
    f"`{DOWNLOAD_PLUGINS}`"
)
AMAZON_LINUX = "amzn"
AMAZON_FIX = (
    f"Amazon Linux has no package for it, and Docker no repository for that system: {DOWNLOAD_ADVICE}"
)


def _is_before(text: str, version: tuple[int, ...]) -> bool:
    match = re.match(r"v?(\d{1,5})\.(\d{1,5})\.(\d{1,5})", text)
    return tuple(map(int, match.groups())) < version if match else not text


@frozen
class HostCompose:
    """``version`` is empty without Compose. One that is no number, such as "dev", counts as new. ``buildx``
    is the version of that plugin, if there is one and the run may build."""

    has_docker: bool
    version: str
    package_manager: str
    buildx: str = ""
    is_amazon_linux: bool = False

    def is_before(self, version: tuple[int, ...]) -> bool:
        return _is_before(self.version, version)

    def find_builder_problem(self, builds: Iterable[Build] | None = None) -> str:
        """Return why Compose can't carry out these builds, or else just any; "" if it can."""
        if self.buildx and _is_before(self.buildx, MIN_BUILDX) and not self.is_before(FIRST_TO_CHECK_BUILDX):
            return (
                f"its Compose {self.version} builds only with buildx 0.17 or later, and it has {self.buildx}"
            )
        if self.buildx or self.is_before(FIRST_WITHOUT_BUILDKIT):
            return ""
        uses = (f"`{b.buildkit_feature}` of {b.service}" for b in builds or () if b.buildkit_feature)
        feature = "builds that use BuildKit" if builds is None else next(uses, "")
        return feature and f"it has no buildx, which its Compose {self.version} needs for {feature}"


_VERSION_SCRIPT = """\
command -v dockerd > /dev/null || exit
own=${DOCKER_CONFIG:-$HOME/.docker}
stamp=$(stat -Lc '%n %i %s %z' "$(command -v docker)" "$own/cli-plugins/docker-compose" \\
  /usr/lib*/docker/cli-plugins/docker-compose /usr/local/lib*/docker/cli-plugins/docker-compose 2> /dev/null)
if [ ! -d "${1%/*}" ] || grep -qs cliPluginsExtraDirs "$own/config.json"; then
  docker compose version --short
elif noted=$(cat "$1" 2> /dev/null) && [ "${noted%|*}" = "$stamp" ]; then
  echo "${noted##*|}"
else
  version=$(docker compose version --short) && echo "$version" && echo "$stamp|$version" > "$1"
fi
grep -qsx 'ID="\\?amzn"\\?' /etc/os-release && echo amzn
true
"""
"""Asking Compose takes a host 0.2 s, so a deployed one keeps the answer until a plugin's file changes."""


@define_question(query_script(_VERSION_SCRIPT, f"{CACHE_FOLDER}/compose-version"))
def _version_question(result: CommandResult) -> tuple[bool, str, bool]:
    """Find whether the host has Docker, the version of its Compose, and whether it is Amazon Linux."""
    output = result.stdout.strip()
    return result.ok, to_safe_line(output.removesuffix(AMAZON_LINUX), 40), output.endswith(AMAZON_LINUX)


@define_question(query_script("docker buildx version; true"))
def _buildx_question(result: CommandResult) -> str:
    return to_safe_line("".join(result.stdout.split()[1:2]), 40)


def gather_compose(session: Session, *, builds: bool = True) -> dict[str, HostCompose]:
    def ask_host(host: str) -> HostCompose:
        answers = ask_all(
            session.hosts[host], _version_question, manager_question, *[_buildx_question] * builds
        )
        buildx = answers[_buildx_question] if builds else ""
        has_docker, version, is_amazon_linux = answers[_version_question]
        return HostCompose(has_docker, version, answers[manager_question], buildx, is_amazon_linux)

    return session.each(session.fleet.names, ask_host).all()


def check_compose(found: Mapping[str, HostCompose], severity: Severity, *, installs: bool) -> list[Finding]:
    """Report the engines without a usable Compose, unless the run ``installs`` one there."""
    return [
        severity.finding(
            "engine.compose",
            f"its Compose {compose.version} is too old" if compose.version else "it has no `docker compose`",
            matters=f"`up` needs {'.'.join(map(str, MIN_VERSION))} or later",
            fix=AMAZON_FIX
            if compose.is_amazon_linux
            else "`overweave up --install-docker` installs the distribution's. Where that is too old, as on "
            "Debian 12, install docker-compose-plugin from Docker's repository",
            host=host,
        )
        for host, compose in found.items()
        if compose.has_docker
        and compose.is_before(MIN_VERSION)
        and not (installs and compose.package_manager)
    ]


def check_builders(
    found: Mapping[str, HostCompose],
    builds: Mapping[str, Iterable[Build] | None],
    severity: Severity,
    *,
    installs: bool,
) -> list[Finding]:
    """Report the hosts that can't carry out their ``builds``, unless the run ``installs`` buildx there."""
    return [
        severity.finding(
            "engine.buildx",
            problem,
            matters="the image can't be built",
            fix=AMAZON_FIX
            if found[host].is_amazon_linux
            else "`overweave up --install-docker` installs it. The package is docker-buildx, or "
            "docker-buildx-plugin in Docker's repository",
            host=host,
        )
        for host, own in builds.items()
        if (problem := found[host].find_builder_problem(own))
        and not (installs and found[host].package_manager)
    ]


@frozen
class _InstallPlugin(PackageStep):
    """The base of the steps that install a plugin of Docker's client."""

    def _install(self, context: StepContext, action: str, package: str) -> None:
        try:
            self._make_package_manager(context).change(context.writers[self.host], action)
        except CommandFailed as e:
            if e.status == NOT_OFFERED:
                e.hint = (
                    f"add Docker's repository, which has {package}. Where there is none, as for Amazon "
                    f"Linux, {DOWNLOAD_ADVICE}"
                )
            raise


@frozen
class InstallBuildx(_InstallPlugin):
    def __str__(self) -> str:
        return f"install buildx with {self.manager}"

    def run(self, context: StepContext) -> None:
        self._install(context, INSTALL_BUILDX, "docker-buildx-plugin")

    undo = no_undo("it stays, as Docker does")


@frozen
class InstallCompose(_InstallPlugin):
    def __str__(self) -> str:
        return f"install Compose with {self.manager}"

    def run(self, context: StepContext) -> None:
        self._install(context, INSTALL_COMPOSE, "docker-compose-plugin")

    undo = no_undo("it stays, as Docker does")
