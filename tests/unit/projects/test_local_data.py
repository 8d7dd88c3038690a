"""Of a writable mount, only the data of this machine's containers is left out."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.unit.inventory.test_compose import MAIN, write_files

from overweave.projects.reading.read import read_bundle

USER, CONTAINER = 1000, 999
LIST_AS_USER = f"""\
import json, os, sys
from pathlib import Path
from overweave.core.compose import ComposeSource
from overweave.inventory.compose.text import ComposeError
from overweave.projects.reading.read import read_bundle
source = ComposeSource(Path(sys.argv[1]))
read_bundle(source, ["a"])  # The user may be unable to import the modules.
os.setuid({USER})
try:
    print(json.dumps(sorted(*(m.tree for m in read_bundle(source, ["a"]).services["a"].mounts.values()))))
except ComposeError as e:
    print(json.dumps(e.hint))
"""


def write_project(folder, mount, names):
    text = f"services: {{a: {{image: x, volumes: ['{mount}']}}}}"
    return write_files(folder, {MAIN: text} | dict.fromkeys(names, ""))


@pytest.mark.parametrize(
    ("mount", "names", "shipped"),
    [
        (".:/app", ["main.py", "tmp/pgdata/PG_VERSION", "tmp/pgdata/base/1"], [".", MAIN, "main.py", "tmp"]),
        (".:/app", ["PG_VERSION"], [".", "PG_VERSION", MAIN]),
        ("./www:/data", ["www/page", "www/mysql/ibdata1", "www/mongo/WiredTiger"], [".", "page"]),
        ("./pg:/var/lib/postgresql", ["pg/.gitkeep", "pg/18/docker/PG_VERSION"], []),
        ("./pg:/pg", ["pg/PG_VERSION", "pg/postgresql.conf"], []),
    ],
)
def test_only_the_folder_of_a_database_is_left_out(tmp_path, mount, names, shipped):
    (found,) = read_bundle(write_project(tmp_path, mount, names), ["a"]).services["a"].mounts.values()
    assert sorted(found.tree) == shipped


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files to others")
@pytest.mark.parametrize(
    ("mount", "closed", "owner", "shipped"),
    [
        ("./www:/app", "www/own", CONTAINER, [".", "open", "page"]),
        ("./www:/data", "www/own/file", CONTAINER, [".", "own", "page"]),
        ("./www:/data", "www/own", 0, [".", "page"]),
        ("./www:/app", "www", 0, []),
        ("./www:/app", "www/own", 0, None),
        ("./www/own/file:/app/settings", "www/own/file", 0, None),
        ("./www:/data", "www/own/file", USER, None),
    ],
)
def test_unreadable_path_is_a_containers_or_an_error(mount, closed, owner, shipped):
    with tempfile.TemporaryDirectory() as top:
        folder = write_project(Path(top), mount, ["www/page", "www/open", "www/own/file"]).folder
        for path in (Path(top), *Path(top).rglob("*")):
            os.chown(path, owner if path in (folder / closed, folder / "www/open") else USER, USER)
        (folder / closed).chmod(0)
        found = json.loads(subprocess.check_output((sys.executable, "-c", LIST_AS_USER, folder)))
    assert found == shipped if shipped is not None else found.startswith("make it readable")
