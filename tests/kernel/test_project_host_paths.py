"""No service gets an empty folder for a mounted path that another host has."""

import json

import pytest
from tests.kernel.test_project_data import Shop

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def write_server(shop, *volumes):
    shop.folder.mkdir(exist_ok=True)
    services = {"server": {"image": "server", "volumes": volumes}}
    (shop.folder / "compose.yaml").write_text(json.dumps({"services": services}))


@pytest.mark.parametrize(("hosts", "preparation"), [("a,b", ":"), ("b", ":"), ("a,b", "mkdir /mnt/zone")])
def test_first_start_is_refused_where_a_file_of_another_host_is_missing(shop, hosts, preparation):
    shop.a.do("echo UTC > /mnt/zone")
    shop.b.do(preparation)
    write_server(shop, "/mnt/zone:/etc/timezone:ro")
    refusal = shop.refuse(f"--place=server={hosts}")
    assert "b: service server mounts the file /mnt/zone, which a has and this host lacks" in refusal
    shop.b.do("rm -rf /mnt/zone; echo UTC > /mnt/zone")
    assert shop.type(f"up --place=server={hosts}").is_healthy


def test_new_mount_of_a_running_service_is_refused_likewise(shop):
    shop.a.do("echo UTC > /mnt/zone")
    write_server(shop)
    shop.type("up --place=server=a,b")
    write_server(shop, "/mnt/zone:/etc/timezone:ro")
    assert "b: service server mounts the file /mnt/zone" in shop.refuse()


def test_folder_that_only_one_of_the_hosts_has_may_be_empty_once_it_exists(shop):
    shop.a.do("mkdir /mnt/certs; touch /mnt/certs/key")
    write_server(shop, "/mnt/certs:/certs:ro", "/mnt/nowhere:/nowhere:ro")
    refusal = shop.refuse("--place=server=a,b")
    assert ("`mkdir -p /mnt/certs` there" in refusal, "nowhere" in refusal) == (True, False)
    shop.b.do("mkdir -p /mnt/certs")
    assert shop.type("up --place=server=a,b").is_healthy
