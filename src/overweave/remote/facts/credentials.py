"""The secrets that give agents and engines access to the store, and the files on a host that only root can
read.

The operator's machine keeps none of them. Whoever can become root on the hosts can read them there.
"""

from __future__ import annotations

import json
import secrets
import uuid
from base64 import b64encode
from collections.abc import Iterable, Mapping
from dataclasses import field, replace

from overweave.core.command import Result, Secret, query_file
from overweave.core.frozen import frozen
from overweave.remote.stores.consul import FOLDER, SECRETS, TLS
from overweave.remote.stores.etcd import TRUSTED

from .docker_unit import query_engine_process
from .parsing import NONSENSE
from .question import asks

ENVIRONMENT = f"{FOLDER}/engine.env"
"""The file that docker.service reads with EnvironmentFile=."""
CA_FILE = f"{FOLDER}/authority.pem"
"""The fleet's CA with its key, on hosts with a server."""
OPERATOR = f"{FOLDER}/operator.token"
"""The management token alone, on hosts with a server, for scripts that run on the host."""
VARIABLE = "CONSUL_HTTP_TOKEN"
CERTIFICATE = "OVERWEAVE_CERTIFICATE"
"""This variable says which certificate an engine read when it started. Nothing else does."""
MODE = "600"

AGENT_RULES = 'node_prefix "" { policy = "write" }\nservice_prefix "" { policy = "read" }\n'
ENGINE_RULES = 'key_prefix "docker/" { policy = "write" }\nsession_prefix "" { policy = "write" }\n'


@frozen
class Credentials:
    """``gossip`` is the key that encrypts the gossip of the store's agents. An agent registers itself with
    the token ``agent``. ``engine`` gives access to the keys and sessions of engines, and ``management`` to
    everything. That one is None if it is unknown, as on hosts without a server."""

    gossip: Secret
    agent: Secret
    engine: Secret
    management: Secret | None = None

    @property
    def best(self) -> Secret:
        """The token that gives the most access."""
        return self.management or self.engine


def fresh() -> Credentials:
    """New random credentials."""
    key = b64encode(secrets.token_bytes(32)).decode()
    return Credentials(Secret(key), _token(), _token(), _token())


def resolve_credentials(
    of_hosts: Iterable[Credentials | None], otherwise: Credentials | None = None
) -> Credentials:
    """The credentials of a fleet, from those ``of_hosts``. The first complete ones win, because hosts without
    a server lack the management token. Whatever no host has comes from ``otherwise``, or is new."""
    known = [credentials for credentials in of_hosts if credentials is not None]
    best = next((credentials for credentials in known if credentials.management), known[0] if known else None)
    new = otherwise or fresh()
    if best is None:
        return new
    return best if best.management else replace(best, management=new.management)


def file_of(credentials: Credentials, *, server: bool) -> Secret:
    """The text of `SECRETS` on a host. A server creates the management token in the store when it leads.

    The token has its name from before Consul 1.11, which newer versions also accept
    (agent/config/deprecated.go).
    """
    tokens = {"agent": credentials.agent.reveal()}
    if server and credentials.management:
        tokens["master"] = credentials.management.reveal()
    held = {"encrypt": credentials.gossip.reveal(), "acl": {"tokens": tokens}}
    return Secret(json.dumps(held, indent=2, sort_keys=True) + "\n")


def operator_of(credentials: Credentials) -> Secret | None:
    """The text of `OPERATOR`."""
    return Secret(f"{credentials.management.reveal()}\n") if credentials.management else None


def environment_of(credentials: Credentials | None, certificate: str = "") -> Secret:
    """The text of `ENVIRONMENT`. ``credentials`` is None if the store has no tokens. ``certificate`` is the
    fingerprint of the certificate that the engine shows the store."""
    token = f"{VARIABLE}={credentials.engine.reveal()}\n" if credentials else ""
    more = f"{CERTIFICATE}={certificate}\n" if certificate else ""
    return Secret(token + more)


def parse_credentials(file: str, environment: str) -> Credentials | None:
    """The credentials in the two files of a host. None if one of them is missing or was changed."""
    try:
        settings = json.loads(file)
        tokens = settings["acl"]["tokens"]
        gossip, agent, management = settings["encrypt"], tokens["agent"], tokens.get("master")
    except NONSENSE:
        return None
    engine = token_of(environment)
    texts = [gossip, agent, *([management] if management else [])]
    if not engine or not all(isinstance(text, str) and text and text.isascii() for text in texts):
        return None
    return Credentials(Secret(gossip), Secret(agent), engine, Secret(management) if management else None)


def token_of(environment: str) -> Secret | None:
    """The engine's token in lines of ``name=value``."""
    value = _value(environment, VARIABLE)
    return Secret(value) if value else None


def certificate_of(environment: str) -> str:
    """The fingerprint of the engine's certificate in lines of ``name=value``, "" without one."""
    return _value(environment, CERTIFICATE)


def _value(environment: str, wanted: str) -> str:
    assignments = (line.partition("=") for line in environment.splitlines())
    return next((value for name, _, value in assignments if name == wanted and value), "")


def _token() -> Secret:
    # Consul accepts only a UUID.
    return Secret(str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)))


LIMIT = 65536
FILES = (SECRETS, ENVIRONMENT, OPERATOR, TLS, CA_FILE, TRUSTED)
_READ = 'stat -c "%a %u" "$1" && head -c "$2" "$1"'
_RUNNING = """\
tr '\\0' '\\n' 2> /dev/null < "/proc/$pid/environ" | grep -e "^$1=" -e "^$2="
true
"""


@frozen
class HostCredentials:
    """``files`` has the text of each file that exists, by path. ``exposed`` are those that other users than
    root can read or own. ``running`` is the token of the running engine. ``certificate`` is the fingerprint
    of the certificate that it read when it started, "" without one."""

    files: Mapping[str, Secret] = field(default_factory=dict)
    exposed: frozenset[str] = frozenset()
    running: Secret | None = None
    certificate: str = ""

    @property
    def known(self) -> Credentials | None:
        return parse_credentials(self.text(SECRETS), self.text(ENVIRONMENT))

    def text(self, path: str) -> str:
        """The text of a file, "" if it does not exist."""
        return secret.reveal() if (secret := self.files.get(path)) else ""


@asks(
    *(query_file(_READ, path, str(LIMIT), private=True) for path in FILES),
    query_engine_process(_RUNNING, VARIABLE, CERTIFICATE, private=True),
)
def question(*results: Result) -> HostCredentials:
    *shown, running = results
    files, exposed = {}, set()
    for path, result in zip(FILES, shown, strict=True):
        mode, exists, text = result.stdout.partition("\n")
        if exists:
            files[path] = Secret(text)
            exposed |= {path} if mode != f"{MODE} 0" else set()
    return HostCredentials(
        files, frozenset(exposed), token_of(running.stdout), certificate_of(running.stdout)
    )
