"""Debian's docker-registry on a lab host, with TLS and a password."""

from __future__ import annotations

import base64
import datetime
import functools
import gzip
import hashlib
import http.client
import io
import ipaddress
import json
import shutil
import ssl
import tarfile
import urllib.parse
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
OCI = "application/vnd.oci.image"


def compute_digest(data):
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def pack_layer(path, text):
    with tarfile.open(fileobj=(layer := io.BytesIO()), mode="w") as archive:
        member = tarfile.TarInfo(path)
        member.size = len(text)
        archive.addfile(member, io.BytesIO(text.encode()))
    return layer.getvalue()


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

    def publish_platforms(self, version, name, arm_version="", **settings):
        """Push such an image as a CI does: an index with amd64, arm64 and their attestations, whose
        compressed base layer all versions share. ``settings`` go into its configuration."""
        repository, _, tag = name.partition(":")
        manifests = []
        for architecture, text in (("amd64", version), ("arm64", arm_version or version)):
            platform = {"architecture": architecture, "os": "linux"}
            layers = [self._base_layer, pack_layer("app/version", f"{text}\n")]
            config = {**platform, "created": "2024-01-01T00:00:00Z", "config": settings}
            blobs = [(gzip.compress(layer, 1, mtime=0), f"{OCI}.layer.v1.tar+gzip") for layer in layers]
            image = self._push_manifest(repository, config, layers, blobs)
            statement, nowhere = json.dumps({"subject": image}).encode(), dict.fromkeys(platform, "unknown")
            attestation = self._push_manifest(
                repository, nowhere, [statement], [(statement, "application/vnd.in-toto+json")]
            )
            reference = {"type": "attestation-manifest", "digest": image["digest"]}
            annotations = {f"vnd.docker.reference.{key}": value for key, value in reference.items()}
            manifests += (
                {**image, "platform": platform},
                {**attestation, "platform": nowhere, "annotations": annotations},
            )
        self._push_document(repository, f"{OCI}.index.v1+json", {"manifests": manifests}, tag or "latest")

    @functools.cached_property
    def _base_layer(self):
        host = self.bed.hosts[-1]
        self.bed.do(
            host.name,
            f"id=$(docker create {self.bed.image} true); docker export $id >/srv/base; docker rm $id",
        )
        return Path(f"/proc/{host.pid}/root/srv/base").read_bytes()

    def _push_manifest(self, repository, config, layers, blobs):
        config = {**config, "rootfs": {"type": "layers", "diff_ids": [*map(compute_digest, layers)]}}
        parts = {
            "config": self._push_blob(repository, json.dumps(config).encode(), f"{OCI}.config.v1+json"),
            "layers": [self._push_blob(repository, *blob) for blob in blobs],
        }
        return self._push_document(repository, f"{OCI}.manifest.v1+json", parts)

    def _push_document(self, repository, kind, parts, tag=""):
        data = json.dumps({"schemaVersion": 2, "mediaType": kind, **parts}).encode()
        self._request("PUT", f"/v2/{repository}/manifests/{tag or compute_digest(data)}", data, kind)
        return {"mediaType": kind, "digest": compute_digest(data), "size": len(data)}

    def _push_blob(self, repository, data, kind):
        upload = urllib.parse.urlsplit(self._request("POST", f"/v2/{repository}/blobs/uploads/")["Location"])
        self._request("PUT", f"{upload.path}?{upload.query}&digest={compute_digest(data)}", data)
        return {"mediaType": kind, "digest": compute_digest(data), "size": len(data)}

    def _request(self, method, path, data=b"", kind="application/octet-stream"):
        """Send a request to the registry, and return the headers of its answer."""
        trust = ssl.create_default_context(cafile=f"/proc/{self.bed.hosts[-1].pid}/root/srv/registry/ca.crt")
        trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
        login = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        connection = http.client.HTTPSConnection(self.name, context=trust, timeout=60)
        try:
            connection.request(method, path, data, {"Authorization": f"Basic {login}", "Content-Type": kind})
            answer = connection.getresponse()
            assert answer.status in (201, 202), answer.read()
            return answer.headers
        finally:
            connection.close()
