"""The plan's warning of a host that gives containers an HTTP proxy."""

import json
from dataclasses import replace

import pytest
from tests.unit.inventory.test_compose import MAIN
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.agent.runtime.client_settings import read_proxy_exemptions
from overweave.agent.runtime.engine import SOCKET

PROXY = {"httpProxy": "http://user:secret@proxy:3128"}


@pytest.mark.parametrize(
    ("config", "exemptions"),
    [
        ({"auths": {}}, None),
        ({"proxies": None}, None),
        ({"proxies": {"default": {"noProxy": "db"}}}, None),
        ({"proxies": {"default": PROXY}}, []),
        (
            {"proxies": {"default": {"HTTPSProxy": "p", "noproxy": "db, .example.com"}}},
            ["db", ".example.com"],
        ),
        ({"proxies": {"tcp://other:2376": PROXY}}, None),
        ({"proxies": {"default": PROXY, f"unix://{SOCKET}": {}}}, None),
        ([], None),
    ],
)
def test_exemptions_are_those_that_docker_would_use(tmp_path, config, exemptions):
    (tmp_path / ".docker").mkdir()
    (tmp_path / ".docker/config.json").write_text(json.dumps(config))
    assert read_proxy_exemptions(str(tmp_path)) == exemptions


@pytest.mark.parametrize(
    ("settings", "exemptions", "missing"),
    [
        ("", None, ""),
        ("", [], "api,web"),
        ("", ["localhost", "API:80"], "web"),
        ("", ["api", "web"], ""),
        ("", ["*"], ""),
        ("environment: [NO_PROXY=api]", [], "web"),
        ("network_mode: none", [], ""),
    ],
)
def test_plan_names_the_services_that_no_proxy_lacks(tmp_path, settings, exemptions, missing):
    files = {MAIN: f"services: {{api: {{image: x}}, web: {{image: x, {settings}}}}}"}
    states = {"a": replace(make_host("api", "web"), proxy_exemptions=exemptions)}
    fixes = [found.fix for found in plan_for_states(read_files(tmp_path, files), states).warnings]
    assert [fix.split("`")[1] for fix in fixes] == ([missing] if missing else [])
