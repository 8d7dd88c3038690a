"""Which ports get a visit, under which names, and what the rule makes of the answers."""

import pytest

from overweave.agent.model.host_health import CERTIFICATE, UNANSWERED, UNEXPECTED
from overweave.agent.model.placement import make_empty_settings
from overweave.agent.model.programs import ROUTERS
from overweave.agent.model.visit_health import DAY_SECONDS, judge_visits
from overweave.agent.model.visits import HUNG_UP, Answer, ListedVisit, Route, Site, Visit
from overweave.agent.project.visits.choice import Claim, VisitChooser
from overweave.agent.project.visits.entrances import Binding, Entrance, list_bindings
from overweave.agent.project.visits.protocols import find_checked_ports
from overweave.agent.project.visits.routes import list_routes
from overweave.agent.runtime.proxies import recognize_program

NOW = 1_800_000_000
WEB = Visit("shop", "web", "shop-web-1", "id", "0.0.0.0", 8081, 80, "http")
TRAEFIK = Entrance(
    "edge",
    "traefik",
    "edge-traefik-1",
    "id",
    [Binding("0.0.0.0", port, port) for port in (80, 443, 8080)],
    ["front"],
    proxy="traefik",
)


def make_entrance(port, inner_port, **fields):
    return Entrance("shop", "web", "shop-web-1", "id", [Binding("0.0.0.0", port, inner_port)], **fields)


def list_urls(entrance, claims=(), answered=(), **settings):
    chooser = VisitChooser({"shop": make_empty_settings() | settings}, claims, answered)
    return [visit.format_url("a") for visit in chooser.choose_visits(entrance)]


def judge(*visits):
    return [(ailment.check, ailment.is_error) for _, ailment in judge_visits(visits, "a", NOW)]


@pytest.mark.parametrize(
    ("port", "inner_port", "protocol", "urls"),
    [
        (8081, 80, "", ["http://a:8081/"]),
        (443, 8443, "", ["https://a/"]),
        (80, 3000, "", ["http://a/"]),
        (9000, 9000, "https", ["https://a:9000/"]),
        (9000, 9000, "", []),
        (5432, 5432, "", []),
        (8080, 5432, "", []),
        (80, 3306, "", []),
        (443, 1194, "", []),
        (8080, 8080, "grpc", []),
    ],
)
def test_only_ports_that_are_known_to_speak_http_are_visited(port, inner_port, protocol, urls):
    protocols = {"web": {str(inner_port): protocol}}
    assert list_urls(make_entrance(port, inner_port), protocols=protocols) == urls


def test_udp_and_the_second_family_get_no_visit():
    ports = [
        {"IP": address, "PublicPort": 443, "PrivatePort": 443, "Type": protocol}
        for address in ("0.0.0.0", "::")
        for protocol in ("tcp", "udp")
    ]
    assert list_bindings({"Ports": [*ports, {"PrivatePort": 80, "Type": "tcp"}]}) == [("0.0.0.0", 443, 443)]
    assert list_bindings({"Ports": ports[1::2]}) == []


@pytest.mark.parametrize(
    ("command", "ports"),
    [
        ("curl -f http://localhost:3000/health || exit 1", {3000: "http"}),
        ("wget -qO- https://127.0.0.1/", {443: "https"}),
        ("/usr/bin/curl -s localhost:$PORT/up", {4000: "http"}),
        ("curl http://$(hostname):${OTHER:-81}", {81: "http"}),
        ("python -c \"import urllib.request as u; u.urlopen('http://localhost:5000')\"", {5000: "http"}),
        ("curl http://localhost:$UNSET/", {}),
        ("curl http://api:3000/ http://localhost.example.com:3001/", {}),
        ("curl smtp://localhost:2525", {}),
        ("curl http://localhost:5432", {}),
        ("curl --socks5 localhost:1080 http://example.com", {}),
        ("curl -f http://[::1]:81 && mongosh localhost:27018", {81: "http"}),
        ("pg_isready -h localhost", {}),
    ],
)
def test_health_check_shows_the_ports_that_it_calls_over_http(command, ports):
    assert find_checked_ports(["CMD-SHELL", command], {"PORT": "4000"}) == ports


def test_service_in_the_host_network_is_visited_where_it_says_so():
    entrance = Entrance("shop", "web", "shop-web-1", "id", networks=["host"])
    assert list_urls(entrance) == []
    urls = list_urls(
        entrance._replace(checked={3000: "http"}), protocols={"web": {"81": "http", "25": "smtp"}}
    )
    assert urls == ["http://a:81/", "http://a:3000/"]


def test_site_stays_known_when_a_release_maps_its_port_to_a_wrong_one():
    chooser = VisitChooser({}, answered=[WEB.site])
    assert [visit.has_answered for visit in chooser.choose_visits(make_entrance(8081, 81))] == [True]
    assert [visit.has_answered for visit in chooser.choose_visits(make_entrance(8082, 80))] == [True]
    assert [visit.has_answered for visit in chooser.choose_visits(make_entrance(8082, 8080))] == [False]
    assert chooser.choose_visits(make_entrance(8081, 81)._replace(service="queue")) == []


def test_visits_can_be_turned_off():
    assert list_urls(make_entrance(80, 80), is_off=True) == []


@pytest.mark.parametrize(
    ("labels", "variables", "routes"),
    [
        ({"traefik.http.routers.a.rule": "Host(`A.test`) || Host(`b.test`)"}, {}, ["a.test/", "b.test/"]),
        ({"traefik.http.routers.a.rule": "Host(`a.test`) && PathPrefix(`/api`)"}, {}, ["a.test/api"]),
        ({"traefik.http.routers.a.rule": "Host(`a.test`) && !PathPrefix(`/api`)"}, {}, ["a.test/"]),
        ({"traefik.http.routers.a.rule": "Host(`a.test`)", "traefik.enable": "false"}, {}, []),
        ({"traefik.http.routers.a.rule": "HostRegexp(`.+`)"}, {}, []),
        ({"traefik.http.routers.a.rule": "Host(`a\r\nX: y`)"}, {}, []),
        ({"traefik.tcp.routers.a.rule": "HostSNI(`db.test`)"}, {}, []),
        (
            {"caddy": "a.test, http://b.test:80", "caddy_1": "*.test", "caddy.tls": "c"},
            {},
            ["a.test/", "b.test/"],
        ),
        ({}, {"VIRTUAL_HOST": "a.test, ~^b", "VIRTUAL_PATH": "/x"}, ["a.test/x"]),
    ],
)
def test_routes_are_read_from_labels(labels, variables, routes):
    assert [route.name + route.path for route in list_routes(labels, variables, [])] == routes


@pytest.mark.parametrize(
    ("rule", "routes"),
    [
        ("Host(`a`) && !(PathPrefix(`/admin`))", ["a/"]),
        ("(Host(`a`) && !(Path(`/x`) || PathPrefix(`/admin`)))", ["a/"]),
        ("Host(`a`) && PathPrefix(`/x`) || Host(`b`)", ["a/x", "b/"]),
        ("(Host(`a`) && Path(`/x`)) || (Host(`b`) && Path(`/y`))", ["a/x", "b/y"]),
        ("(Host(`a`) || Host(`b`)) && PathPrefix(`/x`)", ["a/x", "b/x"]),
        ('host(`a`) && PATHPREFIX("/x")', ["a/x"]),
        ("Host(`a`, `b`) && !Host(`b`)", ["a/"]),
        ("Host(`a`) && PathPrefix(`/x`) && !PathRegexp(`^/x/(b|c)`)", ["a/x"]),
        ("Host(`a`) && Method(`POST`)", []),
        ("PathPrefix(`/api`)", ["/api"]),
        ("(" * 4000 + "Host(`a`)", ["a/"]),
        (")) Host(`a`", []),
    ],
    ids=lambda value: str(value)[:50],
)
def test_path_is_one_that_traefiks_rule_matches(rule, routes):
    found = list_routes({"traefik.http.routers.a.rule": rule}, {}, [])
    assert [route.name + route.path for route in found] == routes


def test_proxies_are_recognized_by_their_images():
    images = ("traefik:v3", "nginxproxy/nginx-proxy:1.6", "prom/prometheus", "nginx")
    found = [recognize_program(image, {}, among=ROUTERS) for image in images]
    assert found == ["traefik", "nginx-proxy", "", ""]


def test_proxy_is_asked_for_the_names_on_its_networks():
    claims = [
        Claim("shop", "web", Route("traefik", "shop.test", "/", ["front"])),
        Claim("shop", "admin", Route("traefik", "admin.test", "/", ["back"])),
        Claim("shop", "blog", Route("caddy-docker-proxy", "blog.test", "/", ["front"])),
    ]
    assert list_urls(TRAEFIK, claims) == ["http://a:8080/", "http://shop.test/", "https://shop.test/"]
    # It was on the proxy's network when it answered.
    answered = [Site("shop", "admin", "https", "admin.test", "/", 443, 443)]
    assert list_urls(TRAEFIK, claims, answered)[3:] == ["https://admin.test/"]


def test_listed_visit_goes_to_the_publisher_of_its_port():
    listed = ListedVisit("https", "shop.test", 443, "/up", networks=["front"])
    claims = [Claim("shop", "web", Route("traefik", "shop.test", "/", ["front"]))]
    settings = {"shop": make_empty_settings() | {"listed": [list(listed)]}}
    visit = VisitChooser(settings, claims).choose_visits(TRAEFIK)[0]
    assert (*visit[:3], visit.format_url("a")) == ("shop", "web", "edge-traefik-1", "https://shop.test/up")
    for other in (listed._replace(networks=["back"]), listed._replace(project="shop")):
        assert "https://shop.test/up" not in list_urls(TRAEFIK, listed=[list(other)])


@pytest.mark.parametrize("answer", [Answer(502), Answer(problem="refuses the connection")])
def test_only_a_change_for_the_worse_is_an_error(answer):
    assert judge(WEB._replace(answer=answer, has_answered=True)) == [(UNANSWERED, True)]
    assert judge(WEB._replace(answer=answer)) == [(UNANSWERED, False)]


@pytest.mark.parametrize("status", [200, 302, 401, 404])
def test_login_page_or_redirect_is_an_answer(status):
    assert judge(WEB._replace(answer=Answer(status), has_answered=True)) == []


def test_lost_route_is_an_error_unless_it_has_moved_to_https():
    routed = WEB._replace(proxy="traefik", name="shop.test", answer=Answer(404, has_text=True))
    lost, secure = routed._replace(has_answered=True), routed._replace(scheme="https", answer=Answer(200))
    assert (judge(routed), judge(lost), judge(lost, secure)) == ([], [(UNANSWERED, True)], [])
    redirect = routed._replace(answer=Answer(301))
    assert judge(redirect, lost._replace(scheme="https")) == [(UNANSWERED, True)]


def test_server_that_wants_a_name_gets_no_warning_once_that_is_listed():
    listed = WEB._replace(is_listed=True, name="shop.test", answer=Answer(200))
    assert judge(WEB._replace(answer=Answer(problem="fails in TLS")), listed) == []


@pytest.mark.parametrize(
    ("statuses", "status", "found"),
    [((), 301, []), ((), 404, [(UNEXPECTED, True)]), ((401,), 401, []), ((200,), 302, [(UNEXPECTED, True)])],
)
def test_listed_visit_must_get_the_expected_status(statuses, status, found):
    assert judge(WEB._replace(is_listed=True, statuses=statuses, answer=Answer(status))) == found


@pytest.mark.parametrize(
    ("days", "lifetime", "found"),
    [
        (-1, 90, [(CERTIFICATE, True)]),
        (10, 90, [(CERTIFICATE, False)]),
        (10, 0, [(CERTIFICATE, False)]),
        (20, 90, []),
        (0.3, 0.5, []),
    ],
)
def test_certificate_of_a_listed_visit_is_judged(days, lifetime, found):
    answer = Answer(200, expiry=NOW + days * DAY_SECONDS, lifetime=lifetime * DAY_SECONDS)
    assert judge(WEB._replace(is_listed=True, answer=answer)) == found
    assert judge(WEB._replace(answer=answer)) == []


@pytest.mark.parametrize(("lifetime", "is_error"), [(90, True), (0, False)])
def test_certificate_of_another_name_is_an_error_unless_it_is_self_signed(lifetime, is_error):
    answer = Answer(200, expiry=NOW + 60 * DAY_SECONDS, lifetime=lifetime * DAY_SECONDS, lacks_name=True)
    assert judge(WEB._replace(is_listed=True, answer=answer)) == [(CERTIFICATE, is_error)]


@pytest.mark.parametrize(
    ("port", "path", "urls"),
    [
        (80, "/", ["http://shop.test/", "https://shop.test/"]),
        (80, "/style.css", ["http://shop.test/style.css", "http://shop.test/", "https://shop.test/"]),
        (81, "/", ["http://a/", "https://a/"]),
    ],
)
def test_no_visit_lacks_a_name_beside_one_that_has_it(port, path, urls):
    entrance = TRAEFIK._replace(project="shop", proxy="", bindings=TRAEFIK.bindings[:2])
    assert list_urls(entrance, listed=[list(ListedVisit("http", "shop.test", port, path))]) == urls


def test_server_may_begin_to_want_a_name_and_may_not_hang_up_otherwise():
    known = WEB._replace(has_answered=True)
    assert judge(known._replace(answer=Answer(problem=HUNG_UP, wants_name=True))) == [(UNANSWERED, False)]
    assert judge(known._replace(answer=Answer(problem=HUNG_UP))) == [(UNANSWERED, True)]
