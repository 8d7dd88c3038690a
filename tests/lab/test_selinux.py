"""A project on two virtual machines with SELinux enforcing and version 2 of control groups, in a swarm with a
lab host that has neither. It needs Debian's qemu-system-x86."""

from __future__ import annotations

import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lab import variety
from tests.lab.projects import Project
from tests.lab.swarms import create_swarm_bed
from tests.lab.virtual import SELINUX, VM_TIMEOUT_SECONDS, VirtualMachine, boot_virtual_machines

from overweave.agent.model.shared_containers import API_SOCKET
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(7200)]
COMPOSE = """\
x-service: &service
  image: IMAGE
  restart: always
  stop_signal: KILL
  secrets: [token]
services:
  web:
    <<: *service
    command: httpd -f -h /www
    healthcheck: {test: "wget -qO- 127.0.0.1", interval: 30s, start_period: 5m}
    volumes: ["./site:/www:ro,Z", "/srv/plain:/plain:ro"]
  db:
    <<: *service
    command: >-
      sh -c 'until [ -e /rows/greedy ]; do sleep 2; done; exec awk "BEGIN { for (s = 1; ; s = s s); }"'
    mem_limit: 32m
    volumes:
      - rows:/rows
      - ./uploads:/uploads:z
      - ./private:/private:Z
      - ./seeds:/seeds:ro,z
      - ./kept:/kept
      - ./db.conf:/db.conf:ro
secrets:
  token: {file: ./token.txt}
volumes:
  rows:
"""
VIEWER = """\
  viewer:
    <<: *service
    command: sleep 99999
    security_opt: [label=disable]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
"""
LIST_FLEET = f"""\
pid=$(docker inspect -f '{{{{.State.Pid}}}}' shop-viewer-1)
echo $$ > "/sys/fs/cgroup$(cut -d: -f3 /proc/$pid/cgroup)/cgroup.procs"
curl -sm 20 --unix-socket {API_SOCKET} http://docker/containers/json || :
"""
"""Asks the fleet socket from the viewer's control group, by which the server knows its callers."""
FOLDER, VOLUME = "/srv/overweave/shop", "/var/lib/docker/volumes/shop_rows/_data"
DATA = "/rows", "/uploads", "/private", "/kept"
USE_DATA = "; ".join(f"cd {path}; echo more >> sparse; touch new; cat deep/row" for path in DATA)
READ_FILES = "wget -T 20 -qO- web; cat /run/secrets/token /db.conf"
UPDATED_FILES = "two\nsecond-token\na=2\n"
BOOT = "cat /proc/sys/kernel/random/boot_id"
DENIALS = "journalctl --sync; journalctl -o cat | grep 'avc: *denied.*permissive=0' || :"


@dataclass
class VirtualProject(Project):
    """Hosts 1 and 2 are the machines, and host 3 is the lab's."""

    machines: Sequence[VirtualMachine] = ()

    @property
    def addresses(self):
        return [host.address for host in (*self.machines, *self.bed.hosts)]

    @property
    def hosts(self):
        return "-H", ",".join(self.addresses)

    def fab(self, *words):
        return super().fab(*words, seconds=VM_TIMEOUT_SECONDS)

    def place(self, **numbers):
        return [f"--place={service}={self.addresses[n - 1]}" for service, n in numbers.items()]

    def on(self, number, script):
        return self.machines[number - 1].do(script)

    def inside(self, number, service, script):
        """Run a script in a service's container, and return its output and errors."""
        return self.on(number, f"docker exec shop-{service}-1 sh -c '{script}' 2>&1 || :")


@contextmanager
def open_shop(folder):
    with (
        create_swarm_bed("28", folder, hosts=1) as bed,
        boot_virtual_machines(bed, SELINUX, count=2) as machines,
        ThreadPoolExecutor() as pool,
    ):
        variety.name_by_address(bed)
        archive = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        list(pool.map(lambda machine: machine.load_image(archive), machines))
        yield VirtualProject(bed, "shop", machines=machines)


def test_project_lives_under_selinux_and_memory_limits(tmp_path):
    with open_shop(tmp_path) as shop:
        for step in STEPS:
            step(shop)


def require_enforcement(shop):
    for machine in shop.machines:
        assert machine.do("getenforce; stat -fc %T /sys/fs/cgroup").split() == ["Enforcing", "cgroup2fs"]
        refused = machine.run(
            # The kernel drops audit messages that come fast.
            "echo kernel.printk_ratelimit=0 > /etc/sysctl.d/audit.conf; sysctl -q kernel.printk_ratelimit=0; "
            "mkdir /srv/plain; echo text > /srv/plain/file; "
            f"docker run --rm --network none -v /srv/plain:/plain {shop.bed.image} cat /plain/file"
        )
        assert "/plain/file': Permission denied" in refused.output


def deploy_first_release(shop):
    files = {"site/index.html": "one\n", "token.txt": "first-token\n", "db.conf": "a=1\n"}
    shop.write({"compose.yaml": COMPOSE, "seeds/first.sql": "one\n", **files})
    shop.up(*shop.place(web=1, db=1)).ok()
    assert shop.inside(1, "db", READ_FILES) == "one\nfirst-token\na=1\n"
    fill = "mkdir deep; echo row > deep/row; dd if=deep/row of=sparse bs=1M seek=20 status=none"
    assert not shop.inside(1, "db", "; ".join(f"cd {path}; {fill}" for path in DATA))
    # The host's own folder stays refused, and Compose's files stay out of every container's reach.
    assert "Permission denied" in shop.inside(1, "web", "cat /plain/file")
    assert shop.on(1, f"stat -c %C /srv/plain {FOLDER} {FOLDER}/compose.yaml").count(":var_t:") == 3


def update_files(shop):
    shop.write({"site/index.html": "two\n", "token.txt": "second-token\n", "db.conf": "a=2\n"})
    assert "web (SELinux gives a mount with `:Z` to one container)" in shop.up().ok().out
    assert shop.inside(1, "db", READ_FILES) == UPDATED_FILES


def fail_release(shop):
    """The container that serves afterwards must still have its folder with `:Z`."""
    shop.write({"compose.yaml": COMPOSE.replace("-h /www", "-h /missing")})
    ran = shop.up()
    shop.write({"compose.yaml": COMPOSE})
    assert "shop is back at release 2" in ran.said
    assert shop.inside(1, "db", READ_FILES) == UPDATED_FILES


def move_data_with_labels(shop):
    shop.on(1, f"chcon -t container_ro_file_t {FOLDER}/kept/deep/row")
    shop.up(*shop.place(db=2), "--move-data").ok()
    assert shop.inside(2, "db", f"{USE_DATA}; {READ_FILES}") == "row\n" * len(DATA) + UPDATED_FILES
    assert ":container_ro_file_t:" in shop.on(2, f"stat -c %C {FOLDER}/kept/deep/row")


def move_data_without_labels(shop):
    """The way back is by tar, whose copy is new, and is renamed into place with the labels of its parent."""
    shop.up(*shop.place(db=3), "--move-data").ok()
    shop.on(2, "rm /usr/bin/rsync")
    shop.up(*shop.place(db=2), "--move-data").ok()
    assert shop.inside(2, "db", f"{USE_DATA}; {READ_FILES}") == "row\n" * len(DATA) + UPDATED_FILES


def run_with_next_files(shop):
    shop.write({"token.txt": "third-token\n", "seeds/first.sql": "two\n"})
    ran = shop.fab("run", "--from-files", "db", "--", "cat", "/run/secrets/token", "/seeds/first.sql")
    assert ran.ok().out == "third-token\ntwo\n"


def kill_for_memory(shop):
    shop.on(2, f"touch {VOLUME}/greedy")
    restarts = "docker inspect -f '{{.RestartCount}}' shop-db-1"
    wait_for(lambda: int(shop.on(2, restarts)) > 3, VM_TIMEOUT_SECONDS, "the kills")
    ran = shop.bed.run("check", *shop.hosts, seconds=VM_TIMEOUT_SECONDS)
    shop.on(2, f"rm {VOLUME}/greedy")
    assert ran.status, ran
    assert "was killed for lack of memory" in " ".join(ran.out.split())
    assert "give it a higher mem_limit" in " ".join(ran.out.split())


def serve_fleet_socket(shop):
    shop.write({"compose.yaml": COMPOSE.replace("services:\n", f"services:\n{VIEWER}")})
    shop.up(*shop.place(viewer=1), "--fleet-socket", "viewer").ok()
    wait_for(lambda: "shop-db-1" in shop.on(1, LIST_FLEET), 300, "the other host's container")


def reboot_hosts(shop):
    boots = [machine.do(f"{BOOT}; systemd-run --on-active=1 systemctl reboot") for machine in shop.machines]

    def are_back():
        now = (machine.run(BOOT).stdout for machine in shop.machines)
        return all(boot not in ("", old) for boot, old in zip(now, boots, strict=True))

    wait_for(are_back, VM_TIMEOUT_SECONDS, "the reboots")
    wait_for(lambda: shop.inside(2, "db", READ_FILES) == UPDATED_FILES, 300, "the services")
    assert shop.inside(2, "db", USE_DATA) == "row\n" * len(DATA)
    wait_for(lambda: "(healthy)" in shop.on(1, "docker ps"), 300, "the health check")
    shop.bed.run("check", *shop.hosts, seconds=VM_TIMEOUT_SECONDS).ok()
    assert [machine.do("getenforce") for machine in shop.machines] == ["Enforcing\n"] * 2


def require_no_other_denial(shop):
    """Debian's policy denies its journal a few things, and the guard's `ip monitor` other namespaces."""
    expected = r'name="file"|scontext=\S+:syslogd_t:|{ net_broadcast } .* comm="ip"'
    for machine in shop.machines:
        denials = machine.do(DENIALS).splitlines()
        assert any('comm="cat" name="file"' in line for line in denials)
        others = [line for line in denials if not re.search(expected, line)]
        assert not others, "\n".join(others)


STEPS = (
    *(require_enforcement, deploy_first_release, update_files, fail_release),
    *(move_data_with_labels, move_data_without_labels, kill_for_memory, serve_fleet_socket, reboot_hosts),
    # Last, because its container takes the folder with `:Z` from the service's, as under plain Compose.
    *(run_with_next_files, require_no_other_denial),
)
