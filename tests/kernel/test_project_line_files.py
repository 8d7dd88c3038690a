"""Env files and label files as people save them give the values of a clean one, or are refused."""

import pytest
from tests.kernel.test_project_data import Shop

from overweave.inventory.compose.text import ComposeError

pytestmark = pytest.mark.kernel

TEXT = "A=1\r\nB=café\r\n"


@pytest.fixture
def shop(project_hosts, tmp_path):
    (tmp_path / "shop").mkdir()
    return Shop(project_hosts, tmp_path / "shop")


@pytest.mark.parametrize(
    ("setting", "data", "cause"),
    [
        ("env_file: values", TEXT.encode("utf-16"), "values is in UTF-16"),
        ("label_file: values", TEXT.encode("utf-16-le"), "iconv -f UTF-16LE -t UTF-8"),
        ("env_file: values", TEXT.replace("\n", "").encode(), "only carriage returns"),
        ("env_file: [{path: values, format: raw}]", TEXT.encode("cp1252"), "line 2: this is not UTF-8"),
    ],
)
def test_file_that_compose_would_not_read_is_refused_with_the_cause(shop, setting, data, cause):
    (shop.folder / "compose.yaml").write_text(f"services: {{web: {{image: web, {setting}}}}}")
    (shop.folder / "values").write_bytes(data)
    with pytest.raises(ComposeError, match=cause):
        shop.plan()
    (shop.folder / "values").write_bytes(TEXT.encode("utf-8-sig"))
    assert shop.plan().plan


def test_projects_own_variables_may_be_in_utf16(shop):
    (shop.folder / "compose.yaml").write_text("services: {web: {image: web, environment: [A, B]}}")
    (shop.folder / ".env").write_bytes(TEXT.encode("utf-16"))
    shop.type("up")
    assert shop.find(shop.a, "web").config["environment"] == {"A": "1", "B": "café"}


def test_hosts_own_env_file_in_utf16_is_refused(shop):
    (shop.folder / "compose.yaml").write_text("services: {web: {image: web, env_file: /mnt/values}}")
    shop.a.do("echo A=1 | iconv -t UTF-16 > /mnt/values")
    assert "a: service web needs /mnt/values in UTF-8" in shop.refuse()
