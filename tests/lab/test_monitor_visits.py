"""The monitor and `watch` see a site that fails while its container runs."""

import pytest
from tests.lab import variety
from tests.lab.marks import CURRENT
from tests.lab.projects import Project
from tests.lab.remedies import await_metric
from tests.lab.swarms import create_swarm_bed

from overweave.agent.monitor.state import HANGS

pytestmark = pytest.mark.lab

COMPOSE = """\
services:
  web:
    image: IMAGE
    command: httpd -f -h /www
    stop_signal: KILL
    ports: ["8080:80"]
    volumes: ["./index.cgi:/www/cgi-bin/index.cgi:ro"]
"""
PAGE = """\
#!/bin/sh
[ -e /hangs ] && sleep 60
[ -e /fails ] && echo the card 4711 is refused >&2 && printf 'Status: 500 Error\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\nhello'
"""
JOURNAL = "journalctl -u overweave-monitor -o cat"


@pytest.fixture
def site(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        variety.name_by_address(bed)
        project = Project(bed, "site")
        project.write({"compose.yaml": COMPOSE, "index.cgi": PAGE})
        (project.folder / "index.cgi").chmod(0o755)
        project.up("--monitor", *project.place(web=1)).ok()
        yield project


def test_failing_site_is_red_across_a_restart_of_the_monitor_and_without_one(site):
    bed, url = site.bed, f"http://{site.bed.hosts[0].address}:8080/"
    visit = rf'visit_ok\S*project="site",url="{url}"}}'
    await_metric(bed, "host1", f"{visit} 1")

    site.on(1, "docker exec site-web-1 touch /fails")
    await_metric(bed, "host1", f"{visit} 0")
    assert f"{url} answers 500" in site.on(1, JOURNAL)

    site.on(1, "docker exec site-web-1 touch /hangs; systemctl restart overweave-monitor")
    await_metric(bed, "host1", f"{visit} 0")
    before, _, after = site.on(1, JOURNAL).rpartition("it is stopped")
    assert f"{url} gives no answer" in after
    assert "healthy" not in after.splitlines()
    assert HANGS not in after
    assert "4711" not in before + after

    bed.run("deploy-overlay", "--no-monitor", "--yes", *site.hosts)
    watched = bed.run("watch", "--once", *site.hosts)
    print(watched.out)
    assert (watched.status, "gives no answer" in " ".join(watched.out.split())) == (1, True), watched.out
    site.on(1, "test ! -e /var/lib/overweave/monitor; docker exec site-web-1 rm /hangs /fails")
    bed.run("watch", "--once", *site.hosts).ok()
