"""A site behind Traefik whose server needs 2 s to start and exits at once on SIGTERM, and its clients."""

from __future__ import annotations

import contextlib
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

from benchmarks.site_client import WAYS
from benchmarks.workload import must
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

BROKEN = "broken"
SERVER = f"""\
trap exit TERM
sleep 2 & wait
[ "$(cat /www/index.html)" != {BROKEN} ] || {{ echo this release is broken; exit 3; }}
httpd -f -h /www & wait
"""
ANSWERS = "/root/answers"


def write_site(folder: Path, image: str, version: str, deploy: Mapping[str, object]) -> None:
    """Write the project. The hosts need an image named traefik."""
    labels = ["traefik.enable=true", "traefik.http.routers.site.rule=Host(`site`)"]
    services = {
        "proxy": {
            "image": "traefik",
            "command": ["--providers.docker.exposedByDefault=false", "--global.checkNewVersion=false"],
            "volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"],
            "restart": "always",
        },
        "web": {
            "build": "web",
            "restart": "always",
            "expose": [80],
            "labels": labels,
            "healthcheck": {"test": "wget -qO- 127.0.0.1", "interval": "1s", "retries": 30},
            "deploy": deploy,
        },
    }
    (folder / "web").mkdir(parents=True, exist_ok=True)
    (folder / "compose.yaml").write_text(json.dumps({"name": "site", "services": services}))
    (folder / "web/Dockerfile").write_text(f'FROM {image}\nCOPY . /www\nCMD ["sh", "/www/server"]\n')
    (folder / "web/server").write_text(SERVER)
    (folder / "web/index.html").write_text(version)


def start_clients(host: LabHost) -> None:
    """Start the clients beside the proxy, and wait until each gets answers."""
    Path(f"/proc/{host.pid}/root/root/client.py").write_text(
        Path(__file__).with_name("site_client.py").read_text()
    )
    pid, names = must(
        host, "docker", "inspect", "-f", "{{.State.Pid}} {{.ResolvConfPath}}", "site-proxy-1"
    ).split()
    script = f"mount --bind {names} /etc/resolv.conf; exec python3 /root/client.py >> {ANSWERS}"
    must(host, "touch", ANSWERS)
    must(
        host, "systemd-run", "--unit=client", "nsenter", "-n", "-t", pid, "unshare", "-m", "sh", "-c", script
    )
    await_answers(host)


def _read_answers(host: LabHost) -> list[str]:
    return Path(f"/proc/{host.pid}/root{ANSWERS}").read_text().splitlines()


def await_answers(host: LabHost) -> None:
    """Wait until the last two seconds have lost nothing."""
    count, before = 20 * len(WAYS), len(_read_answers(host))

    def is_calm() -> bool:
        last = _read_answers(host)[before:][-count:]
        return len(last) == count and not any(line.endswith(":lost") for line in last)

    wait_for(is_calm, 120, "answers for all clients")


@contextlib.contextmanager
def count_answers(host: LabHost) -> Iterator[dict[str, Counter[str]]]:
    """Yield the answers that each way has got during the block, and just after it."""
    counts: dict[str, Counter[str]] = {way: Counter() for way in WAYS}
    before = len(_read_answers(host))
    yield counts
    await_answers(host)
    for way, _, answer in (line.partition(":") for line in _read_answers(host)[before:]):
        counts[way][answer] += 1
