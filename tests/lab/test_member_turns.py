"""Releases of a cluster whose members are healthy only while two of three serve."""

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

pytestmark = pytest.mark.lab

COUNT = """\
for address in $(nslookup -type=a member. | awk '/^Address: /{print $2}'); do
  timeout 1 wget -qO- "$address"
done | grep -c good
"""
CLUSTER = """\
x-member: &member
  image: IMAGE
  restart: unless-stopped
  stop_signal: KILL
  networks: {default: {aliases: [member]}}
  environment: [V]
  command: sh -c '[ $$V != crash ] && sleep 1 && echo $$V > /tmp/index.html && exec httpd -f -h /tmp'
  healthcheck:
    test: "wget -qO- 127.0.0.1 && [ $$(sh /count) -ge 2 ]"
    interval: 1s
    retries: 10
services:
  first: {<<: *member, volumes: ["first:/data", "./count:/count:ro"]}
  rest: {<<: *member, volumes: ["rest:/data", "./count:/count:ro"]}
volumes: {first: {}, rest: {}}
"""
EVENTS = (
    "docker events --since {since} --until $(date +%s.%N) --filter label=com.docker.compose.project=quorum "
    "--filter event=kill --filter event=health_status --format '{{{{.TimeNano}}}} {{{{.Action}}}}'"
)


class Quorum(Project):
    """One member is a service of its own, and the two others are one service."""

    def release(self, version, *words):
        self.write({".env": f"V={version}\n"})
        return self.up(*words)

    def list_pages(self):
        script = "docker exec $(docker compose ps -q) cat /tmp/index.html || :"
        return [self.on(number, script).strip() for number in (1, 2, 3)]

    def read_clock(self):
        return self.on(1, "date +%s.%N").strip()

    def list_events(self, since):
        """Return the stops and the changes of health on all hosts, which share a clock, in their order."""
        lines = ((n, line) for n in (1, 2, 3) for line in self.on(n, EVENTS.format(since=since)).splitlines())
        return [(n, line.split()[-1]) for n, line in sorted(lines, key=lambda found: found[1])]


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_cluster_keeps_its_quorum_in_an_update_a_bad_release_and_a_rollback(tmp_path, backend):
    turns = [(number, event) for number in (1, 2, 3) for event in ("kill", "healthy")]
    with create_project_bed(CURRENT, tmp_path) as bed:
        cluster = Quorum(bed, "quorum")
        cluster.write({"compose.yaml": CLUSTER, "count": COUNT})
        typo = cluster.release(
            "typo", f"--backend={backend}", "--timeout=2", "--members=rest", *cluster.place(first=1, rest=23)
        )
        assert (typo.status != 0, "is starting after 2 s" in typo.said) == (True, True), typo
        assert "down for a moment: " in cluster.release("good-1").ok().out

        since = cluster.read_clock()
        assert "stopped in turns: first, rest" in cluster.release("good-2").ok().out
        assert cluster.list_events(since) == turns

        with cluster.expect_restarts("first@1"):
            assert "service first " in (crash := cluster.release("crash")).said
            assert crash.status != 0, crash

        since = cluster.read_clock()
        cluster.type("rollback", "--to=1", *cluster.hosts, "--yes").ok()
        # The member that has crashed may need no stop.
        assert cluster.list_events(since) in (turns, turns[1:])
        assert cluster.list_pages() == ["good-1"] * 3
