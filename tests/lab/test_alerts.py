"""The monitors under Debian's Prometheus, under clients that misbehave, and when they can't measure."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
import yaml
from tests.lab.marks import on_current
from tests.prometheus import program, promtool

from overweave.agent.monitor import TEXTFILE
from overweave.agent.monitor_state import HANGS
from overweave.agent.server import MOST_BYTES, MOST_CLIENTS, MOST_SECONDS
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, on_current]

FOLDER, UNIT = "/srv/metrics", "overweave-monitor"
PID = f"systemctl show --property MainPID --value {UNIT}"
CLIENTS = (Path(__file__).parent / "bad_clients.py").read_text()
FREEZE = """\
import ctypes, signal, sys
SEIZE, INTERRUPT = 0x4206, 0x4207
for request in (SEIZE, INTERRUPT):
    assert ctypes.CDLL(None).ptrace(request, int(sys.argv[1]), None, None) == 0
signal.pause()
"""
"""Stops one thread, as a debugger does, until it ends."""


@pytest.fixture
def monitored(deployed):
    """Each monitor is healthy, can be scraped from the other hosts, and writes a textfile."""
    bed = deployed
    for host in bed.hosts:
        bed.do(host.name, f"mkdir -p {FOLDER}")
        bed.undo.append(lambda name=host.name: bed.do(name, f"rm -r {FOLDER}"))
    wanted = bed.wanted() | {"monitor": {"listen": "own", "textfile": FOLDER}}
    bed.undo.append(lambda: bed.deploy("--no-monitor").ok())
    bed.deploy(inventory=bed.write("monitored.yml", wanted)).ok()
    wait_for(lambda: all(verdicts(bed, host.name) == "11" for host in bed.hosts), 60, "healthy monitors")
    return bed


def scrape(bed, name):
    return bed.do("host1", f"curl -sS --fail --max-time 30 {bed.lab.host(name).address}:9789/metrics")


def verdicts(bed, name):
    """A monitor's overweave_healthy at its port, and in its textfile."""
    texts = scrape(bed, name), bed.do(name, f"cat {FOLDER}/{TEXTFILE}")
    return "".join(text.partition(f'overweave_healthy{{host="{name}"}} ')[2][0] for text in texts)


def journal(bed, name):
    """Of the monitor that runs now."""
    return bed.do(name, f"journalctl --output cat _PID=$({PID})")


def on_disk(bed, name, path):
    return Path(f"/proc/{bed.lab.host(name).pid}/root{path}")


def start(bed, name, unit, command):
    bed.do(name, f"systemd-run --quiet --collect --unit {unit} {command}")
    bed.undo.append(lambda: bed.do(name, f"systemctl stop {unit} || :"))


def start_prometheus(bed):
    """On host1. It scrapes all monitors, and the textfiles of host2 through node_exporter."""
    targets = {
        "overweave": [f"{host.address}:9789" for host in bed.hosts],
        "node": [f"{bed.lab.host('host2').address}:9100"],
    }
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["overweave.yml"],
        "scrape_configs": [
            {"job_name": job, "static_configs": [{"targets": targets[job]}]} for job in targets
        ],
    }
    on_disk(bed, "host1", f"{FOLDER}/prometheus.yml").write_text(yaml.safe_dump(config))
    on_disk(bed, "host1", f"{FOLDER}/overweave.yml").write_text(bed.run("alert-rules").ok().out)
    prometheus = f"--config.file={FOLDER}/prometheus.yml --storage.tsdb.path={FOLDER}/data"
    exporter = f"--collector.disable-defaults --collector.textfile --collector.textfile.directory={FOLDER}"
    for name, unit, options in (
        ("host1", "prometheus", prometheus),
        ("host2", "prometheus-node-exporter", exporter),
    ):
        shutil.copy(program(unit), on_disk(bed, name, FOLDER))
        start(bed, name, unit, f"{FOLDER}/{unit} {options}")


def api(bed, path):
    retry = "--retry 30 --retry-delay 1 --retry-all-errors"
    return json.loads(bed.do("host1", f"curl -sf {retry} '127.0.0.1:9090/api/v1/{path}'"))["data"]


def firing(bed):
    """The description of each alert, by its name, job and host."""
    alerts = [alert for alert in api(bed, "alerts")["alerts"] if alert["state"] == "firing"]
    keys = ("alertname", "job", "host")
    return {tuple(map(alert["labels"].get, keys)): alert["annotations"]["description"] for alert in alerts}


def test_an_alert_fires_and_resolves(monitored):
    bed, file = monitored, on_disk(monitored, "host2", f"{FOLDER}/overweave-check.prom")

    def check():
        """As cron would, on host2."""
        status = bed.fab("check", "--prometheus", str(report := bed.folder / "check.prom")).status
        shutil.copy(report, file.with_suffix(".new")).replace(file)
        return status

    start_prometheus(bed)
    assert check() == 0
    wait_for(lambda: len(api(bed, "query?query=overweave_healthy==1")["result"]) == 5, 60, "five verdicts")
    assert firing(bed) == {}

    rule = "DOCKER-USER -i docker_gwbridge -j DROP"
    bed.do("host2", f"iptables -I {rule}")
    bed.undo.append(lambda: bed.do("host2", f"iptables -D {rule} || :"))
    assert check() == 1
    scraped, from_file = (("OverweaveUnhealthy", job, "host2") for job in ("overweave", "node"))
    wanted = {scraped, from_file, ("OverweaveCheckFailed", "node", None)}
    wait_for(lambda: firing(bed).keys() >= wanted, 120, "three alerts")
    alerts = firing(bed)
    assert alerts.keys() == wanted
    assert alerts[scraped] == alerts[from_file]
    assert alerts[scraped].startswith("egress.fleet failed from overweave-")
    assert promtool("check", "metrics", stdin=scrape(bed, "host2")) == ""
    assert promtool("check", "metrics", stdin=file.read_text()) == ""

    bed.do("host2", f"iptables -D {rule}")
    assert check() == 0
    wait_for(lambda: not api(bed, "alerts")["alerts"], 60, "the end of all alerts")
    said = [line.partition(":")[0] for line in journal(bed, "host2").splitlines()]
    assert said == ["healthy", "failed", "NOT healthy", "ended", "healthy"]


def test_bad_clients_are_refused_and_the_monitor_keeps_working(monitored):
    bed, address = monitored, monitored.lab.host("host2").address
    pid, memory = bed.do("host2", PID), f"awk '/VmHWM/ {{ print $2 }}' /proc/$({PID})/status"
    kilobytes = int(bed.do("host2", memory))
    words = ("python3", "-", address, str(MOST_BYTES), str(MOST_CLIENTS), str(MOST_SECONDS))
    ended = bed.lab.host("host3").run(words, stdin=CLIENTS.encode(), timeout=180)
    assert ended.ok, ended.output
    refused = {"oversized": "", "endless": "", "silent": "", "dripping": "", "crowd": ""}
    assert json.loads(ended.stdout) == {
        "9789": refused | {"garbage": "HTTP/1.1 400", "in a crowd": "HTTP/1.1 200"},
        "9790": refused | {"garbage": "", "in a crowd": ""},
    }

    def last_round(name):
        return scrape(bed, name).rpartition("round_timestamp_seconds")[2]

    before = {name: last_round(name) for name in ("host1", "host2")}
    wait_for(lambda: all(last_round(name) != before[name] for name in before), 60, "further rounds")
    assert [journal(bed, host.name) for host in bed.hosts] == ["healthy\n"] * 3
    assert bed.do("host2", PID) == pid
    assert int(bed.do("host2", memory)) < kilobytes + 2048


@pytest.mark.long
def test_a_monitor_whose_round_hangs_is_not_healthy(monitored):
    bed = monitored
    on_disk(bed, "host2", f"{FOLDER}/freeze.py").write_text(FREEZE)
    # While it sleeps, the thread holds no lock.
    asleep = f"until grep -q nanosleep /proc/$({PID})/wchan; do sleep 0.1; done"
    bed.do("host2", asleep)
    start(bed, "host2", "freeze", f"python3 {FOLDER}/freeze.py $({PID})")
    wait_for(lambda: verdicts(bed, "host2") == "00", 90, "a monitor that is not healthy")
    bed.do("host2", "systemctl stop freeze")
    wait_for(lambda: verdicts(bed, "host2") == "11", 60, "a healthy monitor")
    assert journal(bed, "host2").splitlines() == ["healthy", f"NOT healthy: {HANGS}", "healthy"]


@pytest.mark.long
def test_a_stopped_engine_is_not_healthy_and_stays_stopped(monitored):
    bed = monitored
    # It ignores SIGTERM, so the engine takes longer to stop than a round to come.
    bed.do("host3", f"docker run --detach --rm --stop-timeout 12 {bed.image} sleep 1000")
    bed.do("host3", "systemctl stop docker.service")
    bed.undo.append(lambda: bed.do("host3", "systemctl start docker.service"))
    wait_for(lambda: verdicts(bed, "host3") == "00", 60, "a monitor that is not healthy")
    assert "failed: monitor.engine: host3: the engine does not run" in journal(bed, "host3")
    assert bed.do("host3", "systemctl is-active docker.socket docker.service") == "active\ninactive\n"
    bed.do("host3", "systemctl start docker.service")
    wait_for(lambda: all(verdicts(bed, host.name) == "11" for host in bed.hosts), 120, "healthy monitors")
