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

from overweave.backends.cluster_store.stores.consul import FOLDER, SECRETS, TLS
from overweave.backends.cluster_store.stores.etcd import TRUSTED_CA_FILE
from overweave.core.command import CommandResult, Secret, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import PARSE_ERRORS
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.docker.docker_unit import query_engine_process
from overweave.remote.steps.files import SECRET_FILE_MODE

ENGINE_ENV_FILE = f"{FOLDER}/engine.env"
"""The file that docker.service reads with EnvironmentFile=."""
CA_FILE = f"{FOLDER}/authority.pem"
"""The fleet's CA with its key, on hosts with a server."""
OPERATOR_TOKEN_FILE = f"{FOLDER}/operator.token"
"""The management token alone, on hosts with a server, for scripts that run on the host."""
TOKEN_VARIABLE = "CONSUL_HTTP_TOKEN"  # noqa: S105
CERTIFICATE_VARIABLE = "OVERWEAVE_CERTIFICATE"
"""This variable says which certificate an engine read when it started. Nothing else does."""

AGENT_RULES = 'node_prefix "" { policy = "write" }\nservice_prefix "" { policy = "read" }\n'
ENGINE_RULES = 'key_prefix "docker/" { policy = "write" }\nsession_prefix "" { policy = "write" }\n'


@frozen
class Credentials:
    """The gossip key and the ACL tokens of the fleet's Consul.

    - ``gossip``: the key that encrypts the gossip between Consul agents.
    - ``agent``: the token with which a Consul agent registers itself.
    - ``engine``: the token that gives access to the keys and sessions of Docker engines.
    - ``management``: the token that gives access to everything; None if it is unknown, as on hosts without a
      Consul server.
    """

    gossip: Secret
    agent: Secret
    engine: Secret
    management: Secret | None = None

    @property
    def strongest_token(self) -> Secret:
        """The token that gives the most access."""
        return self.management or self.engine


def generate_credentials() -> Credentials:
    """Generate a random gossip key and random ACL tokens for Consul."""
    key = b64encode(secrets.token_bytes(32)).decode()
    return Credentials(Secret(key), _generate_token(), _generate_token(), _generate_token())


def resolve_credentials(
    host_credentials: Iterable[Credentials | None], fallback: Credentials | None = None
) -> Credentials:
    """Choose the fleet's Consul gossip key and ACL tokens from those found on the hosts.

    Prefer the first set that includes the management token, which only hosts with a Consul server have.
    Whatever no host has comes from ``fallback``, or is generated.
    """
    known = [credentials for credentials in host_credentials if credentials is not None]
    best = next((credentials for credentials in known if credentials.management), known[0] if known else None)
    new = fallback or generate_credentials()
    if best is None:
        return new
    return best if best.management else replace(best, management=new.management)


def render_secrets_file(credentials: Credentials, *, server: bool) -> Secret:
    """Return the text of Consul's `SECRETS` file, with the gossip key and the agent's ACL token.

    A ``server`` also gets the management token, which it creates in the store when it leads. That setting is
    called "master", as before Consul 1.11, which newer versions also accept (agent/config/deprecated.go).
    """
    tokens = {"agent": credentials.agent.reveal()}
    if server and credentials.management:
        tokens["master"] = credentials.management.reveal()
    settings = {"encrypt": credentials.gossip.reveal(), "acl": {"tokens": tokens}}
    return Secret(json.dumps(settings, indent=2, sort_keys=True) + "\n")


def render_operator_token_file(credentials: Credentials) -> Secret | None:
    """Return the text of `OPERATOR_TOKEN_FILE`, or None if the management token is unknown."""
    return Secret(f"{credentials.management.reveal()}\n") if credentials.management else None


def render_engine_env_file(credentials: Credentials | None, certificate: str = "") -> Secret:
    """Return the text of the environment file that passes the Consul ACL token to docker.service.

    ``credentials`` is None if the store has no tokens. ``certificate`` is the fingerprint of the certificate
    that the engine presents to the store.
    """
    token_line = f"{TOKEN_VARIABLE}={credentials.engine.reveal()}\n" if credentials else ""
    certificate_line = f"{CERTIFICATE_VARIABLE}={certificate}\n" if certificate else ""
    return Secret(token_line + certificate_line)


def parse_credentials(file: str, environment: str) -> Credentials | None:
    """Parse the texts of a host's secrets file and its engine's environment file. Return None if either is
    missing or malformed."""
    try:
        settings = json.loads(file)
        tokens = settings["acl"]["tokens"]
        gossip, agent, management = settings["encrypt"], tokens["agent"], tokens.get("master")
    except PARSE_ERRORS:
        return None
    engine = parse_engine_token(environment)
    texts = [gossip, agent, *([management] if management else [])]
    if not engine or not all(isinstance(text, str) and text and text.isascii() for text in texts):
        return None
    return Credentials(Secret(gossip), Secret(agent), engine, Secret(management) if management else None)


def parse_engine_token(environment: str) -> Secret | None:
    """Return the Consul ACL token from the engine's environment, given as lines of ``name=value``; None
    without one."""
    value = _get_env_value(environment, TOKEN_VARIABLE)
    return Secret(value) if value else None


def parse_engine_fingerprint(environment: str) -> str:
    """Return the fingerprint of the engine's certificate from lines of ``name=value``; empty without one."""
    return _get_env_value(environment, CERTIFICATE_VARIABLE)


def _get_env_value(environment: str, variable: str) -> str:
    assignments = (line.partition("=") for line in environment.splitlines())
    return next((value for name, _, value in assignments if name == variable and value), "")


def _generate_token() -> Secret:
    """Generate a random Consul ACL token."""
    # Consul accepts only a UUID.
    return Secret(str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)))


MAX_FILE_BYTES = 65536
FILES = (SECRETS, ENGINE_ENV_FILE, OPERATOR_TOKEN_FILE, TLS, CA_FILE, TRUSTED_CA_FILE)
_READ_FILE_SCRIPT = 'stat -c "%a %u" "$1" && head -c "$2" "$1"'
_ENGINE_ENV_SCRIPT = """\
tr '\\0' '\\n' 2> /dev/null < "/proc/$pid/environ" | grep -e "^$1=" -e "^$2="
true
"""


@frozen
class HostCredentials:
    """The secret files on one host, and the credentials that its running engine uses.

    - ``files``: the text of each secret file that exists, by path.
    - ``exposed``: the files that a user other than root can read or owns.
    - ``running``: the ACL token that the running engine uses, if any.
    - ``certificate``: the fingerprint of the certificate that the engine read when it started; "" without a
      certificate.
    """

    files: Mapping[str, Secret] = field(default_factory=dict)
    exposed: frozenset[str] = frozenset()
    running: Secret | None = None
    certificate: str = ""

    @property
    def known(self) -> Credentials | None:
        """The credentials in the host's files; None if they are missing or malformed."""
        return parse_credentials(self.text(SECRETS), self.text(ENGINE_ENV_FILE))

    def text(self, path: str) -> str:
        """Return the text of a secret file; empty if it does not exist."""
        return secret.reveal() if (secret := self.files.get(path)) else ""


@define_question(
    *(query_file(_READ_FILE_SCRIPT, path, str(MAX_FILE_BYTES), private=True) for path in FILES),
    query_engine_process(_ENGINE_ENV_SCRIPT, TOKEN_VARIABLE, CERTIFICATE_VARIABLE, private=True),
)
def question(*results: CommandResult) -> HostCredentials:
    """Read a host's secret files with their permissions, and the credentials of its running engine."""
    *file_results, running = results
    files, exposed = {}, set()
    for path, result in zip(FILES, file_results, strict=True):
        mode, exists, text = result.stdout.partition("\n")
        if exists:
            files[path] = Secret(text)
            exposed |= {path} if mode != f"{SECRET_FILE_MODE} 0" else set()
    return HostCredentials(
        files,
        frozenset(exposed),
        parse_engine_token(running.stdout),
        parse_engine_fingerprint(running.stdout),
    )
