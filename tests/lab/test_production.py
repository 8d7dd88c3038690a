"""The production pages, with the real Traefik, PostgreSQL, restic and systemd.

host4 is the pages' admin machine. It also runs Pebble as the certificate authority, and takes the heartbeats.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
import sysconfig
from contextlib import suppress
from importlib import metadata
from pathlib import Path

import pytest
from tests.debian_programs import unpack_programs
from tests.lab import drill
from tests.lab.bed import CHECKOUT, COMMAND_TIMEOUT_SECONDS, OVERWEAVE
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.pages import parse_page_steps
from tests.lab.private_registry import make_certificate
from tests.lab.swarms import create_swarm_bed
from tests.lab.traefik import ensure_traefik

from overweave.core.errors import DeadlineExceeded
from overweave.lab.program_image import create_program_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PAGE = "".join(
    (CHECKOUT / f"docs/{name}.md").read_text() for name in ("production", "ci", "alerts", "backups")
)
SECTIONS = {text.partition("\n")[0]: text for text in re.split(r"(?m)^##+ ", PAGE)}
FILES = {path: text for text, path in re.findall(r"(?ms)^```\w+\n(# (\S+)\n.*?)^```$", PAGE)}
CLONE = "/opt/shop"
SHEBANG = "#!/usr/bin/env -S LD_LIBRARY_PATH=/opt/python/lib /opt/python/bin/python"
APPLICATION = """\
#!/bin/sh
# /add/NAME saves a row and an upload, and /list shows them all.
read -r method path rest
while read -r line && [ ${#line} -gt 1 ]; do :; done
export PGPASSWORD=$(cat $PASSWORD_FILE) PGCONNECT_TIMEOUT=2
case $path in
/add/*) body=$(psql -qc "create table if not exists orders (name text)" \\
    -c "insert into orders values ('${path#/add/}')" && date > /uploads/${path#/add/}) ;;
/list) body=$(psql -Atc "select name from orders" && ls /uploads) ;;
/version) body=VERSION ;;
*) body=$(psql -Atc "select 'ok'") ;;
esac && status="200 OK" || status="500 Failed"
printf 'HTTP/1.0 %s\\r\\n\\r\\n%s\\n' "$status" "$body"
"""
DOCKERFILE = f"""\
FROM {clients.IMAGE}
RUN mkdir /uploads && chown 65534 /uploads
COPY app /app
USER 65534
CMD ["socat", "-t", "9", "TCP-LISTEN:8000,fork,reuseaddr", "EXEC:/bin/sh /app"]
"""
POSTGRES_DOCKERFILE = f"""\
FROM {clients.IMAGE}
ENV PGDATA=/var/lib/postgresql/data
RUN mkdir -p $PGDATA /run/postgresql && ln -s /run /var/run && chown 65534 $PGDATA /run/postgresql
USER 65534
STOPSIGNAL INT
CMD [ -s $PGDATA/PG_VERSION ] || {{ initdb --no-sync -U postgres --pwfile $POSTGRES_PASSWORD_FILE \\
    && echo host all all all scram-sha-256 >> $PGDATA/pg_hba.conf; }}; exec postgres -h 0.0.0.0
"""
"""Debian's PostgreSQL, which takes its password and keeps its data as the official image does."""


def find_distributions(name, found):
    """Add an installed distribution to ``found``, with all that it needs."""
    with suppress(metadata.PackageNotFoundError):
        distribution = metadata.distribution(name)
        if found.setdefault(distribution.name, distribution) is distribution:
            for requirement in distribution.requires or ():
                if "extra ==" not in requirement:
                    find_distributions(re.match(r"[\w.-]+", requirement)[0], found)
    return found


def install_overweave(root):
    """Copy this Python and Overweave onto a host, which can reach no package index."""
    prefix, version = root / "opt/python", f"python{sysconfig.get_python_version()}"
    library = prefix / "lib" / version
    unused = shutil.ignore_patterns("test", "site-packages", "config-*", "*.opt-?.pyc")
    shutil.copytree(sysconfig.get_path("stdlib"), library, ignore=unused, symlinks=True)
    for path in Path(sys.base_prefix, "lib").glob(f"lib{version}.so*"):
        shutil.copy(path, library.parent)
    (prefix / "bin").mkdir()
    shutil.copy(sys.executable, prefix / "bin/python")
    for distribution in find_distributions("overweave", {}).values():
        for file in distribution.files:
            if ".." not in file.parts and file.suffix != ".pth" and file.locate().exists():
                (target := library / "site-packages" / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file.locate(), target)
    shutil.copytree(CHECKOUT / "src/overweave", library / "site-packages/overweave", dirs_exist_ok=True)
    script = OVERWEAVE.read_text().partition("\n")[2]
    (program := root / "usr/local/bin/overweave").write_text(f"{SHEBANG}\n{script}")
    program.chmod(0o755)


class Admin:
    """The admin machine, with a shell in the clone."""

    def __init__(self, bed):
        self.bed, self.host = bed, bed.hosts[3]
        self.root = Path(f"/proc/{self.host.pid}/root")
        self.exports = ["export HOME=/root"]
        self.unused_steps = {title: parse_page_steps(text) for title, text in SECTIONS.items()}

    def write(self, name, text):
        (path := self.root / str(Path(CLONE, name))[1:]).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def run(self, command):
        script = "\n".join((*self.exports, f"cd {CLONE}", command))
        return self.host.run(("sh", "-ec", script), timeout=COMMAND_TIMEOUT_SECONDS)

    def do(self, command):
        result = self.run(command)
        assert result.ok, f"{command}\n{result.stdout}\n{result.stderr}"
        return result.stdout

    def await_output(self, command, pattern):
        """Repeat a command until its output matches: a person types more slowly than a server starts."""
        results = []

        def matches():
            results.append(self.run(command))
            return re.search(pattern, " ".join(results[-1].stdout.split()))

        with suppress(DeadlineExceeded):
            wait_for(matches, 90, command)
            return
        pytest.fail(f"{command}\n{results[-1].output}\n{self.run('overweave logs --tail 20').output}")

    def follow(self, title, count=None):
        """Run the next commands of a section. Their output must have what the page shows."""
        steps = self.unused_steps[title][:count]
        del self.unused_steps[title][:count]
        assert steps
        for step in steps:
            parts = "\n".join(step.output).split("…")
            pattern = ".*".join(re.escape(" ".join(part.split())) for part in parts)
            if step.command.startswith("export "):
                self.exports.append(step.command)
            elif step.command.startswith("curl "):
                self.await_output(step.command.replace("curl", "curl -m 5"), pattern)
            else:
                output = self.do(step.command)
                assert re.search(pattern, " ".join(output.split())), f"{step.command}\n{output}"

    def visit(self, path, site="shop"):
        return self.do(f"curl -fsS -m 20 https://{site}.example.com/{path}").split()

    def await_site(self):
        self.await_output("curl -sm 5 https://shop.example.com/health", "^ok$")

    def count_heartbeats(self, name):
        return (self.root / "srv/heartbeats.log").read_text().count(f'"GET /{name} HTTP/1.1" 200')


def start_authority(admin):
    """Start Pebble, which validates each domain with a real request. Return the certificate of its API."""
    certificate, key = make_certificate(admin.host.address)
    settings = {
        "listenAddress": f"{admin.host.address}:14000",
        "managementListenAddress": f"{admin.host.address}:15000",
        "certificate": "/srv/pebble/api.crt",
        "privateKey": "/srv/pebble/api.key",
        "httpPort": 80,
        "tlsPort": 443,
    }
    files = {
        "api.crt": certificate.decode(),
        "api.key": key.decode(),
        "json": json.dumps({"pebble": settings}),
    }
    for name, text in files.items():
        admin.write(f"/srv/pebble/{name}", text)
    admin.do(
        "systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /srv/pebble/json; "
        "curl -fsS --retry 9 --retry-connrefused --cacert /srv/pebble/api.crt "
        f"https://{admin.host.address}:15000/roots/0 > /etc/ssl/certs/ca-certificates.crt"
    )
    return files["api.crt"]


def set_up_admin(bed):
    """Return the admin machine with the page's files, in which each outside address leads into the lab."""
    admin, fleet = Admin(bed), bed.hosts[:3]
    bed.do("host4", "systemctl stop docker docker.socket containerd")
    install_overweave(admin.root)
    for name in ("restic", "pebble"):
        shutil.copy(unpack_programs(name) / name, admin.root / "usr/local/bin")
    names = "".join(f"{host.address} {host.name}\n" for host in fleet)
    admin.write(
        "/etc/hosts", f"127.0.0.1 localhost\n{names}{fleet[0].address} shop.example.com staging.example.com\n"
    )
    admin.write("inventory/known_hosts", "".join(f"{host.name} {host.public_key}\n" for host in fleet))
    admin.write("/root/.ssh/id_ed25519", Path(bed.wanted()["ssh"]["key"]).read_text())
    admin.write("web/Dockerfile", DOCKERFILE)
    admin.write("web/app", APPLICATION.replace("VERSION", "1"))
    admin.do(
        "chmod 600 /root/.ssh/id_ed25519; mkdir -p /etc/prometheus /srv/heartbeats; cd /srv/heartbeats; "
        "touch check backup; systemd-run -p StandardError=append:/srv/heartbeats.log "
        "python3 -m http.server -b 127.0.0.1 -d /srv/heartbeats 8000"
    )
    options = (
        f"--certificatesResolvers.public.acme.caServer=https://{admin.host.address}:14000/dir",
        "--global.checkNewVersion=false",
        "--global.sendAnonymousUsage=false",
    )
    admin.write("edge/authority.crt", start_authority(admin))
    replacements = {
        "    command:\n": "    environment: {LEGO_CA_CERTIFICATES: /authority.crt}\n    command:\n"
        + "".join(f"      - {option}\n" for option in options),
        '"certificates:/certificates"': '"certificates:/certificates", "./authority.crt:/authority.crt:ro"',
        "https://heartbeat.example.com": "http://127.0.0.1:8000",
        "sftp:backup@storage.example.com:shop": "/srv/restic",
        # The test starts the services itself, so that no run of a timer meets one of its faults.
        "OnCalendar=*:0/5": "OnCalendar=2100-01-01 *:0/5",
        "OnCalendar=03:00": "OnCalendar=2100-01-01 03:00",
    }
    assert all(old in "".join(FILES.values()) for old in replacements)
    assert FILES["edge/compose.yaml"].count("acme.email") == 1
    for name, text in FILES.items():
        admin.write(
            name, re.sub("|".join(map(re.escape, replacements)), lambda old: replacements[old[0]], text)
        )
    return admin


def provide_images(bed):
    first, *others = bed.hosts[:3]
    for host in (first, *others):
        assert host.run(("docker", "load"), stdin=clients.ensure_archive().read_bytes(), timeout=600).ok
        build = ("docker", "build", "-t", "postgres:17-alpine", "-")
        built = host.run(build, stdin=POSTGRES_DOCKERFILE.encode(), timeout=300)
        assert built.ok, built.output
    create_program_image(first, ensure_traefik(3), bed.image, "traefik:v3")


def test_page_runs_as_written(tmp_path):
    """Each stage goes on from the state that the one before has left, as a reader does."""
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        assert [bed.do(host.name, "ip route show default") for host in bed.hosts] == [""] * 4
        provide_images(bed)
        admin = set_up_admin(bed)
        for stage in (start_projects, deploy_from_ci, back_up_and_restore, hear_of_failures, lose_hosts):
            stage(admin)
        assert not any(admin.unused_steps.values())


def start_projects(admin):
    for title in ("Secrets", "HTTPS", "Staging"):
        admin.follow(title)
    admin.visit("add/first")
    admin.visit("add/trial", "staging")
    assert (admin.visit("list"), admin.visit("list", "staging")) == (["first"] * 2, ["trial"] * 2)

    password = admin.do(". ./shop.env; echo $DB_PASSWORD").strip()
    search = f"grep -rlF {password} /srv/overweave /var/lib/overweave || :"
    assert [bool(admin.bed.do(f"host{number}", search)) for number in (1, 2, 3)] == [False, True, True]
    assert password not in admin.bed.do("host3", "docker inspect shop-db-1")


def deploy_from_ci(admin):
    """Run the script in a checkout without secrets, as a user without a key, while a visitor calls."""

    def run_job(application):
        admin.do(f"rm -rf /srv/ci; mkdir -p /srv/ci/home; cp -r {CLONE} /srv/ci/job; rm /srv/ci/job/*.env")
        admin.write("/srv/ci/job/web/app", application)
        return admin.run(
            'export SSH_KEY="$(cat /root/.ssh/id_ed25519)" ENV_FILE="$(cat shop.env)" HOME=/srv/ci/home; '
            "cd /srv/ci/job; sh deploy.sh shop"
        )

    loop = (
        "while sleep 0.3; do curl -sm 20 https://shop.example.com/version || echo lost; done > /srv/answers"
    )
    admin.do(f"systemd-run --unit visitor sh -c {shlex.quote(loop)}")
    released = run_job(APPLICATION.replace("VERSION", "2"))
    assert released.ok, released.output
    failed = run_job("exit 1\n")
    assert (failed.status, "shop is back at release 2" in failed.stderr) == (5, True), failed.output
    assert admin.visit("version") == ["2"]
    admin.do("overweave rollback -p shop --yes")
    assert admin.visit("version") == ["1"]
    assert {*admin.do("systemctl stop visitor; cat /srv/answers").splitlines()} == {"1", "2"}


def leave_stale_lock(admin):
    """Kill a backup. Its lock is still there when the last stage backs up."""
    admin.do(
        "systemd-run --unit killed -p EnvironmentFile=/etc/restic.env -E HOME=/root "
        "sh -c 'sleep 1d | restic backup --stdin'"
    )
    admin.await_output("restic list locks --no-lock", "[0-9a-f]{64}")
    admin.do("systemctl kill --signal=KILL killed")
    admin.await_output("systemctl is-active killed", "failed")
    assert "already locked" in admin.run("restic forget --keep-last 9").stderr


def back_up_and_restore(admin):
    admin.follow("Back up every night")
    assert admin.count_heartbeats("backup") == 1
    leave_stale_lock(admin)
    admin.visit("add/late")
    admin.follow("Restore")
    admin.follow("Into a running project")
    admin.visit("add/next", "staging")
    assert admin.visit("list", "staging") == ["first", "next", "first", "next", "trial"]
    assert (
        admin.bed.do("host1", "stat -c %u /var/lib/docker/volumes/staging_uploads/_data/first") == "65534\n"
    )


def hear_of_failures(admin):
    """While the database's host is off, no heartbeat comes and no backup is saved. Then all returns."""
    admin.follow("Without Prometheus")
    admin.follow("With Prometheus")
    assert admin.count_heartbeats("check") == 1
    drill.power_off_hosts(admin.bed.hosts[2:3], hard=False)
    assert not admin.run("systemctl start shop-check.service").ok
    admin.await_output("curl -sm 5 http://host2:9789/metrics", r"overweave_healthy\S* 0")
    admin.do("systemctl start --no-block shop-backup.service")
    admin.await_output("systemctl show -p SubState shop-backup.service", "auto-restart")
    admin.do("systemctl stop shop-backup.service")
    assert (admin.count_heartbeats("check"), admin.count_heartbeats("backup")) == (1, 1)
    assert len(json.loads(admin.do("restic snapshots --json"))) == 1

    drill.power_on_hosts(admin.bed.hosts[2:3])
    admin.await_site()
    admin.await_output("systemctl start shop-check.service && echo passed", "passed")
    assert admin.count_heartbeats("check") == 2


def lose_hosts(admin):
    title = "After the loss of a host"
    fail_over = admin.unused_steps[title][0].command
    drill.power_off_hosts(admin.bed.hosts[2:3])
    admin.follow(title, 2)
    assert admin.visit("list") == ["first", "first", "late"]
    admin.do("sed -i 's/db: host3/db: host1/' inventory/overweave.yml")
    drill.power_on_hosts(admin.bed.hosts[2:3])
    admin.do(f"{fail_over} --from-step return")

    drill.power_off_hosts(admin.bed.hosts[1:2])
    admin.follow(title)
    admin.visit("add/last")
    assert admin.visit("list") == ["first", "last"] * 2
    admin.do("sed -i 's/web: host2/web: host3/; s/host2, //' inventory/overweave.yml")
    admin.do("systemctl start shop-check.service shop-backup.service")
    assert (admin.count_heartbeats("check"), admin.count_heartbeats("backup")) == (3, 2)
