"""Reboots and power losses of a bed, and how long it takes until everything is whole again with no human.

`python -m tests.lab.drill --times 10` runs them again and again, and prints a line for each.
"""

from __future__ import annotations

import argparse
import shlex
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.lab.bed import Bed, open_bed
from tests.lab.outcome import CommandOutcome, load_json_report
from tests.lab.slot import LAB, NET, create_fresh_lab

from overweave.core.errors import DeadlineExceeded, OverweaveError
from overweave.lab import LabHost, faults
from overweave.lab.waiting import wait_for

RESTART_POLICIES = ("always", "unless-stopped", "on-failure")
RECOVERY_SECONDS = 60
"""The deadline for full recovery, counted from the last boot."""
DIAGNOSTICS_SCRIPT = r"""
date +%T
journalctl -b -u docker -o short --no-pager | grep -v 'level=info msg="Container' | tail -n 30 | cut -c 1-250
cd /var/lib/docker/containers
grep -oE '"(Name":"/app|Error":"|FinishedAt":")[^"]*"|"HasBeen[A-Za-z]*":true' */config.v2.json |
  cut -c 1-12,65-
"""
"""A script that prints an engine's recent log and its stored state of containers."""
APP_STATES_SCRIPT = """\
docker ps -aq --filter name=^app- | xargs -r docker inspect --format \
    '{{.Name}} {{.State.Status}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'
"""


def start_app_containers(bed: Bed) -> None:
    """Start users' containers on every host: one of each restart policy, and one that is then stopped."""
    image = bed.wanted()["images"]["probe"]

    def start_on_host(host: LabHost) -> None:
        policies = {policy: policy for policy in RESTART_POLICIES} | {"halted": "unless-stopped"}
        lines = [
            f"docker run -d --name app-{host.name}-{name} --restart {policy} "
            f"--network overweave {image} sleep 9999"
            for name, policy in policies.items()
        ]
        bed.do(host.name, "\n".join([*lines, f"docker stop -t 0 app-{host.name}-halted"]))

    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        list(pool.map(start_on_host, bed.hosts))


def remove_app_containers(bed: Bed) -> None:
    for host in bed.hosts:
        bed.do(host.name, "docker ps -aq --filter name=^app- | xargs -r docker rm -f")


def power_off_hosts(hosts: Sequence[LabHost], *, hard: bool = True) -> None:
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(lambda host: faults.power_off(host, hard=hard), hosts))


def power_on_hosts(hosts: Sequence[LabHost]) -> None:
    """Boot hosts; returns when their engines are active."""
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(faults.power_on, hosts))


def add_address(bed: Bed, name: str, address: str) -> None:
    """Give a host a second address, from which it sends, also after a reboot and until the test ends."""
    unit, subnet = "/etc/systemd/system/second-address.service", f"{address.rpartition('.')[0]}.0/25"
    lines = (
        "[Unit]\nAfter=network-online.target\nBefore=docker.service overweave-address.service",
        f"[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=ip address add {address}/32 dev eth0",
        f"ExecStart=ip route replace {subnet} dev eth0 src {address}",
        f"ExecStop=ip address del {address}/32 dev eth0\n[Install]\nWantedBy=multi-user.target",
    )
    bed.do(name, f"printf '%s\\n' {shlex.join(lines)} > {unit}; systemctl enable --now second-address")
    bed.undo.append(lambda: bed.do(name, f"systemctl disable --now second-address; rm {unit}"))


def restart_and_reboot(bed: Bed, rebooted: str, *words: str) -> None:
    """End a procedure's test: all of the users' containers must start again, those with a restart policy must
    return after a reboot of one host, and `check` with these ``words`` must be green."""
    running = "docker ps --format '{{.Names}}' | grep -vE '^(overweave-|consul$|etcd$)' || :"
    for host in (host for host in bed.hosts if host.running):
        bed.do(host.name, f"({running}) | xargs -r docker restart -t 1")
    policy = '{{if ne .HostConfig.RestartPolicy.Name "no"}}{{.Name}}{{end}}'
    returning = f"docker ps -q | xargs -r docker inspect -f '{policy}'"
    before, host = set(bed.do(rebooted, returning).split()), bed.lab.host(rebooted)
    power_off_hosts([host], hard=False)
    power_on_hosts([host])
    wait_for(lambda: before <= set(host.run(("sh", "-c", returning)).stdout.split()), 180, f"{before} to run")
    with suppress(DeadlineExceeded):
        wait_for(lambda: bed.fab("check", *words).status == 0, 120, "a green check")
        return
    bed.fab("check", *words).ok()


@contextmanager
def boot_in_background(hosts: Sequence[LabHost]) -> Iterator[None]:
    """Boot hosts while the block runs."""
    with ThreadPoolExecutor(1) as pool:
        boot = pool.submit(power_on_hosts, hosts)
        yield
        boot.result()


@dataclass(frozen=True)
class RecoveryStatus:
    """The problems that remain after a drill."""

    wrong: tuple[str, ...]


def inspect_recovery(bed: Bed) -> RecoveryStatus:
    wrong: list[str] = []
    addresses: dict[str, str] = {}
    for host in bed.hosts:
        try:
            lines = bed.do(host.name, APP_STATES_SCRIPT).splitlines()
        except (OverweaveError, AssertionError):
            return RecoveryStatus((f"the engine of {host.name} does not answer",))
        for line in lines:
            name, state, *address = line.strip("/").split(" ")
            if (state == "running") == name.endswith("-halted"):
                wrong.append(f"{name} is {state}")
            elif name.endswith("-always"):
                addresses[host.name] = address[0]
    if wrong:
        return RecoveryStatus(tuple(wrong))
    file = bed.folder / "status.json"
    file.unlink(missing_ok=True)
    bed.fab("status", "--json", str(file))
    if load_json_report(file)["kind"] != "status":
        return RecoveryStatus(("no status",))
    for host_status in load_json_report(file)["hosts"]:
        if not host_status["registered"] or host_status["sees"] != len(bed.hosts) - 1:
            wrong.append(
                f"{host_status['name']}: registered {host_status['registered']}, sees {host_status['sees']}"
            )
    return RecoveryStatus(tuple(wrong or find_unreachable_pairs(bed, addresses)))


def get_app_address(bed: Bed, name: str) -> str:
    """Return the address of the user's container that `find_unreachable_pairs` pings on a host."""
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    return bed.do(name, f"docker inspect -f '{template}' app-{name}-always").strip()


def find_unreachable_pairs(bed: Bed, addresses: dict[str, str]) -> list[str]:
    """Return the directed pairs of hosts whose users' containers don't reach each other."""
    pairs = [(a, b) for a in addresses for b in addresses if a != b]

    def pings(pair: tuple[str, str]) -> bool:
        ping = f"docker exec app-{pair[0]}-always ping -q -c 2 -W 1 {addresses[pair[1]]}"
        return bed.lab.host(pair[0]).run(("sh", "-c", f"{ping} | grep -q ' [12] packets received'")).ok

    with ThreadPoolExecutor(6) as pool:
        return [f"{a} -> {b}" for (a, b), well in zip(pairs, pool.map(pings, pairs), strict=True) if not well]


def wait_for_recovery(bed: Bed, since: float, seconds: float = RECOVERY_SECONDS) -> float:
    """Wait for full recovery, and return the seconds since the monotonic time ``since``.

    Raises `AssertionError` with the remaining problems and the units' logs.
    """
    last = RecoveryStatus(())

    def has_recovered() -> bool:
        nonlocal last
        last = inspect_recovery(bed)
        return not last.wrong

    try:
        wait_for(has_recovered, max(1, since + seconds - time.monotonic()), "everything to be whole")
    except OverweaveError as e:
        logs = "\n".join(
            f"{h.name}:\n{read_boot_journal(bed, h.name)}\n{bed.do(h.name, DIAGNOSTICS_SCRIPT)}"
            for h in bed.hosts
            if h.running
        )
        raise AssertionError(f"{'; '.join(last.wrong)}\n{logs}") from e
    return time.monotonic() - since


def read_boot_journal(bed: Bed, name: str) -> str:
    """Return the log of a host's overweave-boot unit since the last boot."""
    return bed.do(name, "journalctl -b -u overweave-boot -o cat --no-pager")


def assert_overlay_proven(bed: Bed) -> CommandOutcome:
    return bed.fab("validate-overlay").ok()


def reboot_one_by_one(bed: Bed, hosts: Sequence[LabHost] = ()) -> float:
    """Reboot the given hosts, or all, in turn, and return the longest recovery time."""
    longest = 0.0
    for host in hosts or bed.hosts:
        power_off_hosts([host], hard=False)
        since = time.monotonic()
        power_on_hosts([host])
        longest = max(longest, wait_for_recovery(bed, since))
    return longest


def reboot_all_at_once(bed: Bed) -> float:
    power_off_hosts(bed.hosts, hard=False)
    since = time.monotonic()
    power_on_hosts(bed.hosts)
    return wait_for_recovery(bed, since)


def simulate_power_loss(bed: Bed, *, ahead: float = 0) -> float:
    """Cut the power of all hosts without a sync. The store's host boots ``ahead`` seconds after the
    others."""
    power_off_hosts(bed.hosts)
    store, *others = bed.hosts
    begun = time.monotonic()
    with boot_in_background(others):
        wait_for(lambda: time.monotonic() >= begun + ahead, ahead + 5, "the time that they boot before it")
        since = time.monotonic()
        power_on_hosts([store])
    return wait_for_recovery(bed, since)


def start_store_late(bed: Bed) -> float:
    """Reboot the other hosts, and start the store only after Docker has given up on the containers that need
    it."""
    store, *others = bed.hosts
    bed.do(store.name, "docker stop -t 0 consul")
    power_off_hosts(others)
    power_on_hosts(others)
    for host in others:
        assert "exited" in bed.do(host.name, APP_STATES_SCRIPT), "Docker has not given up"
    since = time.monotonic()
    bed.do(store.name, "docker start consul")
    return wait_for_recovery(bed, since)


DRILLS = {
    "each in turn": reboot_one_by_one,
    "all at once": reboot_all_at_once,
    "power loss": simulate_power_loss,
    "power loss, store 90 s later": lambda bed: simulate_power_loss(bed, ahead=90),
    "store after Docker gave up": start_store_late,
}


@contextmanager
def create_populated_bed(hosts: int, *words: str) -> Iterator[Bed]:
    """Yield a new bed with a proven overlay and users' containers. ``words`` are the deployment's
    arguments."""
    lab = create_fresh_lab(LAB, hosts=hosts, subnet=f"{NET}.0/24")
    with open_bed(lab, Path(tempfile.mkdtemp(prefix="overweave-drill-"))) as bed:
        bed.deploy(*words).ok()
        start_app_containers(bed)
        yield bed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--hosts", type=int, default=3)
    parser.add_argument("--only", choices=DRILLS, action="append")
    wanted = parser.parse_args()
    failed = 0
    with create_populated_bed(wanted.hosts) as bed:
        for turn in range(1, wanted.times + 1):
            for name in wanted.only or DRILLS:
                try:
                    print(f"{turn}: {name}: whole after {DRILLS[name](bed):.1f} s", end="; ", flush=True)
                    print(assert_overlay_proven(bed).out.strip().splitlines()[-3], flush=True)
                except AssertionError as e:
                    failed += 1
                    print(f"{turn}: {name}: NOT WHOLE after {RECOVERY_SECONDS} s: {e}", flush=True)
                    bed.fab("repair", "--yes")
                did = {
                    h.name: [
                        line for line in read_boot_journal(bed, h.name).splitlines() if _is_notable_line(line)
                    ]
                    for h in bed.hosts
                }
                for host, lines in did.items():
                    print("".join(f"    {host}: {line}\n" for line in lines), end="", flush=True)
    sys.exit(1 if failed else 0)


def _is_notable_line(line: str) -> bool:
    return not line.startswith(("-- ", "Started ", "overweave-boot", "all there"))


if __name__ == "__main__":
    main()
