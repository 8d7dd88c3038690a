"""nginx-proxy is still asked for a site after it and the site's service have been parted."""

import pytest
from tests.unit.projects.test_reliance import read_shop
from tests.unit.projects.test_up_plan import make_host

from overweave.agent.model.programs import NGINX_PROXY
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.project.visits.entrances import Entrance
from overweave.agent.project.visits.visitor import list_recorded_claims
from overweave.projects.visits.settings import make_visit_settings


@pytest.mark.parametrize(
    ("hosts", "project", "names"),
    [
        ({"proxy": ["a"], "web": ["b"]}, "shop", ["shop.test"]),
        ({"proxy": ["a", "b"], "web": ["b"]}, "shop", []),
        ({"proxy": ["a"], "second": ["b"], "web": ["b"]}, "shop", []),
        ({"web": ["b"]}, "by-hand", []),
    ],
)
def test_proxy_is_asked_for_a_service_of_another_host_unless_that_may_have_its_own(
    tmp_path, hosts, project, names
):
    proxy, web = "image: nginxproxy/nginx-proxy:1.6", "image: x, environment: ['VIRTUAL_HOST=${DOMAIN}']"
    bundle = read_shop(tmp_path, {".env": "DOMAIN=shop.test\n"}, proxy=proxy, second=proxy, web=web)
    settings, record = make_visit_settings(bundle, {"a": make_host()}, hosts, None), make_empty_record()
    record["placement"]["services"] = hosts
    entrance = Entrance(project, "proxy", "proxy-1", "id", proxy=NGINX_PROXY)
    claims = list_recorded_claims([entrance], {"shop": record}, {"shop": settings})
    assert [claim.route.name for claim in claims] == names
