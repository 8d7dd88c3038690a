"""Past the limits of its census, a service does not go back."""

import os

import pytest
from tests.kernel.test_project_undo import Blog

from overweave.agent.project.data.census import MAX_FOLDER_ENTRIES

pytestmark = pytest.mark.kernel


def test_service_with_too_many_files_in_a_folder_stays(project_hosts, tmp_path):
    blog = Blog(project_hosts, tmp_path / "shop").begin()
    for number in range(MAX_FOLDER_ENTRIES):
        # Links are made and deleted much faster than files.
        if number % 50_000 == 0:
            (first := blog.uploads / f"first-{number}").touch()
        os.link(first, f"{blog.uploads}/photo-{number}")
    (line,) = blog.fail(2)
    assert "web stays at the new version, because it has too many files to compare on b" in line
