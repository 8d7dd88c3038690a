"""Overweave connects to a real sshd exactly where ssh does: host and user certificates, and revocations."""

from __future__ import annotations

import base64
import subprocess

import paramiko
import pytest

pytestmark = [pytest.mark.lab, pytest.mark.long]

PORT, KINDS = 2222, ("ed25519", "ecdsa", "rsa")
START_SSHD = f"""\
systemd-run --quiet --collect --unit certified /usr/sbin/sshd -D -f /tmp/certified/config
until ss -Hltn sport = :{PORT} | grep -q .; do sleep 0.1; done
"""
STOP_SSHD = "systemctl stop certified 2> /dev/null || :; rm -rf /tmp/certified"


class CertificateSshd:
    """A second sshd on host1, which lets in only users with a certificate."""

    def __init__(self, bed, folder):
        self.bed, self.folder, self.address = bed, folder, bed.hosts[0].address
        for name in ("ca", "other", "user", *KINDS):
            self.keygen("-q", "-N", "", "-t", name if name in KINDS else "ed25519", "-f", name)
        self.keygen("-s", "ca", "-I", "user", "-n", "root", "user.pub")
        (folder / "user-cert.pub").rename(folder / "elsewhere.pub")

    def keygen(self, *words):
        subprocess.run(("ssh-keygen", *words), cwd=self.folder, check=True, capture_output=True)

    def serve(self, kind, *options):
        self.keygen("-s", "ca", "-I", "host", "-h", "-z", "7", "-n", self.address, *options, f"{kind}.pub")
        files = {name: (self.folder / name).read_text() for name in (kind, f"{kind}-cert.pub", "ca.pub")}
        files["config"] = (
            f"Port {PORT}\nHostKey /tmp/certified/{kind}\nHostCertificate /tmp/certified/{kind}-cert.pub\n"
            "TrustedUserCAKeys /tmp/certified/ca.pub\nAuthorizedKeysFile none\nPidFile none\n"
            "PasswordAuthentication no\nKbdInteractiveAuthentication no\nUsePAM yes\n"
        )
        writes = "".join(f"printf %s '{text}' > /tmp/certified/{name}\n" for name, text in files.items())
        self.bed.do("host1", f"{STOP_SSHD}; umask 077; mkdir /tmp/certified\n{writes}{START_SSHD}")

    def said(self, known, settings="", key="user"):
        """Return Overweave's connection error, or an empty string if it connects; assert that ssh agrees."""
        folder = self.folder
        keys = {path.stem: path.read_text().strip() for path in folder.glob("*.pub")}
        (folder / "known").write_text(known.format(**keys, host=self.address) + "\n")
        (folder / "config").write_text(
            f"{settings}\nHost *\nHostName {self.address}\nPort {PORT}\nUser root\nBatchMode yes\n"
            f"IdentityFile {folder}/{key}\nCertificateFile {folder}/elsewhere.pub\n"
            f"UserKnownHostsFile {folder}/missing {folder}/known\nUpdateHostKeys no\n"
        )
        ssh = self.bed.machine("sh", "-c", f"ssh -F {folder}/config web true 2> /dev/null; echo $?")
        ran = self.bed.run("-S", str(folder / "config"), "audit", "-H", "web", program=self.bed.overweave)
        assert (ssh.strip(), ran.status) in (("0", 0), ("255", 3)), ran.err
        return ran.said if ran.status else ""


@pytest.fixture
def site(bed, tmp_path):
    yield CertificateSshd(bed, tmp_path)
    bed.do("host1", STOP_SSHD)


@pytest.mark.parametrize("kind", KINDS)
def test_host_certificate_from_trusted_ca_is_accepted(site, kind):
    site.serve(kind)
    assert site.said("@cert-authority 10.*,[10.*]:* {ca}") == ""


def test_revoked_expired_or_untrusted_host_certificate_is_refused(site):
    site.serve("ed25519")
    trusted = "@cert-authority * {ca}\n"
    assert "which is no @cert-authority for it" in site.said("@cert-authority * {other}")
    assert "unknown host key" in site.said("@cert-authority *,!*{host}* {ca}")
    assert "the CA that has signed" in site.said(trusted + "* {ed25519}\n@revoked * {ca}")
    assert "is revoked by" in site.said(trusted + "@revoked * {ed25519}")
    assert site.said("@cert-authority {host} {ca}") == "", "a line without the port counts, too"
    assert site.said("@cert-authority *.example.org {ca}\n{host} {ed25519}") == ""
    for serial, revoked in ((6, False), (7, True)):
        (site.folder / "serials").write_text(f"serial: {serial}\n")
        site.keygen("-k", "-f", "krl", "-s", "ca.pub", "serials")
        assert ("is revoked by" in site.said(trusted, f"RevokedHostKeys {site.folder}/krl")) == revoked
    jump = f"Host web\nHostName 127.0.0.1\nHostKeyAlias {site.address}\nProxyJump gate\n"
    jump += "Host gate\nHostKeyAlias gate"
    assert site.said(trusted + "gate {ed25519}", jump) == ""
    assert "jump host gate: the host key of gate is revoked" in site.said("@revoked gate {ed25519}", jump)
    site.serve("ed25519", "-V", "20200101:20200102")
    assert "its certificate has expired" in site.said(trusted)
    assert site.said(trusted + "[{host}]:* {ed25519}") == "", "the plain key is known"


def test_rejected_or_fido_key_is_reported_as_authentication_failure(site):
    site.serve("ed25519")
    assert "no key or password was accepted" in site.said("* {ed25519}", key="rsa")
    public, private = paramiko.Message(), paramiko.Message()
    public.add("sk-ssh-ed25519@openssh.com", bytes(32), "ssh:")
    private.add("none", "none", "", 1, public.asbytes(), bytes(8))
    body = base64.encodebytes(b"openssh-key-v1\0" + private.asbytes()).decode()
    (site.folder / "fido").write_text(
        "-----BEGIN {0}-----\n{1}-----END {0}-----\n".format("OPENSSH PRIVATE KEY", body)
    )
    assert "fido is a FIDO key" in site.said("* {ed25519}", key="fido")
