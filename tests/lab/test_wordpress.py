"""No visitor of a vendor's WordPress gets an error in a change, and a broken release is undone by itself.

There is no inventory and no health check. With `-s`, the test prints the longest wait in each event.
"""

from __future__ import annotations

import re
import shlex
import time

import pytest
from tests.lab.blog import NGINX_SETTINGS, UPLOADS, VARIABLES, Blog, StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed

pytestmark = pytest.mark.lab

CALM_SECONDS, SLOW_SECONDS = 10, 5


def run_watched(blog, event, *words, restarts, status=0):
    """Run a task while the visitor calls. It must replace or restart exactly these containers."""
    with blog.expect_restarts(*restarts.split()), blog.watch(event):
        outcome = blog.run(*words, "--yes")
    assert outcome.status == status, outcome
    return outcome


def assert_machine_keeps_up(blog):
    """On a busier one, calls would queue up and fail without any fault of ours."""
    with blog.watch("no event"):
        time.sleep(CALM_SECONDS)
    assert blog.experiences["no event"].longest_wait < SLOW_SECONDS, "this machine is too busy for the test"


def release_good_code(blog, number, uploads):
    blog.write_release(number)
    run_watched(blog, f"release {number}", "up", restarts="wordpress@2")
    blog.assert_serves(number, uploads)


def roll_back(blog, number, uploads):
    run_watched(blog, "a rollback", "rollback", restarts="wordpress@2")
    blog.assert_serves(number, uploads)


def assert_up_is_undone(blog, event, number, uploads):
    """Require that `up` fails, and that only WordPress is replaced: in the end by the release ``number``."""
    failed = run_watched(blog, event, "up", restarts="wordpress@2", status=5)
    blog.assert_serves(number, uploads)
    blog.write_release(number)
    return failed


def release_code_that_throws(blog, number, uploads):
    blog.write_release(number + 1, throws=True)
    failed = assert_up_is_undone(blog, "a release that throws", number, uploads)
    headline, first_log, *_ = failed.err[failed.err.index("overweave: ") :].splitlines()
    assert "the release of wordpress fails, because it answers 500" in headline, failed
    assert first_log.strip().startswith("wordpress | "), failed
    assert ("no prices" in failed.err, "Connection refused" in failed.err) == (True, False), failed
    blog.run("check").ok()


def release_container_that_exits(blog, number, uploads):
    blog.write_release(number + 1, migration="echo no such column >&2; exit 3")
    assert "no such column" in assert_up_is_undone(blog, "a release that exits", number, uploads).err


def release_wrong_setting(blog, number, uploads):
    blog.write({".env": f"{VARIABLES}DB_NAME=wordpres\n"})
    assert_up_is_undone(blog, "a typo in the database's name", number, uploads)
    blog.write({".env": VARIABLES})


def edit_proxy(blog):
    blog.write({"nginx.conf": NGINX_SETTINGS.replace("listen 80;", "listen 80; add_header Edited yes;")})
    run_watched(blog, "an edit of nginx's settings", "up", restarts="nginx@1")
    assert "Edited: yes" in blog.fetch("/", "--include")


def mistype_proxy(blog):
    settings = (blog.folder / "nginx.conf").read_text()
    blog.write({"nginx.conf": settings.replace("proxy_pass", "proxy_pas")})
    failed = run_watched(blog, "a typo in nginx's settings", "up", restarts="", status=5)
    assert 'unknown directive "proxy_pas"' in failed.err, failed
    blog.write({"nginx.conf": settings})


def restart_database(blog):
    run_watched(blog, "a restart of the database", "restart", "db", restarts="db@3")


def update_and_move_database(blog):
    blog.write({".env": f"{VARIABLES}DB_ZONE=Etc/UTC\n"})
    run_watched(blog, "an update of the database", "up", restarts="db@3")
    move = "up", *blog.place(db=1), "--move-data"
    run_watched(blog, "a move of the database", *move, restarts="db@3 db@1")


def release_code_that_rewrites_uploads_and_throws(blog, number, uploads):
    """The former release may not understand the files any more, so the user decides."""
    blog.write_release(number + 1, throws=True, migration=f"find {UPLOADS} -name doomed.txt -exec rm {{}} +")
    blog.publish("doomed")
    failed = blog.run("up", "--yes")
    assert failed.status == 5, failed
    assert blog.fetch("/", "--no-fail", "-o", "/dev/null", "-w", "%{http_code}") == "500"
    assert "is back at" not in failed.said, failed
    command, *_ = re.findall("`overweave (rollback.*?)`", " ".join(failed.said.split()))
    blog.type(*shlex.split(command), *(() if " -H " in command else blog.hosts), "--yes").ok()
    blog.assert_serves(number, uploads)


def live_through_changes(blog):
    """Make each change that no visitor may notice. Release 1 serves in the end; return its uploads."""
    uploads = {"apples": blog.publish("apples")}
    release_good_code(blog, 2, uploads)
    uploads["pears"] = blog.publish("pears")
    roll_back(blog, 1, uploads)
    release_code_that_throws(blog, 1, uploads)
    # The editor is still logged in, and the old code can still write.
    uploads["plums"] = blog.publish("plums")
    release_container_that_exits(blog, 1, uploads)
    release_wrong_setting(blog, 1, uploads)
    edit_proxy(blog)
    mistype_proxy(blog)
    restart_database(blog)
    update_and_move_database(blog)
    blog.assert_serves(1, uploads)
    return uploads


@pytest.mark.long
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_no_call_fails_and_broken_releases_are_undone_with_uploads_and_posts_kept(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = Blog(bed)
        blog.start(f"--backend={backend}")
        assert_machine_keeps_up(blog)
        uploads = live_through_changes(blog)
        blog.assert_no_call_has_failed()
        release_code_that_rewrites_uploads_and_throws(blog, 1, uploads)


def change_stand_in_blog(bed, backend):
    """The short form, which CI runs on the hosts of its test of a stock nginx."""
    blog = StandInBlog(bed)
    blog.start(f"--backend={backend}")
    uploads = {"apples": blog.publish("apples")}
    release_good_code(blog, 2, uploads)
    release_code_that_throws(blog, 2, uploads)
    edit_proxy(blog)
    restart_database(blog)
    blog.assert_no_call_has_failed()
