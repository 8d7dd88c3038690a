"""Checks host keys, and explains why one is refused.

Fabric's own policy accepts unknown keys silently. A tool that is root on a whole fleet must not do that.
"""

from __future__ import annotations

import base64
import hashlib
import os
import shlex
import subprocess
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import paramiko

from overweave.core.errors import HostKeyProblem

from . import known_hosts
from .known_hosts import CA, REVOKED, HostCertificate, KnownHostsEntry
from .login import Connection
from .settings import list_known_hosts_files
from .transport import OrderedTransport

HOST_KEY_ALGORITHMS: tuple[str, ...] = paramiko.Transport._preferred_keys  # type: ignore[attr-defined]
REVOKED_KEY_HINT = "the host needs a key, or a certificate, that is not revoked; no option accepts this one"


def format_fingerprint(key: bytes) -> str:
    """The fingerprint as OpenSSH prints it: ``ED25519 SHA256:…``."""
    name = paramiko.Message(key).get_text().removeprefix("ssh-").removeprefix("ecdsa-sha2-").upper()
    return f"{name} SHA256:{base64.b64encode(hashlib.sha256(key).digest()).decode().rstrip('=')}"


def _format_permission_hint(verb: str) -> str:
    """Return an error hint that this process's uid must be able to ``verb`` (such as "read") a file.

    The hint names the uid because it is often not the user's own when Overweave runs in a container
    (`docker run --user`).
    """
    return f"who runs this, uid {os.getuid()}, has to be able to {verb} it"


def set_up_host_key_check(
    connection: Connection, chosen_files: Sequence[Path], *, accept_new: bool, is_jump_host: bool
) -> None:
    """Make a connection verify the host key against the known_hosts files ``chosen_files``, or against
    ssh's own files if none are given. A jump host is checked against both sets of files.

    With ``accept_new``, an unknown host's key is accepted and saved in the first file. Raises
    `HostKeyProblem` if a file can't be read.
    """
    default_files = list_known_hosts_files(connection.ssh_config)
    files = [*chosen_files, *(default_files if is_jump_host or not chosen_files else [])]
    entries: list[KnownHostsEntry] = []
    for path in files:
        try:
            entries += known_hosts.read_known_hosts(path)
        except OSError as e:
            # As with ssh, one of several may be missing.
            only_chosen = [path] == [*chosen_files] and not is_jump_host
            if isinstance(e, FileNotFoundError) and (accept_new or not only_chosen):
                continue
            raise HostKeyProblem(
                f"{path}: can't be read: {e.strerror}",
                hint="check `known_hosts` in the inventory"
                if only_chosen
                else _format_permission_hint("read"),
            ) from e
    policy = KnownHostsPolicy(connection, entries, files[0] if accept_new else None)
    # The client itself knows no key, so it asks the policy about each.
    connection.client.set_missing_host_key_policy(policy)
    transport = partial(OrderedTransport, host_key_algorithms=policy.rank_key_algorithms())
    connection.connect_kwargs = {**connection.connect_kwargs, "transport_factory": transport}


class KnownHostsPolicy(paramiko.MissingHostKeyPolicy):
    """A paramiko policy that verifies a host's key against known_hosts entries.

    As in ssh, the first case that applies decides:

    - A revoked key is refused.
    - A key that has a valid certificate, or is listed for the host and port, is accepted.
    - A key that differs from those listed for the host and port is refused.
    - A key that is listed for the host without a port is accepted.
    - A new key is saved in the file ``new_keys``, or refused if that is None.
    """

    def __init__(
        self, connection: Connection, entries: Sequence[KnownHostsEntry], new_keys: Path | None
    ) -> None:
        alias = connection.ssh_config.get("hostkeyalias", "")
        self._host = (alias or str(connection.host)).lower()
        portless = alias or connection.port == paramiko.config.SSH_PORT
        self._name = self._host if portless else f"[{self._host}]:{connection.port}"
        self._exact = [entry for entry in entries if entry.matches(self._name)]
        self._portless = [] if portless else [entry for entry in entries if entry.matches(self._host)]
        self._all = (*self._exact, *self._portless)
        self._revocations = connection.ssh_config.get("revokedhostkeys", "")
        self._new_keys = new_keys

    def rank_key_algorithms(self) -> tuple[str, ...]:
        """Return the host key algorithms in order of preference. A host presents only one of its keys, so
        those that can be verified come first."""
        kinds = {entry.kind for entry in self._exact or self._portless if not entry.marker}
        known = [name for name in HOST_KEY_ALGORITHMS if ("ssh-rsa" if "rsa" in name else name) in kinds]
        plain = [*known, *(name for name in HOST_KEY_ALGORITHMS if name not in known)]
        certified = [f"{name}-cert-v01@openssh.com" for name in plain]
        markers = {entry.marker for entry in self._all}
        # Only a certificate shows that its CA is revoked.
        revokes = REVOKED in markers or self._revocations
        first = certified if CA in markers else certified[: len(known)] if revokes else []
        return tuple(dict.fromkeys([*first, *plain, *certified]))

    def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
        """Verify the key or certificate that a host presents, and save a new key if that is allowed. Raises
        `HostKeyProblem`.

        paramiko calls this for every key, because its client is given no known keys.
        """
        shown, blob = key.asbytes(), key.public_blob
        certificate = known_hosts.parse_certificate(blob.key_type, blob.key_blob) if blob else None
        self._refuse_revoked(key, certificate)
        problem = ""
        if certificate:
            trusted = any(entry.marker == CA and entry.key == certificate.ca for entry in self._all)
            unknown = f"is signed by {format_fingerprint(certificate.ca)}, which is no {CA} for it"
            problem = certificate.find_problem(self._host, time.time()) if trusted else unknown
            if not problem:
                return
        elif blob:
            problem = "is of a kind that Overweave can't verify"
        also = f"; its certificate {problem}" if problem else ""
        known = [entry for entry in self._exact if not entry.marker]
        if any(entry.key == shown for entry in known or self._portless if not entry.marker):
            return
        if known:
            expected = next((entry for entry in known if entry.kind == key.get_name()), known[0])
            raise HostKeyProblem(
                f"the host key of {self._name} has CHANGED: it is {format_fingerprint(shown)}, "
                f"known was {format_fingerprint(expected.key)}{also}",
                hint="either somebody listens in, or the host was reinstalled; if you are sure: "
                f"{', '.join(dict.fromkeys(map(self._format_key_removal_hint, known)))}, "
                "then --accept-new-host-keys",
            )
        if self._new_keys is None:
            raise HostKeyProblem(
                f"unknown host key of {self._name}: {format_fingerprint(shown)}{also}",
                hint=("give the host a valid certificate, or " if problem else "")
                + "compare it with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on the host, "
                "then accept it with --accept-new-host-keys",
            )
        add_known_host(self._new_keys, self._name, key)

    def _refuse_revoked(self, key: paramiko.PKey, certificate: HostCertificate | None) -> None:
        """Raise `HostKeyProblem` if the key, its certificate or the certificate's CA is revoked."""
        description_by_blob = {key.asbytes(): f"the host key of {self._name}"}
        if key.public_blob:
            description_by_blob[key.public_blob.key_blob] = f"the host certificate of {self._name}"
        if certificate:
            description_by_blob[certificate.ca] = f"the CA that has signed the host key of {self._name}"
        for blob, name in description_by_blob.items():
            places = [f"{e.file} line {e.line}" for e in self._all if e.marker == REVOKED and e.key == blob]
            if self._revocations and _is_key_revoked(blob, Path(self._revocations)):
                places.append(self._revocations)
            if places:
                raise HostKeyProblem(
                    f"{name} is revoked by {places[0]}: {format_fingerprint(blob)}", hint=REVOKED_KEY_HINT
                )

    def _format_key_removal_hint(self, entry: KnownHostsEntry) -> str:
        """Tell the user how to remove the host's old key from its known_hosts file."""
        if "*" in entry.hosts or "?" in entry.hosts:
            # `ssh-keygen -R` would remove the line, and so the key of all other hosts that match it.
            return f"add `,!{self._name}` to the names in {entry.file} line {entry.line}"
        words = ("ssh-keygen", "-f", str(entry.file), "-R", self._name)
        return f"`{shlex.join(words if os.access(entry.file, os.W_OK) else ('sudo', *words))}`"


def _is_key_revoked(key: bytes, file: Path) -> bool:
    """Whether ssh's `RevokedHostKeys` has a key. The file is a list of public keys, or a KRL."""
    encoded = base64.b64encode(key)
    try:
        content = file.read_bytes()
    except OSError as e:
        raise HostKeyProblem(
            f"{file}: can't be read: {e.strerror}", hint="check `RevokedHostKeys` in ssh's configuration"
        ) from e
    if not content.startswith(b"SSHKRL\n"):
        return any(line.split()[1:2] == [encoded] for line in content.splitlines())
    line = paramiko.Message(key).get_binary() + b" " + encoded + b"\n"
    words = ("ssh-keygen", "-Q", "-f", str(file), "/dev/stdin")
    # With a damaged KRL, ssh refuses every key, too.
    return subprocess.run(words, input=line, capture_output=True, check=False).returncode != 0


def add_known_host(file: Path, name: str, key: paramiko.PKey) -> None:
    """Add a key to a known_hosts file."""
    try:
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        # With one short write in append mode, keys that are accepted in parallel can't mix.
        with file.open("ab") as out:
            lacks_newline = file.read_bytes()[-1:] not in (b"", b"\n")
            out.write(
                (b"\n" if lacks_newline else b"") + f"{name} {key.get_name()} {key.get_base64()}\n".encode()
            )
    except OSError as e:
        raise HostKeyProblem(
            f"{file}: the host's key can't be kept there: {e.strerror}", hint=_format_permission_hint("write")
        ) from e
