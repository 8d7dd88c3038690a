"""Visits to Debian's nginx and Caddy, on the loopback address."""

import contextlib
import socket
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from cryptography.hazmat.primitives import serialization
from tests.debian_programs import unpack_programs
from tests.unit.agent.project.visits.test_visit_request import make_certificate

from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import Visit
from overweave.agent.project.visits.request import make_visit
from overweave.agent.project.visits.visitor import make_visits
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock, wait_until

pytestmark = pytest.mark.kernel

NGINX = """\
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log access.log; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
  uwsgi_temp_path .; scgi_temp_path .; ssl_certificate site.pem; ssl_certificate_key site.pem;
  limit_req_zone $binary_remote_addr zone=visitor:1m rate=30r/m;
  limit_req_zone $server_port zone=all:1m rate=30r/m;
  server { listen unix:FOLDER/good; return 200 fine; }
  server { listen unix:FOLDER/fine; return 200 fine; }
  server { listen unix:FOLDER/bad; return 500; }
  upstream sticky { STICKY; server unix:FOLDER/good; server unix:FOLDER/fine; server unix:FOLDER/bad; }
  SERVERS
}
"""
PAGE = "location / { proxy_pass http://unix:FOLDER/good; }"


def is_open(port):
    with socket.socket() as caller:
        return not caller.connect_ex(("127.0.0.1", port))


@pytest.fixture
def serve(tmp_path_factory):
    """Return a function that starts a server, and returns a visit that has had an answer before."""
    folder = tmp_path_factory.mktemp("web")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    def start(settings, *command):
        text = settings.replace("LISTEN", f"listen 127.0.0.1:{port}").replace("PORT", str(port))
        (folder / "settings").write_text(text.replace("FOLDER", str(folder)))
        server = stack.enter_context(subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}))
        stack.callback(server.kill)
        wait_until(lambda: is_open(port), what="the server", seconds=30, clock=SystemClock(CancelFlag()))
        visit = Visit("shop", "web", "shop-web-1", "id", "0.0.0.0", port, port, "http", has_answered=True)
        return visit._replace(namespace="/proc/self/ns/net")

    start.folder = folder
    with contextlib.ExitStack() as stack:
        yield start


@pytest.fixture
def nginx(serve):
    key, certificate = make_certificate(datetime.now(UTC) + timedelta(days=90))
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (serve.folder / "site.pem").write_bytes(private + certificate.public_bytes(pem))
    command = unpack_programs("nginx", below="usr/sbin") / "nginx", "-e", "stderr", "-p", serve.folder
    return lambda servers, sticky="ip_hash": serve(
        NGINX.replace("SERVERS", servers).replace("STICKY", sticky), *command, "-c", "settings"
    )


def sample(visit, replicas=3):
    return make_visits([visit], is_patient=True, replicas={"shop": replicas})[0]


def list_errors(visit):
    return [ailment.problem for _, ailment in judge_visits([make_visit(visit)], "a", 0) if ailment.is_error]


def test_samples_trip_no_visitors_limit(nginx, serve):
    visit = nginx(f"server {{ LISTEN; limit_req zone=visitor burst=5 nodelay; {PAGE} }}")
    assert [sample(visit).answer.status for _ in range(3)] == [200] * 3
    assert '" 503 ' not in (serve.folder / "access.log").read_text()
    # The host's own address may be over the limit.
    assert [make_visit(visit).answer.status for _ in range(10)][-1] == 503
    assert sample(visit).answer.status == 200


def test_limit_for_all_visitors_is_no_fault(nginx):
    assert sample(nginx(f"server {{ LISTEN; limit_req zone=all burst=5 nodelay; {PAGE} }}")).is_passed


@pytest.mark.parametrize("sticky", ["hash $remote_addr", "ip_hash"])
def test_samples_reach_the_bad_replica_behind_a_sticky_proxy(nginx, sticky):
    visit = nginx("server { LISTEN; location / { proxy_pass http://sticky; } }", sticky)
    assert sample(visit, replicas=20).answer.status == 500


def test_server_that_admits_no_other_address_passes(nginx):
    visit = nginx(f"server {{ LISTEN; allow 127.0.0.1; deny all; {PAGE} }}")
    assert sample(visit._replace(is_listed=True)).is_passed


def test_server_that_rejects_the_name_gets_no_samples(nginx, serve):
    assert sample(nginx("server { LISTEN; return 400; }")).is_misdirected
    assert (serve.folder / "access.log").read_text().count("Overweave-visit") == 1


@pytest.mark.parametrize(
    ("scheme", "default"),
    [("http", "; return 444"), ("https", " ssl; return 444"), ("https", " ssl; ssl_reject_handshake on")],
)
def test_server_may_turn_away_all_but_its_name(nginx, scheme, default):
    servers = f"server {{ LISTEN{default}; }} server {{ LISTEN; server_name shop.test; {PAGE} }}"
    visit = nginx(servers)._replace(scheme=scheme)
    assert list_errors(visit) == list_errors(visit._replace(name="shop.test")) == []
    assert list_errors(visit._replace(name="lost.test"))


@pytest.mark.parametrize(("scheme", "word"), [("http", ""), ("https", "ssl")])
def test_port_that_wants_the_proxy_protocol_is_visited_with_it(nginx, scheme, word):
    visit = nginx(f"server {{ LISTEN {word} proxy_protocol; {PAGE} location /bad {{ return 502; }} }}")
    visit = visit._replace(scheme=scheme)
    assert [sample(visit._replace(path=path)).answer.status for path in ("/", "/bad")] == [200, 502]


def test_site_that_caddy_lacks_is_no_answer(serve):
    settings = """\
{
  admin off
  default_bind 127.0.0.1
}
http://shop.test:PORT {
  respond /health 200
  respond / hello
}
"""
    caddy = unpack_programs("caddy") / "caddy"
    visit = serve(settings, caddy, "run", "--adapter=caddyfile", "--config=settings")
    assert list_errors(visit) == []
    for path in ("/", "/health"):
        listed = visit._replace(is_listed=True, path=path, statuses=(200,))
        assert list_errors(listed._replace(name="shop.test")) == []
        assert "as Caddy does if it has no such site" in list_errors(listed._replace(name="lost.test"))[0]
    assert list_errors(visit._replace(name="lost.test", proxy="caddy-docker-proxy"))
