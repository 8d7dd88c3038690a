"""Holds with a dead tool, Ctrl-C, several services at once, a second project and a host that is down."""

from __future__ import annotations

import signal

import pytest
from tests.lab.bed import OVERWEAVE
from tests.lab.blog import StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

READER = """\
services:
  reader:
    image: IMAGE
    stop_signal: KILL
    command: >-
      sh -c 'while :; do (wget -qT 50 -O /dev/null http://blog-db/wordpress && echo ok || echo failed) &
      sleep 0.3; done'
networks: {default: {name: blog_default, external: true}}
"""
LIST_HOLDS = """\
docker ps -q --filter label=io.overweave.hold
for pid in 1 $(docker ps -q | xargs docker inspect -f '{{.State.Pid}}'); do
    nsenter -t "$pid" -n nft list ruleset | sed -n '/^table .*overweave.holds/,/^}/p' | grep elements || :
done
"""


def list_holds(bed):
    """Return the keepers of names, and what the kernels hold."""
    return [line for host in bed.hosts for line in bed.do(host.name, LIST_HOLDS).splitlines()]


def break_release_off(blog, number, signal_number):
    blog.write_release(number, migration="sleep 5")
    words = "up", *blog.hosts, "--yes"
    typed = {"program": OVERWEAVE, "cwd": blog.folder, "inventory": None}
    blog.bed.broken_off("wait for wordpress", signal_number, *words, **typed)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_holds_end_with_the_tool_and_cover_several_services_and_another_project(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog, other = StandInBlog(bed), Project(bed, "other")
        blog.start(f"--backend={backend}")

        with blog.watch("a release whose tool is killed"):
            break_release_off(blog, 2, signal.SIGKILL)
            assert list_holds(bed)
            wait_for(lambda: not list_holds(bed), 60, "the end of the holds")
        blog.run("up", "--yes").ok()
        blog.run("check").ok()

        break_release_off(blog, 3, signal.SIGINT)
        assert list_holds(bed) == []
        blog.run("up", "--yes").ok()

        other.write({"compose.yaml": READER})
        other.up(*other.place(reader=1)).ok()
        for words in (["restart"], ["up", "--force-recreate"]):
            with blog.watch(" ".join(words)):
                blog.run(*words, "--yes").ok()
        assert {*other.on(1, "docker logs other-reader-1").split()} == {"ok"}
        assert list_holds(bed) == []
        blog.assert_no_call_has_failed()


def test_callers_wait_while_another_host_is_down(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = StandInBlog(bed)
        blog.start()
        blog.run("up", "--yes", *blog.place(wordpress=1), "--move-data").ok()
        bed.do("host2", "tc qdisc add dev eth0 root pfifo limit 0")
        blog.write_release(2, migration="sleep 2")
        with blog.watch("a release without a host"):
            blog.run("up", "--yes", "--skip-unreachable").ok()
        blog.assert_serves(2, {})
        blog.assert_no_call_has_failed()
