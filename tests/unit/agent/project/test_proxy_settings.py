"""What the container has in which a proxy tests its settings."""

import pytest

from overweave.agent.model.proxy_checkers import Probe
from overweave.agent.project.one_offs.proxy_settings import describe_probe

PROBE = Probe(["/start.sh"], ["nginx", "-t"], is_like_start=True)


def test_it_has_the_services_privileges_and_none_of_its_routes():
    privileges = {"cap_drop": ["ALL"], "cap_add": ["CHOWN"], "sysctls": {"net.ipv4.ip_nonlocal_bind": "1"}}
    settings = describe_probe(privileges | {"labels": {"caddy": "a.example"}, "ports": [{}]}, {}, PROBE)
    assert privileges.items() <= settings.items()
    assert (settings["labels"], "ports" in settings) == ({"traefik.enable": "false"}, False)


@pytest.mark.parametrize(
    ("own", "of_image", "visible", "launcher"),
    [
        ({"A": "1"}, ["B=2"], {"A": "1"}, ""),
        ({"A": "1", "LETSENCRYPT_HOST": "b"}, [], {"A": "1"}, "env LETSENCRYPT_HOST=b"),
        ({}, ["VIRTUAL_HOST=~^a$"], {"VIRTUAL_HOST": ""}, "env VIRTUAL_HOST=~^a$$"),
        ({"VIRTUAL_HOST": "b"}, ["VIRTUAL_HOST=a"], {"VIRTUAL_HOST": ""}, "env VIRTUAL_HOST=b"),
        ({"VIRTUAL_HOST": ""}, ["VIRTUAL_HOST=a"], {"VIRTUAL_HOST": ""}, ""),
    ],
)
def test_only_its_process_has_the_variables_that_other_proxies_look_for(own, of_image, visible, launcher):
    settings = describe_probe({"environment": own}, {"Env": of_image}, PROBE)
    assert (settings["environment"], settings["entrypoint"]) == (visible, [*launcher.split(), "/start.sh"])
