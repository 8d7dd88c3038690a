"""Where a scenario runs, and how what it observes is recorded and compared."""

from __future__ import annotations

import ipaddress
import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from tests.lab.bed import Bed
from tests.lab.differential.clients import IMAGE

from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for

NETWORK = "overweave"
ATTACHED = f"--network {NETWORK}"
LABEL = "differential"
"""The label of each container that a scenario starts."""
DEPLOYED_PROJECTS = ("tiers-", "cluster_")
"""How the names of the other networks that span the hosts begin."""
HERE, THERE, ELSEWHERE = range(3)
"""The places of containers: three hosts, or three times the same."""
NOT_FOUND, NO_ANSWER, REFUSED = "not found", "no answer", "refused"
FAILURES = (NOT_FOUND, NO_ANSWER, REFUSED)


@dataclass
class Stage:
    """The network of a scenario, on one host's bridge or across three hosts.

    ``wanted`` has the value of each observation, and is None on the bridge, which supplies these values.
    Names take a moment to reach other hosts, so an observation is repeated until it has its value, for at
    most ``patience`` seconds. A scenario must therefore see that a name has arrived before it observes the
    absence of something.
    """

    bed: Bed
    hosts: tuple[str, str, str]
    wanted: Mapping[str, str] | None = None
    patience: float = 60
    places: dict[str, int] = field(default_factory=dict)
    seen: dict[str, str] = field(default_factory=dict)

    def do(self, place: int, script: str) -> str:
        """Run a script on the host of a place. It must succeed."""
        return self.bed.do(self.hosts[place], script).strip()

    def try_on_host(self, place: int, script: str, failure: str) -> str:
        """Return the output of a script on a host, or ``failure``."""
        result = self.bed.lab.host(self.hosts[place]).run(("sh", "-ec", script), timeout=300)
        return self._replace_with_roles(result.stdout, place) if result.ok else failure

    def try_inside(self, container: str, script: str, failure: str = NO_ANSWER) -> str:
        """Return the output of a script in a container, or ``failure``."""
        place = self.places[container]
        with closing(self.bed.at(self.hosts[place])) as engine:
            process = engine.exec_create(container, ["sh", "-eo", "pipefail", "-c", script], stderr=False)
            output = engine.exec_start(process).decode()
            failed = engine.exec_inspect(process)["ExitCode"]
        return failure if failed else self._replace_with_roles(output, place)

    def run(self, place: int, name: str, options: str = ATTACHED, command: str = "") -> str:
        """Start a container and return its name. Without a command it is a web server."""
        self.do(place, self.run_command(name, options, command))
        self.places[name] = place
        return name

    def run_command(self, name: str, options: str = ATTACHED, command: str = "") -> str:
        script = shlex.join(("sh", "-ec", command)) if command else ""
        return f"docker run --detach --label {LABEL} --name {name} {options} {IMAGE} {script} > /dev/null"

    def compose_up(
        self,
        project: str,
        file: Mapping[str, Any],
        places: Mapping[str, Sequence[int]],
        options: str = "--no-deps",
    ) -> None:
        """Start services of a Compose file, with a replica at each of their places."""
        defaults = {"image": IMAGE, "labels": [LABEL]}
        services = {name: defaults | service for name, service in file["services"].items()}
        text = json.dumps({**file, "services": services})
        for host in dict.fromkeys(self.hosts):
            replicas = Counter(name for name in places for at in places[name] if self.hosts[at] == host)
            if replicas:
                scaled = " ".join(f"--scale {name}={count} {name}" for name, count in replicas.items())
                command = f"docker compose -p {project} -f - up --detach {options} {scaled}"
                self.bed.do(host, f"{command} <<'END'\n{text}\nEND")
        self.places |= {f"{project}-{name}-1": at[0] for name, at in places.items()}

    def inspect(self, container: str, template: str) -> str:
        return self.do(self.places[container], f"docker inspect -f '{{{{{template}}}}}' {container}")

    def address(self, container: str) -> str:
        return self.inspect(container, f".NetworkSettings.Networks.{NETWORK}.IPAddress")

    def host_address(self, place: int) -> str:
        return self.bed.lab.host(self.hosts[place]).address

    def observe(
        self, what: str, measure: Callable[[], str], ready: Callable[[str], bool] | None = None
    ) -> None:
        """Record a value under the name ``what``.

        On the bridge the value must satisfy ``ready``, by default by being no failure. That waits for servers
        to start, and keeps a broken scenario from passing because it fails everywhere alike.
        """
        assert what not in self.seen, f"two observations are named '{what}'"

        def has_settled() -> bool:
            value = self.seen[what] = measure()
            if self.wanted is not None:
                return value == self.wanted[what]
            return ready(value) if ready else value not in ("", *FAILURES)

        try:
            wait_for(has_settled, self.patience, what)
        except DeadlineExceeded:
            assert self.wanted is not None, f"on the bridge, '{what}' gives '{self.seen[what]}'"

    def observe_once(self, what: str, value: str) -> None:
        """Record the value of something that has only one try."""
        assert what not in self.seen, f"two observations are named '{what}'"
        self.seen[what] = value

    def see(
        self, what: str, container: str, script: str, failure: str = NO_ANSWER, works: bool = True
    ) -> None:
        """Observe a script in a container. ``works`` says whether it succeeds on the bridge."""
        ready = None if works else failure.__eq__
        self.observe(what, lambda: self.try_inside(container, script, failure), ready)

    def resolve(self, what: str, container: str, name: str, works: bool = True) -> None:
        """Observe the addresses that glibc and musl find for a name."""

        def look_up() -> str:
            glibc, musl = (
                " ".join(
                    sorted(self.try_inside(container, f"{library}-lookup {name}", NOT_FOUND).split("\n"))
                )
                for library in ("glibc", "musl")
            )
            return glibc if glibc == musl else f"glibc: {glibc}, musl: {musl}"

        self.observe(what, look_up, (lambda value: NOT_FOUND not in value) if works else NOT_FOUND.__eq__)

    def fetch(self, what: str, container: str, server: str, works: bool = True) -> None:
        """Observe which server answers a request, and which client it sees."""
        self.see(what, container, f"timeout 5 wget -qO- http://{server}/cgi-bin/who", works=works)

    def dig(self, what: str, container: str, question: str) -> None:
        """Observe the status of a DNS answer, and the type and data of its records."""

        def ask() -> str:
            answer = self.try_inside(container, f"dig +noall +comments +answer +tries=1 {question}")
            records = (
                line.split(None, 3)[3] for line in answer.splitlines() if re.match(r"[^;].*\sIN\s", line)
            )
            parts = [*re.findall(r"status: (\w+)", answer), *sorted(" ".join(r.split()) for r in records)]
            return ", ".join(parts) or NO_ANSWER

        self.observe(what, ask)

    def remove_containers(self) -> None:
        """Remove what scenarios have started, and their private networks."""
        script = f"""
            docker ps -aq --filter label={LABEL} | xargs -r docker rm -f
            docker network prune -f --filter label={LABEL}
            docker network prune -f --filter label=com.docker.compose.project
        """
        for host in set(self.hosts):
            self.bed.do(host, script)

    def _replace_with_roles(self, text: str, place: int) -> str:
        """Replace addresses and short ids of containers by their names, or by their Compose services.

        An address on a private network means something only on its own host, and becomes NAME@NETWORK.
        """
        variable = re.compile(r"\b(?:\d+(?:\.\d+){3}|[0-9a-f]{12}|f[cd][0-9a-f]{2}:[0-9a-f:]+)\b")
        if not variable.search(text):
            return text.strip()
        roles = {}
        for host in set(self.hosts):
            with closing(self.bed.at(host)) as engine:
                containers = engine.containers(filters={"label": LABEL})
            for container in containers:
                role = container["Labels"].get("com.docker.compose.service", container["Names"][0][1:])
                roles[container["Id"][:12]] = role
                for network, endpoint in container["NetworkSettings"]["Networks"].items():
                    if network == NETWORK:
                        roles[endpoint["IPAddress"]] = role
                        roles[endpoint["GlobalIPv6Address"]] = f"{role}/IPv6"
                    elif host == self.hosts[place] or network.startswith(DEPLOYED_PROJECTS):
                        roles[endpoint["IPAddress"]] = f"{role}@{network}"
        return variable.sub(lambda match: roles.get(match[0], match[0]), text).strip()

    def unused_address(self, place: int, number: int) -> str:
        """Return an address of the network's subnet at a place, above those that the engine assigns.

        Each scenario uses its own small ``number``.
        """
        subnets = self.do(place, f"docker network inspect -f '{{{{json .IPAM.Config}}}}' {NETWORK}")
        (subnet,) = (one["Subnet"] for one in json.loads(subnets) if "." in one["Subnet"])
        return str(ipaddress.ip_network(subnet)[240 + number])
