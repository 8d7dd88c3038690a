"""Debian's docker-registry on a lab host, with TLS and a password."""

from __future__ import annotations

import datetime
import ipaddress
import shutil
from dataclasses import dataclass
from pathlib import Path

import bcrypt
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from tests.debian_programs import unpack_programs
from tests.lab.bed import Bed

USER, PASSWORD = "ci", "of-a-lab-registry"
CONFIG = """\
version: 0.1
storage: {filesystem: {rootdirectory: /srv/registry/data}}
http: {addr: ":5000", tls: {certificate: /srv/registry/ca.crt, key: /srv/registry/key}}
auth: {htpasswd: {realm: lab, path: /srv/registry/users}}
"""


def make_certificate(address):
    """Return a certificate that signs itself, and its key."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name, day = x509.Name.from_rfc4514_string("CN=registry"), datetime.timedelta(1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day).add_extension(
        x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))]), critical=False
    )
    pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
    return (
        builder.sign(key, hashes.SHA256()).public_bytes(pem),
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain),
    )


@dataclass
class Registry:
    """It runs on the last host, which also plays the CI that publishes images."""

    bed: Bed

    @property
    def name(self):
        return f"{self.bed.hosts[-1].address}:5000"

    @property
    def login(self):
        """The command that logs a user in."""
        return f"echo {PASSWORD} | docker login -u {USER} --password-stdin {self.name}"

    def start(self):
        host = self.bed.hosts[-1]
        certificate, key = make_certificate(str(host.address))
        (folder := Path(f"/proc/{host.pid}/root/srv/registry")).mkdir()
        shutil.copy(unpack_programs("docker-registry") / "docker-registry", folder)
        users = b"%s:%s\n" % (USER.encode(), bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(4)))
        for name, data in {"ca.crt": certificate, "key": key, "users": users, "yml": CONFIG.encode()}.items():
            (folder / name).write_bytes(data)
        for other in self.bed.hosts:
            (trusted := Path(f"/proc/{other.pid}/root/etc/docker/certs.d/{self.name}")).mkdir(parents=True)
            (trusted / "ca.crt").write_bytes(certificate)
        serve = "systemd-run --unit registry /srv/registry/docker-registry serve /srv/registry/yml"
        self.bed.do(host.name, f"{serve}; until {self.login}; do systemctl is-active registry; done")
        return self

    def publish(self, version, *names):
        """Push an image whose /app/version has this text, and leave no trace of it on the host."""
        tags = " ".join(f"{self.name}/{name}" for name in names)
        self.bed.do(
            self.bed.hosts[-1].name,
            f"docker run --name ci {self.bed.image} sh -c 'mkdir /app; echo {version} > /app/version'; "
            f"id=$(docker commit ci); docker rm ci; for tag in {tags}; do "
            'old=$(docker images -q "$tag:latest"); docker tag "$id" "$tag"; docker push -q "$tag"; '
            'docker tag "$id" published; docker rmi "$tag"; [ ! "$old" ] || docker tag "$old" "$tag"; done; '
            "docker rmi published",
        )
