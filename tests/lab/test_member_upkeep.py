"""Members that start slowly keep their quorum through `maintain-host`, `restart` and engine restarts."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

# A member notes each start and each end on its volume. It is healthy if it serves, and a fellow does.
MEMBER = """\
note() { echo "$(date +%s) $1" >> /data/events; }
rm -f /tmp/index.html
[ ! -e /data/events ] || sleep "$(cat /data/replay)"
echo good > /tmp/index.html
httpd -h /tmp
trap 'note "stopped beside $(sh /scripts/count)"; exit' TERM
note serves
sleep 1d & wait
"""
COUNT_FELLOWS = """\
for address in $(nslookup -type=a member. | sed -n '3,$s/^Address: //p' | grep -vxF "$(hostname -i)"); do
  timeout 2 wget -qO- "$address"
done 2> /dev/null | grep -c good
"""
CLUSTER = """\
services:
  member:
    image: IMAGE
    restart: unless-stopped
    command: sh /scripts/member
    volumes: ["data:/data", "./scripts:/scripts:ro"]
    healthcheck:
      test: '[ -e /tmp/index.html ] && [ "$$(sh /scripts/count)" -ge 1 ]'
      interval: 2s
      retries: 5
      start_period: 5m
volumes: {data: }
"""
NOTES = SERVER + "services: {db: {<<: *server, restart: always, volumes: ['db:/www']}}\nvolumes: {db: }"
EVENTS = "/var/lib/docker/volumes/quorum_data/_data/events"


def set_replay(cluster, seconds, *numbers):
    """Have the members on some hosts take so long for each start."""
    for number in numbers:
        cluster.on(number, f"echo {seconds} > $(dirname {EVENTS})/replay")


def take_events(cluster):
    """Return what the members have done since the last call, in order, as in "2 serves"."""
    lines = (
        (n, line) for n in (1, 2, 3) for line in cluster.on(n, f"cat {EVENTS}; : > {EVENTS}").splitlines()
    )
    events = (
        (int(line.split()[0]), "serves" not in line, f"{n} {line.partition(' ')[2]}") for n, line in lines
    )
    return [text for _, _, text in sorted(events)]


def list_turns(*numbers):
    return [event for n in numbers for event in (f"{n} stopped beside 2", f"{n} serves")]


@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_next_member_stops_only_when_the_last_one_serves_again(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        cluster, (first, second, third) = Project(bed, "quorum"), bed.hosts
        cluster.write({"compose.yaml": CLUSTER, "scripts/member": MEMBER, "scripts/count": COUNT_FELLOWS})
        cluster.up(f"--backend={backend}", "--members=member", *cluster.place(member=123)).ok()
        notes = Project(bed, "notes")
        notes.write({"compose.yaml": NOTES})
        notes.up(*notes.place(db=1)).ok()
        notes.on(1, "docker exec notes-db-1 touch /www/row")
        take_events(cluster)

        def run(*words):
            return bed.run(*words, *cluster.hosts, "--yes", seconds=900)

        refused = run("runbook.maintain-host", "all", "--dry-run")
        remedy = f"`overweave drain {first.address} --stay-members --stay-unvisited --start-empty notes/db"
        assert (refused.status, remedy in refused.said, "`--stay " in refused.said) == (4, True, True), (
            refused
        )

        set_replay(cluster, 3, 1, 2)
        set_replay(cluster, 40, 3)
        with ThreadPoolExecutor() as pool:
            maintenance = pool.submit(run, "runbook.maintain-host", f"{third.address},{second.address}")
            for host in (third, second):
                # A lab host that reboots stays off.
                wait_for(lambda host=host: maintenance.done() or not host.running, 400, "the reboot")
                assert not host.running, maintenance.result()
                drill.power_on_hosts([host])
        maintenance.result().ok()
        assert take_events(cluster) == list_turns(3, 2)

        set_replay(cluster, 3, 3)
        run("restart", "member", "-p", "quorum").ok()
        assert take_events(cluster) == list_turns(1, 2, 3)

        set_replay(cluster, 20, 1)
        run("runbook.rolling-engine-restart").ok()
        # An engine that stops takes the names away first.
        turns = [event.partition(" beside")[0] for event in take_events(cluster)]
        assert turns == [f"{n} {event}" for n in (1, 2, 3) for event in ("stopped", "serves")]
