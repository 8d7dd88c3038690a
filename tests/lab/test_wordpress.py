"""A broken release of a vendor's WordPress is undone by itself, with no inventory and no health check."""

from __future__ import annotations

import re
import shlex

import pytest
from tests.lab.blog import UPLOADS, VARIABLES, Blog, StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed

pytestmark = pytest.mark.lab

OUTAGE_SECONDS = 60
"""20 s for the verdict on a steady 500, and two replacements of the container."""


def assert_up_is_undone(blog, event, number, uploads):
    """Require that `up` fails, and that only WordPress is replaced: in the end by the release ``number``."""
    with blog.watch(event) as seen, blog.expect_restarts("wordpress@2"):
        failed = blog.run("up", "--yes")
        assert failed.status == 5, failed
        blog.assert_serves(number, uploads)
    assert any("500" in call.result for call in seen.failures), seen.describe()
    assert seen.outage_seconds < OUTAGE_SECONDS, seen.describe()
    return failed


def release_code_that_throws(blog, number, uploads):
    blog.write_release(number + 1, throws=True)
    failed = assert_up_is_undone(blog, "a release that throws", number, uploads)
    headline, first_log, *_ = failed.err[failed.err.index("overweave: ") :].splitlines()
    assert "the release of wordpress fails" in headline, failed
    assert first_log.strip().startswith("wordpress | "), failed
    assert ("no prices" in failed.err, "Connection refused" in failed.err) == (True, False), failed
    blog.run("check").ok()


def release_wrong_setting(blog, number, uploads):
    blog.write_release(number)
    blog.write({".env": f"{VARIABLES}DB_NAME=wordpres\n"})
    assert_up_is_undone(blog, "a typo in the database's name", number, uploads)
    blog.write({".env": VARIABLES})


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


@pytest.mark.long
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_broken_releases_of_wordpress_are_undone_with_uploads_and_posts_kept(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = Blog(bed)
        blog.start(f"--backend={backend}")
        uploads = {"apples": blog.publish("apples")}

        blog.write_release(2)
        with blog.watch("a good release"), blog.expect_restarts("wordpress@2"):
            blog.run("up", "--yes").ok()
        blog.assert_serves(2, uploads)

        uploads["pears"] = blog.publish("pears")
        release_code_that_throws(blog, 2, uploads)
        # The editor is still logged in, and the old code can still write.
        uploads["plums"] = blog.publish("plums")
        release_wrong_setting(blog, 2, uploads)
        release_code_that_rewrites_uploads_and_throws(blog, 2, uploads)


def release_stand_in_that_throws(bed, backend):
    """The short form, which CI runs on the hosts of its test of a stock nginx."""
    blog = StandInBlog(bed)
    blog.start(f"--backend={backend}")
    release_code_that_throws(blog, 1, {"apples": blog.publish("apples")})
