"""A project whose network has a dot in its name runs unchanged, whichever backend the fleet has."""

from __future__ import annotations

import re

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.deploy.declared.substitutes import make_substitute

pytestmark = pytest.mark.lab

SERVICES = """\
services:
  prosody:
    <<: *server
    command: httpd -f -h /etc
    networks: {meet.jitsi: {aliases: [xmpp.meet.jitsi]}}
  web: {<<: *server, command: sleep 1d, environment: [V], networks: [meet.jitsi], depends_on: [prosody]}
"""


@pytest.fixture
def bed(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as created:
        yield created


def create_project(bed, name, network="{}"):
    project = Project(bed, name)
    project.write({"compose.yaml": f"{SERVER}{SERVICES}networks: {{meet.jitsi: {network}}}\n"})
    return project


def call_prosody(project, *names):
    for name in names:
        project.fab("exec", "web", "--", "wget", "-T5", "-qO-", f"http://{name}/hostname").ok()


def list_networks(project):
    names = project.on(1, "docker network ls --format '{{.Name}} {{.Driver}}'").splitlines()
    return [name for name in names if name.startswith(f"{project.name}_")]


def test_swarm_runs_the_files_unchanged(bed):
    meet = create_project(bed, "meet")
    first, second, third = (host.address for host in bed.hosts)
    said = meet.type("up", "-H", f"{first},{second}", "--yes", *meet.place(prosody=2), seconds=600).ok().out
    assert f"is called {make_substitute('meet_meet.jitsi')} on the hosts" in " ".join(said.split())
    assert list_networks(meet) == [f"{make_substitute('meet_meet.jitsi')} overlay"]

    added = meet.type("runbook.add-host", third, "-H", f"{first},{second}", "--yes", seconds=600).ok()
    assert "remove-host" not in added.out + added.err

    meet.up(environment={"V": "2"}).ok()
    meet.fab("rollback", "--yes").ok()
    call_prosody(meet, "prosody", "xmpp.meet.jitsi", "prosody.meet_meet.jitsi")
    with meet.expect_restarts():
        meet.up().ok()
        assert "warning" not in meet.fab("check").ok().out

    running = create_project(bed, "running")
    bed.machine("cp", "-a", str(running.folder), f"/proc/{bed.hosts[0].pid}/root/opt/")
    running.on(1, "cd /opt/running; docker compose up -d")
    running.up(seconds=600).ok()
    running.fab("rollback", "--yes").ok()
    call_prosody(running, "xmpp.meet.jitsi")
    running.up(*running.place(prosody=2)).ok()
    call_prosody(running, "xmpp.meet.jitsi")

    for name, network in (("named", "{name: a.b}"), ("shared", "{name: c.d, external: true}")):
        project = create_project(bed, name, network)
        (override,) = re.findall("`(networks: .*)` in compose.override.yaml", project.up().said)
        project.write({"compose.override.yaml": override})
        project.up(*project.place(prosody=2)).ok()
        call_prosody(project, "xmpp.meet.jitsi")


def test_routed_fleet_keeps_the_name(bed):
    meet = create_project(bed, "meet")
    meet.up("--backend=routed", *meet.place(prosody=2), seconds=600).ok()
    with meet.expect_restarts():
        meet.up().ok()
    assert list_networks(meet) == ["meet_meet.jitsi bridge"]
    assert "networks" not in meet.on(1, "cat compose.overweave.yaml")
    call_prosody(meet, "xmpp.meet.jitsi", "prosody.meet_meet.jitsi")
