"""While a service stops in order to start again, its callers wait instead of failing."""

from __future__ import annotations

import pytest
from tests.lab.blog import NGINX_SETTINGS, StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed

pytestmark = pytest.mark.lab


def run_unseen(blog, event, *words, status=0):
    with blog.watch(event, calls_per_second=5) as seen:
        outcome = blog.run(*words, "--yes")
    assert outcome.status == status, outcome
    assert not seen.failures, seen.describe()
    return outcome


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_no_call_fails(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = StandInBlog(bed)
        blog.start(f"--backend={backend}")
        blog.write_release(2, migration="sleep 3")
        run_unseen(blog, "a release", "up")
        run_unseen(blog, "its rollback", "rollback")
        blog.write_release(3, throws=True)
        run_unseen(blog, "a release that throws", "up", status=5)
        blog.write_release(4, migration="exit 3")
        run_unseen(blog, "a release that crashes", "up", status=5)
        blog.write_release(1)
        blog.write({"nginx.conf": NGINX_SETTINGS + "# edited\n"})
        run_unseen(blog, "an edit of nginx's settings", "up")
        run_unseen(blog, "a restart of the database", "restart", "db")
        run_unseen(blog, "a move of the database", "up", *blog.place(db=1), "--move-data")
        blog.run("check").ok()
