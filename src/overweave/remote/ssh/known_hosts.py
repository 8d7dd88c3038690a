"""Reads known_hosts files as OpenSSH does (`man sshd`, SSH_KNOWN_HOSTS FILE FORMAT), and checks host
certificates. paramiko knows neither markers nor patterns, and verifies no certificate."""

from __future__ import annotations

import base64
import hmac
import threading
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from functools import lru_cache
from pathlib import Path

import paramiko
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

CA, REVOKED = "@cert-authority", "@revoked"
HASHED_HOST_PREFIX = "|1|"
_READ_LOCK = threading.Lock()


@frozen
class KnownHostsEntry:
    """One line of a known_hosts file.

    - ``marker``: the line's marker, `CA` or `REVOKED`; "" if it has none.
    - ``hosts``: the comma-separated host patterns, or a hashed host name.
    - ``kind``: the key type.
    - ``key``: the public key in ssh's wire format.
    """

    file: Path
    line: int
    marker: str
    hosts: str
    kind: str
    key: bytes

    def matches(self, name: str) -> bool:
        """Return whether the line applies to a host name, by its hash or its patterns."""
        if self.hosts.startswith(HASHED_HOST_PREFIX):
            salt, digest = _parse_hashed_host(self.hosts)
            return hmac.digest(salt, name.encode(errors="replace"), "sha1") == digest
        matching_patterns = [
            p for p in self.hosts.lower().split(",") if _matches_pattern(name, p.removeprefix("!"))
        ]
        return bool(matching_patterns) and not any(pattern.startswith("!") for pattern in matching_patterns)


def _matches_pattern(name: str, pattern: str) -> bool:
    if "*" in pattern or "?" in pattern:
        # The brackets of [host]:port are no character class.
        return fnmatchcase(name, pattern.replace("[", "[[]"))
    return name == pattern


@lru_cache(maxsize=1 << 16)
def _parse_hashed_host(hosts: str) -> tuple[bytes, bytes]:
    """Return the salt and the HMAC digest of a hashed host name in known_hosts."""
    salt, digest = map(base64.b64decode, hosts.removeprefix(HASHED_HOST_PREFIX).split("|"))
    return salt, digest


def read_known_hosts(file: Path) -> tuple[KnownHostsEntry, ...]:
    """Return the entries of a known_hosts file. The parsing is locked and cached, because the threads of all
    hosts call this at once. Raises `OSError`."""
    with _READ_LOCK:
        return _parse_known_hosts(file, file.read_text(encoding="utf-8-sig", errors="replace"))


@lru_cache(maxsize=8)
def _parse_known_hosts(file: Path, text: str) -> tuple[KnownHostsEntry, ...]:
    entries = []
    for number, line in enumerate(text.split("\n"), 1):
        words = line.split()
        marker = words.pop(0) if words and words[0] in (CA, REVOKED) else ""
        # ssh skips a line that it can't read, too.
        with suppress(ValueError):
            hosts, kind, encoded = words[:3]
            key = base64.b64decode(encoded, validate=True)
            if hosts.startswith(HASHED_HOST_PREFIX):
                _parse_hashed_host(hosts)
            if not hosts.startswith(("#", "@")) and paramiko.Message(key).get_text() == kind:
                entries.append(KnownHostsEntry(file, number, marker, hosts, kind, key))
    return tuple(entries)


@frozen
class HostCertificate:
    """A host's certificate. ``ca`` is the key that it names as its signer, in ssh's wire format."""

    ca: bytes
    content: serialization.SSHCertificate

    def find_problem(self, name: str, now: float) -> str:
        """Return why the certificate does not prove that its key belongs to the host ``name``, or "" if it
        does."""
        content = self.content
        try:
            content.verify_cert_signature()
        except InvalidSignature:
            return "has a wrong signature"
        principals = [principal.decode(errors="replace") for principal in content.valid_principals]
        if self._is_signed_with_sha1():
            return "is signed with SHA-1"
        if content.type != serialization.SSHCertificateType.HOST:
            return "is a user certificate"
        if now < content.valid_after:
            return f"is not valid before {_format_timestamp(content.valid_after)}"
        if now >= content.valid_before:
            return f"has expired on {_format_timestamp(content.valid_before)}"
        # Without principals it is valid for all hosts (`man ssh-keygen`, CERTIFICATES).
        if principals and name not in principals:
            return f"is for {to_safe_line(', '.join(principals), 200)}, not for {name}"
        return "has critical options" if content.critical_options else ""

    def _is_signed_with_sha1(self) -> bool:
        # The signature is the last field, right after the CA's key. It starts with its algorithm.
        after_ca = base64.b64decode(self.content.public_bytes().split()[1]).rpartition(self.ca)[2]
        return paramiko.Message(paramiko.Message(after_ca).get_binary()).get_binary() == b"ssh-rsa"


def parse_certificate(kind: str, blob: bytes) -> HostCertificate | None:
    """Parse an ssh certificate. Return None if `cryptography` can't read it, as when the key of its CA is on
    a FIDO token."""
    with suppress(ValueError, UnsupportedAlgorithm):
        content = serialization.load_ssh_public_identity(kind.encode() + b" " + base64.b64encode(blob))
        if isinstance(content, serialization.SSHCertificate):
            ca = content.signature_key().public_bytes(
                serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
            )
            return HostCertificate(base64.b64decode(ca.split()[1]), content)
    return None


def _format_timestamp(seconds: int) -> str:
    latest = datetime(9999, 1, 1, tzinfo=UTC).timestamp()
    return f"{datetime.fromtimestamp(min(seconds, latest), UTC):%Y-%m-%d %H:%M} UTC"
