"""`overweave watch` on real hosts, in a terminal and in a pipe."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import termios
import threading
from contextlib import contextmanager, suppress

import pytest
from tests.lab.host_state import diff_full_state
from tests.lab.marks import on_current

from overweave.core.errors import DeadlineExceeded
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ANSI_STYLE_PATTERN = re.compile(r"\x1b\[[\d;]*m|\r")
TIMEOUT_SECONDS = 120


class OutputReader:
    """Collects the output of a running command in a background thread."""

    def __init__(self, descriptor):
        self.data, self._taken = b"", 0
        self.reader = threading.Thread(target=self._read, args=(descriptor,), daemon=True)
        self.reader.start()

    def _read(self, descriptor):
        with suppress(OSError):
            while chunk := os.read(descriptor, 1 << 16):
                self.data += chunk

    @property
    def text(self):
        return ANSI_STYLE_PATTERN.sub("", self.data.decode(errors="replace"))

    def shows(self, pattern):
        """Wait until the pattern appears in the output, after the previous call's match."""
        search = re.compile(pattern).search
        with suppress(DeadlineExceeded):
            wait_for(lambda: bool(search(self.text, self._taken)), TIMEOUT_SECONDS, pattern)
        found = search(self.text, self._taken)
        assert found, f"{pattern} is not in:\n{self.text[-4000:]}"
        self._taken = found.end()


@contextmanager
def start_watch(bed, *args, **options):
    with bed.start("watch", *args, inventory=bed.inventory, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def install_monitors(bed, hosts):
    bed.undo.append(lambda: bed.deploy("--no-monitor").ok())
    bed.deploy("-H", hosts, "--monitor").ok()


@on_current
def test_watch_shows_failure_and_recovery_in_terminal_and_in_history(deployed):
    install_monitors(deployed, "host1,host2")
    before = deployed.state()
    keyboard, terminal = os.openpty()
    deployed.undo.append(lambda: os.close(keyboard))
    termios.tcsetwinsize(terminal, (24, 80))
    settings, screen = termios.tcgetattr(terminal), OutputReader(keyboard)
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
    with start_watch(deployed, "--since", "0", environment={"TERM": "xterm"}, **streams) as process:
        screen.shows(r"\x1b\[Hhealthy: \d+ probes of 3 anchors on 3 hosts passed")
        screen.shows(r"host2 +ok +- +0 +monitor +healthy *\nhost3 +ok +ok +- +0 +watch +healthy")
        deployed.drop("host2", "udp", 4789, "host1")
        deployed.drop("host3", "udp", 4789, "host1")
        screen.shows(r"\x1b\[HNOT healthy: \d probes failed on 3 of 3 hosts")
        screen.shows(r"host2 +FAILED +- .* FAILED peers *\nhost3 +FAILED +ok +- .* FAILED peers")
        for name in ("host2", "host3"):
            faults.clear_faults(deployed.lab.host(name))
        termios.tcsetwinsize(terminal, (30, 120))
        screen.shows(r"\x1b\[Hhealthy: .{111}\n")
        os.write(keyboard, b"q")
        assert process.wait(TIMEOUT_SECONDS) == 0
    assert termios.tcgetattr(terminal) == settings
    os.close(terminal)
    screen.reader.join(TIMEOUT_SECONDS)
    assert screen.text.rpartition("q quits")[2].count("\x1b[?1049l") == 1
    assert screen.text.rfind("\x1b[?25h") > screen.text.rfind("\x1b[?25l")

    report = json.loads(deployed.fab("watch", "--once", "--json", "-").ok().out)
    assert [(h["source"], h["healthy"]) for h in report["hosts"]] == [
        *[("monitor", True)] * 2,
        ("watch", True),
    ]
    story = [change["text"].partition(":")[0] for change in report["changes"] if change["host"] == "host2"]
    assert story[-4:] == ["failed", "NOT healthy", "ended", "healthy"]
    assert diff_full_state(before, deployed.state()) == []


@pytest.mark.long
@on_current
def test_watch_probes_new_containers_and_reconnects_after_reboot(deployed):
    host3 = deployed.lab.host("host3")
    with start_watch(deployed) as process:
        lines = OutputReader(process.stdout.fileno())
        lines.shows("fleet healthy: ")
        deployed.undo.append(lambda: deployed.do("host2", "docker rm -f late"))
        run = f"docker run -d --name late --network overweave --cap-add NET_ADMIN {deployed.image} sleep 9999"
        deployed.do("host2", f"{run}; docker exec late ip route del default")
        lines.shows(r"host2 failed: egress\.fleet: late \(host2\)")
        deployed.do("host2", "docker kill late")
        lines.shows(r"host2 ended: egress\.fleet: late(?s:.*)fleet healthy: ")
        deployed.undo.append(lambda: faults.power_on(host3))
        faults.power_off(host3)
        lines.shows(r"host3 NOT healthy: (?s:.*)fleet NOT healthy: ")
        ran = deployed.fab("watch", "--once")
        assert (ran.status, "no result from host3" in ran.out.splitlines()[-1]) == (3, True)
        faults.power_on(host3)
        lines.shows(r"host3 reconnected(?s:.*)fleet healthy: ")
        process.send_signal(signal.SIGINT)
        assert process.wait(TIMEOUT_SECONDS) == 0


@pytest.mark.long
@on_current
def test_watch_reports_hung_or_stopped_monitor_as_unhealthy(deployed):
    install_monitors(deployed, "host1,host2,host3")
    with start_watch(deployed, "--since", "0", "--json", "-", stderr=subprocess.DEVNULL) as process:
        lines = OutputReader(process.stdout.fileno())
        lines.shows('"healthy": true')
        deployed.undo.append(lambda: deployed.do("host1", "systemctl kill -s CONT overweave-monitor"))
        deployed.do("host1", "systemctl kill -s STOP overweave-monitor")
        deployed.do("host2", "systemctl stop overweave-monitor")
        lines.shows('"host": "host2", "level": "error", "text": "NOT healthy: its monitor does not run')
        ran = deployed.fab("watch", "--once")
        assert (ran.status, "NO RESULT host2  its monitor does not run" in ran.out) == (1, True)
        wait_for(
            lambda: "has finished no round" in deployed.fab("watch", "--once").out, TIMEOUT_SECONDS, "a hang"
        )
        deployed.do("host1", "systemctl kill -s CONT overweave-monitor")
        deployed.do("host2", "systemctl start overweave-monitor")
        lines.shows('"healthy": true.*\n')
        assert {json.loads(line)["kind"] for line in lines.text.splitlines()} == {
            "watch-change",
            "watch-verdict",
        }
