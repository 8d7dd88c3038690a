"""Tests known_hosts files and host certificates against what ssh-keygen creates and finds."""

from __future__ import annotations

import base64
import re
import subprocess
import time

import paramiko
import pytest
from tests.unit.remote.ssh.servers import HOST_KEY, Sshd, closing_servers
from tests.unit.remote.ssh.test_host_keys import make_connector

from overweave.core.errors import HostKeyProblem
from overweave.remote.ssh.known_hosts import parse_certificate, read_known_hosts

PUBLIC_KEY = f"{HOST_KEY.get_name()} {HOST_KEY.get_base64()}"
HOST_PATTERNS = (
    *("web1", "WEB2,web3", "*.example.org", "*.example.org,!db.example.org", "!web1", "web?", "10.0.0.*"),
    *("[web1]:2222", "[*.example.org]:22*", "*", "@revoked web*", "@cert-authority *,!10.*", "  web1\t"),
    *("# web1", "|1|no|hash", "@unknown web1"),
)
NAMES = ("web1", "web2", "web10", "db.example.org", "a.example.org", "[a.example.org]:2222", "[web1]:2222")


def run_ssh_keygen(*words):
    return subprocess.run(
        ("ssh-keygen", *map(str, words)), capture_output=True, text=True, check=False
    ).stdout


@pytest.mark.parametrize("name", [*NAMES, "10.0.0.7", "w:2222"])
def test_known_hosts_matching_agrees_with_ssh_keygen(tmp_path, name):
    file = tmp_path / "known_hosts"
    file.write_text("".join(f"{host} {PUBLIC_KEY}\n" for host in NAMES))
    run_ssh_keygen("-H", "-f", file)
    assert file.read_text().count("|1|") == len(NAMES)
    file.write_text(
        file.read_text() + "".join(f"{hosts} {PUBLIC_KEY} a comment\n" for hosts in HOST_PATTERNS)
    )
    found = [int(line) for line in re.findall(r"found: line (\d+)", run_ssh_keygen("-F", name, "-f", file))]
    assert found
    assert [entry.line for entry in read_known_hosts(file) if entry.matches(name)] == found


def test_malformed_known_hosts_lines_are_skipped(tmp_path):
    file = tmp_path / "known_hosts"
    broken = b"a\na ssh-rsa\na ssh-rsa A\na ssh-rsa AAAA\n\xff\0 \xff \xff\n@revoked\na 1024 35 1234\n"
    file.write_bytes(f"\ufeffa {PUBLIC_KEY}\r\n".encode() + broken + f"a {PUBLIC_KEY}".encode())
    assert [entry.line for entry in read_known_hosts(file) if entry.matches("a")] == [1, 9]


@pytest.mark.parametrize("hosts", ["[127.0.0.1]:*", "127.0.0.1", "*"])
@pytest.mark.parametrize("accept", [False, True])
def test_revoked_host_key_is_refused_even_when_known(tmp_path, hosts, accept):
    server, file = Sshd(), tmp_path / "known_hosts"
    file.write_text(f"{server.known_hosts}@revoked {hosts} {PUBLIC_KEY}\n")
    with (
        closing_servers(server),
        pytest.raises(HostKeyProblem, match=f"is revoked by {file} line 2") as caught,
    ):
        make_connector(file, server.port, learnt=accept).connect()
    assert caught.value.exit_code == 3


def test_new_host_key_is_saved_to_known_hosts_that_ends_in_unterminated_ca_line(tmp_path):
    server, file = Sshd(), tmp_path / "known_hosts"
    file.write_text(f"@revoked other {PUBLIC_KEY}\n@cert-authority * {PUBLIC_KEY}")
    with closing_servers(server):
        with pytest.raises(HostKeyProblem, match="unknown host key"):
            make_connector(file, server.port).connect()
        make_connector(file, server.port, learnt=True).connect().client.close()
        make_connector(file, server.port).connect().client.close()


def sign_host_key(folder, ca_type, *options):
    run_ssh_keygen("-q", "-N", "", "-t", ca_type, "-f", folder / "ca")
    (folder / "host.pub").write_text(PUBLIC_KEY)
    run_ssh_keygen("-s", folder / "ca", "-I", "id", *options, folder / "host.pub")
    return paramiko.PublicBlob.from_file(str(folder / "host-cert.pub"))


@pytest.mark.parametrize(
    ("ca_type", "options", "problem"),
    [
        ("ed25519", "-h -n web0,web1", ""),
        ("ecdsa", "-h", ""),
        ("rsa", "-h -n web1", ""),
        ("rsa", "-h -n web1 -t ssh-rsa", "is signed with SHA-1"),
        ("ed25519", "-n web1", "is a user certificate"),
        ("ed25519", "-h -n web2", "is for web2, not for web1"),
        ("ed25519", "-h -V 20200101Z:20200102Z", "has expired on 2020-01-02 00:00 UTC"),
        ("ed25519", "-h -V 20900101Z:forever", "is not valid before 2090-01-01 00:00 UTC"),
        ("ed25519", "-h -O critical:x=y", "has critical options"),
    ],
)
def test_certificate_check_rejects_bad_type_name_dates_hash_or_options(tmp_path, ca_type, options, problem):
    blob = sign_host_key(tmp_path, ca_type, *options.split())
    certificate = parse_certificate(blob.key_type, blob.key_blob)
    assert certificate.ca == base64.b64decode((tmp_path / "ca.pub").read_text().split()[1])
    assert certificate.find_problem("web1", time.time()) == problem


def test_tampered_certificate_fails_signature_check(tmp_path):
    blob = sign_host_key(tmp_path, "ed25519", "-h", "-n", "web2")
    changed = parse_certificate(blob.key_type, blob.key_blob.replace(b"web2", b"web1"))
    assert changed.find_problem("web1", time.time()) == "has a wrong signature"
