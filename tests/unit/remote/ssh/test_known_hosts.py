"""known_hosts and host certificates, with files that ssh-keygen makes, and with its answers."""

from __future__ import annotations

import base64
import re
import subprocess
import time

import paramiko
import pytest
from tests.unit.remote.ssh.servers import KEY, Sshd, running
from tests.unit.remote.ssh.test_host_keys import connector

from overweave.core.errors import HostKeyProblem
from overweave.remote.ssh.known_hosts import parse_certificate, read

PUBLIC = f"{KEY.get_name()} {KEY.get_base64()}"
HOSTS = (
    *("web1", "WEB2,web3", "*.example.org", "*.example.org,!db.example.org", "!web1", "web?", "10.0.0.*"),
    *("[web1]:2222", "[*.example.org]:22*", "*", "@revoked web*", "@cert-authority *,!10.*", "  web1\t"),
    *("# web1", "|1|no|hash", "@unknown web1"),
)
NAMES = ("web1", "web2", "web10", "db.example.org", "a.example.org", "[a.example.org]:2222", "[web1]:2222")


def keygen(*words):
    return subprocess.run(
        ("ssh-keygen", *map(str, words)), capture_output=True, text=True, check=False
    ).stdout


@pytest.mark.parametrize("name", [*NAMES, "10.0.0.7", "w:2222"])
def test_the_lines_for_a_host_are_those_that_ssh_keygen_finds(tmp_path, name):
    file = tmp_path / "known_hosts"
    file.write_text("".join(f"{host} {PUBLIC}\n" for host in NAMES))
    keygen("-H", "-f", file)
    assert file.read_text().count("|1|") == len(NAMES)
    file.write_text(file.read_text() + "".join(f"{hosts} {PUBLIC} a comment\n" for hosts in HOSTS))
    found = [int(line) for line in re.findall(r"found: line (\d+)", keygen("-F", name, "-f", file))]
    assert found
    assert [entry.line for entry in read(file) if entry.matches(name)] == found


def test_lines_that_can_not_be_read_hide_no_others(tmp_path):
    file = tmp_path / "known_hosts"
    broken = b"a\na ssh-rsa\na ssh-rsa A\na ssh-rsa AAAA\n\xff\0 \xff \xff\n@revoked\na 1024 35 1234\n"
    file.write_bytes(f"\ufeffa {PUBLIC}\r\n".encode() + broken + f"a {PUBLIC}".encode())
    assert [entry.line for entry in read(file) if entry.matches("a")] == [1, 9]


@pytest.mark.parametrize("hosts", ["[127.0.0.1]:*", "127.0.0.1", "*"])
@pytest.mark.parametrize("accept", [False, True])
def test_a_revoked_key_is_refused_even_if_it_is_known(tmp_path, hosts, accept):
    server, file = Sshd(), tmp_path / "known_hosts"
    file.write_text(f"{server.known_hosts}@revoked {hosts} {PUBLIC}\n")
    with running(server), pytest.raises(HostKeyProblem, match=f"is revoked by {file} line 2") as caught:
        connector(file, server.port, learnt=accept).connect()
    assert caught.value.exit_code == 3


def test_a_new_key_gets_a_line_of_its_own_after_lines_with_markers(tmp_path):
    server, file = Sshd(), tmp_path / "known_hosts"
    file.write_text(f"@revoked other {PUBLIC}\n@cert-authority * {PUBLIC}")
    with running(server):
        with pytest.raises(HostKeyProblem, match="unknown host key"):
            connector(file, server.port).connect()
        connector(file, server.port, learnt=True).connect().client.close()
        connector(file, server.port).connect().client.close()


def certified(folder, ca_type, *options):
    keygen("-q", "-N", "", "-t", ca_type, "-f", folder / "ca")
    (folder / "host.pub").write_text(PUBLIC)
    keygen("-s", folder / "ca", "-I", "id", *options, folder / "host.pub")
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
def test_a_certificate_is_checked(tmp_path, ca_type, options, problem):
    blob = certified(tmp_path, ca_type, *options.split())
    certificate = parse_certificate(blob.key_type, blob.key_blob)
    assert certificate.ca == base64.b64decode((tmp_path / "ca.pub").read_text().split()[1])
    assert certificate.problem("web1", time.time()) == problem


def test_a_certificate_that_was_changed_has_a_wrong_signature(tmp_path):
    blob = certified(tmp_path, "ed25519", "-h", "-n", "web2")
    changed = parse_certificate(blob.key_type, blob.key_blob.replace(b"web2", b"web1"))
    assert changed.problem("web1", time.time()) == "has a wrong signature"
