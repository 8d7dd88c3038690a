"""One visit, against real servers on the loopback address."""

import contextlib
import socket
import ssl
import threading
import time
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from overweave.agent.model.visits import Visit
from overweave.agent.project.visits.certificates import lacks_name, read_validity
from overweave.agent.project.visits.request import MAX_BYTES, make_visit

OK = b"HTTP/1.1 200 OK\r\n"


@contextlib.contextmanager
def serve(respond, context=None):
    """Yield a visit to a server that takes one connection, and the list that gets its request."""
    requests = []

    def answer(listener):
        with contextlib.suppress(OSError):
            connection = listener.accept()[0]
            listener.close()
            with context.wrap_socket(connection, server_side=True) if context else connection as client:
                requests.append(client.recv(4096).decode("latin-1"))
                respond(client)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (thread := threading.Thread(target=answer, args=(listener,))).start()
        port = listener.getsockname()[1]
        yield Visit("shop", "web", "shop-web-1", "id", "0.0.0.0", port, 80, "http"), requests
        thread.join()


def send(*parts):
    return lambda client: [client.sendall(part) for part in parts]


def send_forever(head, part, pause=0.0):
    def respond(client):
        client.sendall(head)
        while True:
            client.sendall(part)
            time.sleep(pause)

    return respond


def make_certificate(end, issuer="shop"):
    key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, "shop")]
    start = datetime(2020, 1, 1, tzinfo=UTC)
    return key, x509.CertificateBuilder(*names, key.public_key(), 1, start, end).sign(key, hashes.SHA256())


def test_visit_names_itself_and_stays_on_the_host(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as elsewhere:
        url = f"http://127.0.0.1:{elsewhere.getsockname()[1]}/"
        monkeypatch.setenv("http_proxy", url)
        with serve(send(f"HTTP/1.1 302 Found\r\nLocation: {url}\r\n\r\n".encode())) as (visit, requests):
            made = make_visit(visit._replace(name="shop.invalid", path="/a?b"))
        elsewhere.setblocking(False)
        with pytest.raises(BlockingIOError):
            elsewhere.accept()
    assert (made.answer.status, made.is_answered) == (302, True)
    assert requests[0].startswith(
        f"GET /a?b HTTP/1.1\r\nHost: shop.invalid:{visit.port}\r\nUser-Agent: Overweave-visit\r\n"
    )


@pytest.mark.parametrize(
    ("respond", "answer"),
    [
        (send(b"HTTP/1.0 502 Bad Gateway\n\n"), "answers 502"),
        (send(b"HTTP/1.1 103 Early Hints\r\n\r\n", OK, b"\r\n"), "answers 200"),
        (send(OK, b"Set-Cookie: a=b\r\n" * 300, b"\r\n"), "answers 200"),
        (send(OK, b"Cache-Tags: " + b"node " * 15000, b"\r\n\r\n"), "answers 200"),
        (send(OK, b"Server: ngi"), "closes the connection without an answer"),
        (send(), "closes the connection without an answer"),
        (send(b"220 mail ESMTP\r\n"), "answers, but not in HTTP"),
        (send(b"HTTP/1.1 \x1b[2J\r\n\r\n"), "answers, but not in HTTP"),
        (send_forever(OK, b"X: y\r\n" * 1000), "sends headers without end"),
        (send_forever(b"", b"HTTP/1.1 100 Continue\r\n\r\n" * 1000), "sends headers without end"),
        (send_forever(OK + b"\r\n", b"x" * 65536), "answers 200"),
        (send_forever(OK + b"\r\n", b"data: 1\n\n", 0.05), "answers 200"),
    ],
)
def test_visit_ends_whatever_the_server_sends(respond, answer):
    with serve(respond) as (visit, _):
        assert make_visit(visit, 60).describe_answer() == answer


@pytest.mark.parametrize(
    ("response", "is_answered"),
    [
        (OK + b"Content-Length: 9\r\n\r\nWel", False),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n3\r\nWel\r\n", False),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n", True),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\nW\r\n0\r\nTrailer: x\r\n\r\n", True),
        (OK + b"Content-Length: 9999999\r\n\r\n" + b"x" * MAX_BYTES, True),
        (b"HTTP/1.1 204 No Content\r\nContent-Length: 9\r\n\r\n", True),
    ],
    ids=["length", "chunks", "no chunk", "trailer", "beyond the limit", "no body"],
)
def test_page_that_breaks_off_is_no_answer(response, is_answered):
    with serve(send(response)) as (visit, _):
        made = make_visit(visit._replace(is_listed=True, text="Welcome"))
    assert (made.is_answered, "breaks off" in made.describe_answer()) == (is_answered, not is_answered)


def test_deadline_is_for_the_whole_visit():
    with serve(send_forever(OK, b"x", 0.02)) as (visit, _):
        assert make_visit(visit, 0.3).describe_answer() == "gives no answer within 0.3 s"


def test_closed_port_refuses_the_visit():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        visit = Visit("shop", "web", "", "", "127.0.0.1", bound.getsockname()[1], 80, "http")
        assert make_visit(visit).describe_answer() == "refuses the connection"


@pytest.mark.parametrize(
    ("body", "mismatch"),
    [
        (b"Transfer-Encoding: chunked\r\n\r\n3\r\nWel\r\n4;x\r\ncome\r\n0\r\n\r\n", ""),
        (b"Content-Length: 7\r\n\r\nWelcome", ""),
        (b"X: Welcome\r\n\r\n", "answers 200 without the text 'Welcome'"),
        (b"\r\n" + b"x" * MAX_BYTES + b"Welcome", "answers 200 without the text 'Welcome'"),
    ],
    ids=["chunks", "length", "header", "beyond the limit"],
)
def test_listed_text_is_looked_for_in_the_body(body, mismatch):
    with serve(send(OK, body)) as (visit, _):
        assert make_visit(visit._replace(is_listed=True, text="Welcome")).describe_mismatch() == mismatch


def test_https_visit_sends_the_name_and_reads_an_untrusted_certificate(tmp_path):
    key, certificate = make_certificate(end := datetime(2021, 3, 4, 5, 6, 7, tzinfo=UTC))
    pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
    (path := tmp_path / "site.pem").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain) + certificate.public_bytes(pem)
    )
    context, names = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    context.load_cert_chain(path)
    context.sni_callback = lambda client, name, context: names.append(name)
    with serve(send(OK, b"\r\n"), context) as (visit, _):
        answer = make_visit(visit._replace(scheme="https", name="shop.invalid")).answer
    assert (answer.status, answer.expiry, answer.lifetime, names) == (
        200,
        end.timestamp(),
        0,
        ["shop.invalid"],
    )


def test_https_visit_to_plain_http_says_so():
    with serve(send(b"HTTP/1.1 400 Bad Request\r\n\r\n")) as (visit, _):
        assert make_visit(visit._replace(scheme="https")).describe_answer().startswith("fails in TLS: ")


def test_validity_is_read_in_both_forms_of_time_and_never_raises():
    end = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(days=20000)
    data = make_certificate(end, issuer="authority")[1].public_bytes(serialization.Encoding.DER)
    assert read_validity(data) == (end.timestamp(), 20000 * 86400)
    assert {read_validity(data[:length]) for length in range(60)} == {(0, 0)}


def test_certificate_must_list_the_name_if_it_lists_any():
    key, plain = make_certificate(end := datetime(2040, 1, 1, tzinfo=UTC))
    names = x509.SubjectAlternativeName([x509.DNSName("Shop.test"), x509.DNSName("*.cdn.test")])
    data = (
        x509.CertificateBuilder(
            plain.issuer, plain.subject, key.public_key(), 1, end - timedelta(days=9), end
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(names, critical=True)
        .sign(key, hashes.SHA256())
        .public_bytes(serialization.Encoding.DER)
    )
    asked = ("shop.test", "a.cdn.test", "www.shop.test", "cdn.test", "a.b.cdn.test")
    assert [lacks_name(data, name) for name in asked] == [False, False, True, True, True]
    assert not lacks_name(plain.public_bytes(serialization.Encoding.DER), "other.test")
    assert not any(lacks_name(data[:length], "other.test") for length in range(150))
