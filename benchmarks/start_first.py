"""How long a release takes that starts first, beside plain Compose and beside an earlier Overweave.

The server is ready at once, and has a health check with `interval: 5s`. The parts: `one` replica against
Compose's recreation with --wait over ssh, and `four` replicas on two hosts against a revision.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from statistics import median

from benchmarks import process
from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision, parse_revision
from benchmarks.workload import Workload, deployed, parser_of

ONE_BY_ONE = "350b33e6"
"""The last revision in which each container cost a health interval and a whole drain."""
VERSIONS = count()


def main(words: Sequence[str]) -> int:
    parser = parser_of("start-first", __doc__)
    parser.add_argument("--runs", type=int, default=3, help="of each (default: %(default)s)")
    parser.add_argument("--only", choices=("one", "four"), help="measure only this")
    parser.add_argument("--against", default=ONE_BY_ONE, metavar="REVISION", help="default: %(default)s")
    wanted = parser.parse_args(words)
    checkout = None if wanted.only == "one" else install_revision(parse_revision(wanted.against))
    with deployed(2, wanted.subnet) as workload, tempfile.TemporaryDirectory() as temporary:
        targets = []
        if wanted.only != "four":
            targets.append(_compare_with_compose(Site(workload, Path(temporary, "one"), 1), wanted.runs))
        if checkout:
            site = Site(workload, Path(temporary, "four"), 2)
            targets.append(_compare_with_revision(site, checkout, wanted.runs))
        return conclude(*targets)


@dataclass(frozen=True)
class Site:
    """A project with one server, which has so many ``replicas`` on each of its hosts."""

    workload: Workload
    folder: Path
    replicas: int

    def release(self, *options: str, checkout: Path | None = None) -> float:
        """Run `up` with a new version, and return its seconds."""
        self._write_version()
        words = ("--yes", "--compose", str(self.folder), *options)
        return self.workload.must("up", *words, checkout=checkout).seconds

    def recreate(self) -> float:
        """Have plain Compose run a new version on the first host, and return the seconds."""
        self._write_version()
        access, script = self.workload.fleet.hosts[0].access, Path(__file__).with_name("bare_recreate.sh")
        words = script, access.key, access.known_hosts, self.folder, self.workload.hosts[0].address
        if (done := process.run([str(word) for word in words], cwd="/")).status:
            sys.exit(done.err)
        return done.seconds

    def _write_version(self) -> None:
        web = {
            "image": self.workload.fleet.images.probe,
            "command": "httpd -f -h /etc",
            "stop_signal": "KILL",
            "environment": {"VERSION": str(next(VERSIONS))},
            "healthcheck": {"test": "wget -qO- 127.0.0.1/hostname", "interval": "5s"},
            "deploy": {"replicas": self.replicas},
        }
        self.folder.mkdir(exist_ok=True)
        (self.folder / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))


def _take_medians(ways: Mapping[str, Callable[[], float]], runs: int) -> list[float]:
    """Measure the ways in turns, print their seconds, and return the median of each."""
    rounds = [[measure() for measure in ways.values()] for _ in range(runs)]
    figures = dict(zip(ways, zip(*rounds, strict=True), strict=True))
    for name, seconds in figures.items():
        print(f"{name}: {median(seconds):.1f} s, of {', '.join(f'{s:.1f}' for s in seconds)}", flush=True)
    return [median(seconds) for seconds in figures.values()]


def _compare_with_compose(site: Site, runs: int) -> Target:
    site.release("--place=web=host1")
    site.recreate()
    ways = {
        "one replica, plain Compose": site.recreate,
        "one replica, up": site.release,
        "one replica, up --watch-for 0": lambda: site.release("--watch-for=0"),
    }
    compose, up, _ = _take_medians(ways, runs)
    return Target("one replica, against plain Compose", 1.25, "x", up / compose)


def _compare_with_revision(site: Site, checkout: Path, runs: int) -> Target:
    def release_with(checkout: Path | None) -> float:
        # A revision that follows another first installs its own monitors.
        site.workload.must("up", "--yes", "--compose", str(site.folder), checkout=checkout)
        return site.release(checkout=checkout)

    site.release("--place=web=host1,host2", checkout=checkout)
    ways = {
        "four replicas, the revision": lambda: release_with(checkout),
        "four replicas, up": lambda: release_with(None),
    }
    before, up = _take_medians(ways, runs)
    return Target("four replicas on two hosts, against the revision", 0.5, "x", up / before)
