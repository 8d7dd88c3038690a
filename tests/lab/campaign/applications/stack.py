"""The shop on three hosts: how it starts, what a visitor gets from it, and what the monitors say."""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path

from benchmarks import stock_image
from tests.lab.bed import Bed
from tests.lab.campaign.applications.certificates import SITE, make_certificates
from tests.lab.campaign.site import map_hosts
from tests.lab.outcome import CommandOutcome
from tests.lab.projects import Project

from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for

PASSWORD = "tangerine-4711"
PLACES = {"nginx": 1, "migrate": 1, "web": 12, "worker": 2, "db": 3}
LISTED_VISITS = (
    {"url": f"https://{SITE}:8443/", "status": 200, "text": "Our books"},
    {"url": f"http://{SITE}:8080/style.css", "status": 200},
    {"url": f"http://{SITE}:8080/status", "status": 200},
)
ASKING_TASKS = {"up", "rollback", "drain", "restart", "stop", "down", "repair", "deploy-overlay"}
FUNCTIONS = """\
of() { docker ps -aq -f label=com.docker.compose.service=$1 -f label=com.docker.compose.oneoff=False; }
pid() { docker inspect -f '{{.State.Pid}}' $(of $1) | grep -vx 0; }
signal() { # The process of a health check may end meanwhile.
    for pid in $(docker top $(of $2) -o pid | tail -n +2); do kill -$1 $pid || [ ! -e /proc/$pid ]; done
}
sql() { docker exec $(of db) psql -h 127.0.0.1 -U postgres -Atc "$1"; }
fill() {
    [ $(stat -fc %T $1) = tmpfs ] || exit 1
    fallocate -l $(($(df -k --output=avail $1 | tail -1) - ${2:-1} * 1024))K $1/filler
    [ -n "$2" ] || head -c 4M /dev/zero >> $1/filler || :
}
"""
"""What the scripts on hosts can call. `fill FOLDER [MEGABYTES]` leaves that much free, and refuses all but
the small file systems of `mount_small_disks`."""
VISIT = """\
site=http://shop.test:8080
get() { curl -fsLm 5 --max-redirs 3 -u guest:guest --cacert /run/authority.pem --connect-to ::$0: "$@"; }
shows() { get -o /run/page $1 && grep -q "$2" /run/page; }
for _ in 1 2 3; do shows $site/ "Our books" || { echo page; exit; }; done
shows https://shop.test:8443/ "Our books" || { echo https; exit; }
shows $site/style.css color || { echo style; exit; }
number=$(get -d '' $site/order) || { echo request; exit; }
end=$(($(date +%s) + 6))
until [ "$(get $site/$number)" = True ]; do
    [ $(date +%s) -lt $end ] || { echo job; exit; }
    sleep 0.5
done
"""
LOCAL_VISIT = f"curl -fso /dev/null -m 5 -u guest:guest -H Host:{SITE} 127.0.0.1:8080/style.css || echo local"
"""As a proxy on the host would call. That goes through docker-proxy, and not through the firewall."""
SAMPLES = "/run/samples"
SAMPLER = f"""\
while sleep 1; do
    echo $(curl -sm 10 127.0.0.1:9789/metrics | grep -E '^overweave_(healthy|probe_failed|round_timestamp)')
done >> {SAMPLES}
"""


def holds_within(condition: Callable[[], bool], seconds: float) -> bool:
    try:
        wait_for(condition, seconds, "a condition")
    except DeadlineExceeded:
        return False
    return True


class Shop(Project):
    def __init__(self, bed: Bed) -> None:
        super().__init__(bed, "shop")
        self.variables = {"PASSWORD": PASSWORD, "WEB": "1", "WORKER": "1"}
        self.fleet: tuple[str, ...] = self.hosts

    def mount_small_disks(self) -> None:
        """Give the database, the receipts and the worker's Docker file systems that can safely be filled."""
        for number, name in ((3, "data"), (2, "receipts")):
            self.on(
                number,
                f"mkdir -pm 1777 /mnt/device /mnt/{name}; "
                f"mount -t tmpfs -o size=600m,nr_inodes=5000 disk /mnt/device; "
                f"mount --bind /mnt/device /mnt/{name}",
            )
            self.variables[name.upper()] = f"/mnt/{name}"
        self.on(
            2,
            f"docker save {self.bed.image} > /root/image.tar; systemctl stop docker docker.socket; "
            "mount -t tmpfs -o size=1500m disk /var/lib/docker; "
            "systemctl start docker; docker load < /root/image.tar",
        )

    def start(self, backend: str) -> None:
        archive = stock_image.ensure_archive().read_bytes()

        def prepare(name: str) -> None:
            assert self.bed.lab.host(name).run(("docker", "load"), stdin=archive, timeout=600).ok
            script = f"echo {shlex.quote(SAMPLER)} > /run/sampler; systemd-run sh /run/sampler"
            self.bed.do(name, script)

        map_hosts(prepare, (host.name for host in self.bed.hosts))
        shutil.copytree(Path(__file__).with_name("shop"), self.folder)
        self.write(make_certificates())
        self.on(3, f"echo '{(self.folder / 'tls/authority.pem').read_text()}' > /run/authority.pem")
        self.set_variables()
        self.up(f"--backend={backend}", "--monitor", *self.place(**PLACES)).ok()
        assert holds_within(self.works, 60), self.enter("logs --tail 20").out
        monitors = Monitors(self.bed)
        assert holds_within(monitors.are_green, 90), monitors.list_alarms()

    def list_visits(self) -> None:
        """Go on with an inventory that lists what must work."""
        inventory = {
            "hosts": {str(host.address): {"user": "root"} for host in self.bed.hosts},
            "compose": [{"file": str(self.folder / "compose.yaml"), "visits": list(LISTED_VISITS)}],
        }
        self.fleet = "--inventory", str(self.bed.write("listed.yml", inventory))
        self.enter("up").ok()

    def set_variables(self, **values: str) -> None:
        self.variables |= values
        self.write({".env": "".join(f"{name}={value}\n" for name, value in self.variables.items())})

    def run_script(self, number: int, script: str) -> str:
        return self.on(number, FUNCTIONS + script)

    def enter(self, command: str) -> CommandOutcome:
        """Type an `overweave` command in the project's folder, with the hosts, and agree to its question."""
        task, *words = shlex.split(command)
        hosts = () if "-H" in words or "--inventory" in words else self.fleet
        consent = ("--yes",) if task in ASKING_TASKS and "--yes" not in words else ()
        return self.type(task, *hosts, *consent, *words, seconds=240)

    def ask(self, command: str) -> CommandOutcome:
        """Run a command that needs no files of the project."""
        return self.bed.run(*command.split(), *self.fleet)

    def visit(self) -> str:
        """Browse and order from another host, and call from that of nginx. Return the first step that
        fails, or "" for none."""
        front, _, visitor = self.bed.hosts
        failed = self.bed.do(visitor.name, f"sh -c {shlex.quote(VISIT)} {front.address}").strip()
        return failed or self.bed.do(front.name, LOCAL_VISIT).strip()

    def works(self) -> bool:
        return not self.visit()


class Monitors:
    """The monitors' metrics, second by second, since this object was made."""

    def __init__(self, bed: Bed) -> None:
        self._files = {host.name: Path(f"/proc/{host.pid}/root{SAMPLES}") for host in bed.hosts}
        self._starts = {host: file.stat().st_size for host, file in self._files.items()}

    def read_samples(self) -> dict[str, list[str]]:
        return {
            host: file.read_bytes()[self._starts[host] :].decode().split("\n")[:-1]
            for host, file in self._files.items()
        }

    def are_green(self) -> bool:
        return all(samples and _is_green(samples[-1]) for samples in self.read_samples().values())

    def list_alarms(self) -> list[str]:
        """Return each host and check that has been red."""
        return sorted(
            {
                f"{host}:{check}"
                for host, samples in self.read_samples().items()
                for sample in samples
                if not _is_green(sample)
                for check in re.findall('check="([^"]*)"', sample) or ["unhealthy" if sample else "silent"]
            }
        )

    def count_rounds(self) -> int:
        """Return how many rounds the slowest monitor has ended."""
        texts = map(" ".join, self.read_samples().values())
        return min(len({*re.findall(r"round_timestamp\S* (\S+)", text)}) for text in texts) - 1


def _is_green(sample: str) -> bool:
    return bool(re.search(r"overweave_healthy\S* 1\b", sample))
