"""--save-inventory adds a project to an inventory, and changes nothing else."""

from __future__ import annotations

import pytest

from overweave.cli.execution.saved_inventory import add_to_inventory
from overweave.core.compose import ComposeSource
from overweave.core.errors import UsageError
from overweave.inventory.load import load_fleet, parse_fleet

HOSTS = "hosts: [a, b]\n"
WANTED = parse_fleet(HOSTS)


@pytest.fixture
def shop(tmp_path):
    for name in ("shop", "edge"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "compose.yaml").write_text("services: {web: {image: x}}")
    return ComposeSource(tmp_path / "shop", project="shop")


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("hosts: [a, b]", f"{HOSTS}\ncompose:\n  - file: shop\n    project: shop\n"),
        (f"{HOSTS}compose:\n- edge\n", f"{HOSTS}compose:\n- edge\n- file: shop\n  project: shop\n"),
        (
            f"compose: # ours\n\n  - file: edge\n# note\n    project: edge\n\n# all\n{HOSTS}",
            "compose: # ours\n\n  - file: edge\n# note\n    project: edge\n"
            f"  - file: shop\n    project: shop\n\n# all\n{HOSTS}",
        ),
    ],
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_project_is_added_once_and_all_lines_stay(tmp_path, shop, text, wanted, newline):
    path = tmp_path / "fleet.yml"
    path.write_text(f"---\n{text}", newline=newline)
    path.chmod(0o600)
    assert add_to_inventory(path, [shop], WANTED) == [shop]
    assert add_to_inventory(path, [shop], WANTED) == []
    assert path.read_bytes().decode() == f"---\n{wanted}".replace("\n", newline)
    assert (load_fleet(path).compose[-1], path.stat().st_mode & 0o777) == (shop, 0o600)


@pytest.mark.parametrize(
    "text", [f"{HOSTS}compose: [edge]\n", '{"hosts": ["a", "b"]}', "[web]\na\nb\n", "hosts: [a, c]\n"]
)
def test_inventory_of_another_style_or_fleet_stays_as_it_is(tmp_path, shop, text):
    path = tmp_path / "fleet.yml"
    path.write_text(text)
    with pytest.raises((ValueError, UsageError), match=r"is not written as|has other hosts|for Ansible"):
        add_to_inventory(path, [shop], WANTED)
    assert path.read_text() == text
