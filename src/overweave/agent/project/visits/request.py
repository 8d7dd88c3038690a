"""Makes one visit. It goes to an address of this host, whatever names, redirects or proxy variables say.

It does without http.client, which has no limit on a response's time or size, refuses more than 100 headers,
and takes both a torn head and 103 Early Hints for the answer.
"""

from __future__ import annotations

import re
import socket
import time

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.record_json import is_ip
from overweave.agent.model.visits import (
    HUNG_UP,
    REFUSED,
    TLS_FAILURE,
    UNREACHABLE,
    Answer,
    Visit,
    format_authority,
)

from .certificates import lacks_name, read_validity

USER_AGENT = "Overweave-visit"
VISIT_SECONDS, MAX_BYTES = 10.0, 256 * 1024
"""For the whole visit, and the whole response."""
BODY_SECONDS = 0.3
"""How long a body that nobody looks at is read. Servers log an error if a client hangs up at once."""
STATUSES_WITHOUT_BODY = (204, 304)
STATUS_LINE = re.compile(rb"HTTP/\d(?:\.\d)? ([1-9]\d\d)\b")
END_OF_HEAD = re.compile(rb"\n\r?\n")
LENGTH = re.compile(rb"\ncontent-length:[ \t]*(\d{1,18})")
CHUNKED = re.compile(rb"\ntransfer-encoding:[ \t]*chunked")
CHUNK_SIZE = re.compile(rb"(?:\r\n)?([0-9a-fA-F]{1,8})[^\n]{0,200}\n")
SERVER = re.compile(rb"\nserver:[ \t]*([a-z]{1,20})")
PROXY_LINE = b"PROXY UNKNOWN\r\n"
"""The header of the PROXY protocol that claims no address."""
MISUNDERSTOOD = (0, 400, 501, 505)
"""The statuses of a server that takes this header for a request."""
NAME_ALERTS = ("unrecognized name", "alert internal error")
"""With these, servers end a handshake for which they have no certificate."""


class NoAnswer(Exception):
    """Its message is a predicate for the URL."""


def make_visit(visit: Visit, seconds: float = VISIT_SECONDS) -> Visit:
    """Return a visit with its answer, after ``seconds`` at the latest. A server that hangs up, or sends an
    empty page, gets further requests, which tell why."""
    deadline = time.monotonic() + seconds

    def ask(path: str = visit.path, *, has_proxy_line: bool = False, has_host: bool = True) -> Answer:
        exchange = Exchange(visit._replace(path=path), deadline, has_proxy_line, has_host)
        return _run_exchange(exchange, seconds)

    answer = ask(has_proxy_line=visit.answer.needs_proxy_line)
    if answer.needs_proxy_line and answer.status in MISUNDERSTOOD:
        answer = ask()
    if answer.problem == HUNG_UP:
        other = ask(has_proxy_line=True)
        if other.status not in MISUNDERSTOOD:
            answer = other
        elif not visit.name and (_is_refused_by_nginx(other) or _is_refused_by_nginx(ask(has_host=False))):
            answer = answer._replace(wants_name=True)
    if answer.is_blank and visit.path != "/":
        # `respond /health 200` looks the same, in a site that has other pages.
        answer = answer._replace(is_blank=ask("/", has_proxy_line=answer.needs_proxy_line).is_blank)
    if not visit.name and (answer.is_blank or answer.problem.endswith(NAME_ALERTS)):
        answer = answer._replace(wants_name=True)
    return visit._replace(answer=answer)


def _is_refused_by_nginx(answer: Answer) -> bool:
    """Return whether nginx has answered a faulty request. If it hangs up on a good one, that is its
    `return 444`; other servers do so when their handler crashes."""
    return answer.status == 400 and answer.server in ("nginx", "openresty")


def _run_exchange(exchange: Exchange, seconds: float) -> Answer:
    try:
        exchange.run()
        problem = ""
    except NoAnswer as e:
        problem = str(e)
    except socket.timeout:
        problem = f"gives no answer within {seconds:g} s"
    except ConnectionRefusedError:
        problem = REFUSED
    except ConnectionError:
        problem = HUNG_UP
    except OSError as e:
        # Of an error of TLS, only the reason is short. Older Pythons have none for some alerts.
        reason = str(getattr(e, "reason", "") or "").lower().replace("_", " ")
        reason = reason or next((alert for alert in NAME_ALERTS if alert in str(e)), "")
        problem = f"{TLS_FAILURE}: {reason}" if reason else f"{UNREACHABLE}: {e.strerror or e}"
    finally:
        exchange.close()
    return exchange.answer._replace(problem=problem)


class Exchange:
    """A request and its response. ``answer`` has what is known so far."""

    def __init__(self, visit: Visit, deadline: float, has_proxy_line: bool, has_host: bool) -> None:
        self.answer = Answer(needs_proxy_line=has_proxy_line)
        self._visit, self._deadline, self._has_host = visit, deadline, has_host
        self._socket: socket.socket | None = None
        self._buffer, self._room = b"", MAX_BYTES

    def run(self) -> None:
        """Raises `NoAnswer` and `OSError`."""
        visit = self._visit
        self._connect()
        name = visit.name or ("localhost" if visit.is_on_all_addresses else visit.address)
        lines = (
            f"GET {visit.path} HTTP/1.1",
            *[f"Host: {format_authority(visit.scheme, name, visit.port)}"] * self._has_host,
            f"User-Agent: {USER_AGENT}",
            "Accept: */*",
            "Connection: close",
        )
        self._limit_time().sendall("\r\n".join((*lines, "", "")).encode())
        status, head = self._read_head()
        while status < 200:
            status, head = self._read_head()
        if not (visit.is_listed and visit.text):
            self._deadline = min(self._deadline, time.monotonic() + BODY_SECONDS)
        body, is_torn = (b"", False) if status in STATUSES_WITHOUT_BODY else self._read_body(head)
        # A browser shows no such page. It follows a redirect without reading on.
        if is_torn and status < 300:
            raise NoAnswer(f"answers {status}, and breaks off before the end of the page")
        server = found[1].decode() if (found := SERVER.search(head)) else ""
        # What Caddy passes on names its type, or a second server.
        is_bare = (
            b"\ncontent-length: 0\r" in head and b"\ncontent-type:" not in head and b"\nvia:" not in head
        )
        self.answer = self.answer._replace(
            status=status,
            has_text=visit.text.encode() in body,
            server=server,
            is_blank=status == 200 and is_bare and SERVER.findall(head) == [b"caddy"],
        )

    def close(self) -> None:
        if self._socket:
            self._socket.close()

    def _connect(self) -> None:
        visit = self._visit
        loopback = "::1" if ":" in visit.address else "127.0.0.1"
        address = loopback if visit.is_on_all_addresses else visit.address
        if not is_ip(address):
            raise NoAnswer("is not bound to an address")
        if visit.caller:
            with enter_namespace(visit.namespace):
                self._socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
            self._socket.bind((visit.caller, 0))
            self._limit_time().connect(("127.0.0.1", visit.inner_port))
        else:
            self._socket = socket.socket(get_address_family(address), socket.SOCK_STREAM)
            self._limit_time().connect((address, visit.port))
        if self.answer.needs_proxy_line:
            self._limit_time().sendall(PROXY_LINE)
        if visit.scheme == "https":
            self._begin_tls()

    def _begin_tls(self) -> None:
        try:
            # Imported late: some hosts' Python lacks it.
            import ssl
        except ImportError:
            raise NoAnswer("can't be visited, because the host's Python has no ssl module") from None
        # The peer is a port of this host, and gets no secret. Its certificate is often a private one.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        try:
            secured = context.wrap_socket(self._limit_time(), server_hostname=self._visit.name or None)
        except ssl.SSLEOFError:
            raise ConnectionResetError from None
        except ValueError:
            raise NoAnswer("has a name that TLS does not take") from None
        self._socket = secured
        certificate, name = secured.getpeercert(binary_form=True) or b"", self._visit.name
        expiry, lifetime = read_validity(certificate)
        is_wrong = bool(name) and not is_ip(name) and lacks_name(certificate, name)
        self.answer = self.answer._replace(expiry=expiry, lifetime=lifetime, lacks_name=is_wrong)

    def _limit_time(self) -> socket.socket:
        """Return the socket, on which the next call ends by the deadline."""
        assert self._socket
        if (left := self._deadline - time.monotonic()) <= 0:
            raise socket.timeout
        self._socket.settimeout(left)
        return self._socket

    def _receive(self) -> bool:
        """Add to the buffer. Return False at the end of the response, or of `MAX_BYTES`."""
        data = self._limit_time().recv(self._room) if self._room else b""
        self._buffer += data
        self._room -= len(data)
        return bool(data)

    def _read_head(self) -> tuple[int, bytes]:
        """Return the status and the headers, in lower case. What follows them stays in the buffer."""
        searched = 0
        while not (end := END_OF_HEAD.search(self._buffer, searched)):
            searched = max(0, len(self._buffer) - 2)
            if not b"HTTP/".startswith(self._buffer[:5]):
                break
            if not self._receive():
                raise ConnectionResetError if self._room else NoAnswer("sends headers without end")
        if not (end and (line := STATUS_LINE.match(self._buffer))):
            raise NoAnswer("answers, but not in HTTP")
        head, self._buffer = self._buffer[: end.end()], self._buffer[end.end() :]
        return int(line[1]), head.lower()

    def _read_body(self, head: bytes) -> tuple[bytes, bool]:
        """Return as much of the body as arrives in time, and whether the server has cut it short."""
        length, is_chunked = LENGTH.search(head), CHUNKED.search(head)
        size = int(length[1]) if length and not is_chunked else MAX_BYTES
        has_hung_up = False
        try:
            while len(self._buffer) < size and not (is_chunked and self._buffer.endswith(b"\n0\r\n\r\n")):
                if not self._receive():
                    has_hung_up = self._room > 0
                    break
        except OSError as e:
            has_hung_up = isinstance(e, ConnectionError)
        if is_chunked:
            body, is_whole = join_chunks(self._buffer)
            return body, has_hung_up and not is_whole
        return self._buffer, has_hung_up and bool(length)


def join_chunks(data: bytes) -> tuple[bytes, bool]:
    """Return the content of a body in chunks, and whether its last chunk has come."""
    chunks, position = [], 0
    while (size := CHUNK_SIZE.match(data, position)) and int(size[1], 16):
        position = size.end() + int(size[1], 16)
        chunks.append(data[size.end() : position])
    return b"".join(chunks), bool(size)
