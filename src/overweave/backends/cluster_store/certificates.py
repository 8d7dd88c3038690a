"""The certificates by which the store's agents and the engines know each other: the fleet has a CA of
its own, which issues one for each host.

A host has one file for its agent and its engine, with its key, its certificate and the CAs that it
trusts. Both programs read all three from it, so one write replaces them together.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property
from ipaddress import IPv4Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from overweave.core.command import Secret
from overweave.core.frozen import frozen
from overweave.remote.pem import CRYPTO_ERRORS

CA_YEARS = 10
HOST_DAYS = 397
RENEW_DAYS = 30
"""A deployment replaces a certificate that ends within so many days."""
CLOCK_SKEW_ALLOWANCE = timedelta(hours=1)
"""A certificate is valid from this long before it is issued, because hosts' clocks differ."""


@frozen
class CertificateSpec:
    """The names and the address that a host's certificate must have.

    - ``address``: the address at which others reach the host.
    - ``server``: the DNS name that Consul requires of its servers; empty for a host without a server.
    """

    host: str
    address: str
    server: str = ""

    @property
    def names(self) -> frozenset[str]:
        """The DNS names that the certificate must list."""
        return frozenset({"localhost", self.server} - {""})


OPERATOR_CERTIFICATE = CertificateSpec("overweave", "127.0.0.1")


@frozen
class HostPemFile:
    """The parsed PEM file of a host, which holds its key, its certificate and the CAs that it trusts.

    - ``text``: the file's content.
    - ``certificate``: the host's certificate; None if there is none, or if the key belongs to another
      certificate.
    - ``trusted``: the certificates of the trusted CAs.
    """

    text: Secret
    certificate: x509.Certificate | None = None
    trusted: tuple[x509.Certificate, ...] = ()

    @property
    def fingerprint(self) -> str:
        """The certificate's fingerprint in hexadecimal, "" if there is none."""
        return self.certificate.fingerprint(hashes.SHA256()).hex()[:16] if self.certificate else ""

    @property
    def expires(self) -> datetime | None:
        return self.certificate.not_valid_after_utc if self.certificate else None


def parse_certificate(text: str) -> HostPemFile:
    """Parse a host's PEM file. This never raises: a certificate that can't be read counts as missing."""
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
    except CRYPTO_ERRORS:
        return HostPemFile(Secret(text))
    leaf, *trusted = certificates
    try:
        key = serialization.load_pem_private_key(text.encode(), None)
        key_matches = key.public_key() == leaf.public_key()
    except CRYPTO_ERRORS:
        key_matches = False
    return HostPemFile(Secret(text), leaf if key_matches else None, tuple(trusted))


def compute_fingerprint(text: str) -> str:
    """Return the fingerprint of the certificate in the text of a host's PEM file."""
    return parse_certificate(text).fingerprint


@frozen
class CertificateAuthority:
    """The fleet's CA, which issues the hosts' certificates. ``text`` is its certificate and its key, in
    PEM."""

    text: Secret = field(repr=False)

    @cached_property
    def certificate(self) -> x509.Certificate:
        return x509.load_pem_x509_certificate(self.text.reveal().encode())

    @cached_property
    def key(self) -> ec.EllipticCurvePrivateKey:
        key = serialization.load_pem_private_key(self.text.reveal().encode(), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise TypeError("not a key of an elliptic curve")
        return key

    def issue(self, wanted: CertificateSpec, now: datetime) -> str:
        """Generate a key, sign a certificate for it, and return both in PEM."""
        key = ec.generate_private_key(ec.SECP256R1())
        names: list[x509.GeneralName] = [x509.DNSName(name) for name in sorted(wanted.names)]
        addresses = dict.fromkeys(("127.0.0.1", wanted.address))
        names += [x509.IPAddress(IPv4Address(address)) for address in addresses]
        # Nobody trusts a certificate whose CA has expired.
        ends = min(now + timedelta(days=HOST_DAYS), self.certificate.not_valid_after_utc)
        certificate = (
            _make_certificate_builder(wanted.host, self.certificate.subject, key, now, ends)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(_make_key_usage(is_ca=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False
            )
            .sign(self.key, hashes.SHA256())
        )
        return _to_pem(key) + _to_pem(certificate)

    def has_signed(self, certificate: x509.Certificate) -> bool:
        """Return whether this CA issued the certificate."""
        return is_issued_by(certificate, self.certificate)

    def is_certificate_current(
        self, certificate: x509.Certificate | None, wanted: CertificateSpec, now: datetime
    ) -> bool:
        """Return whether a certificate is from this CA, has the wanted names, is valid, and will not expire
        soon."""
        later = now + timedelta(days=RENEW_DAYS)
        if certificate is None or not (_is_valid_at(certificate, now) and _is_valid_at(certificate, later)):
            return False
        return self.has_signed(certificate) and _has_wanted_names(certificate, wanted)


def parse_ca(text: str) -> CertificateAuthority | None:
    """Parse a CA from PEM. Return None if there is none, or if the key belongs to another certificate."""
    parsed = CertificateAuthority(Secret(text))
    try:
        return parsed if parsed.key.public_key() == parsed.certificate.public_key() else None
    except CRYPTO_ERRORS:
        return None


def generate_ca(now: datetime) -> CertificateAuthority:
    key = ec.generate_private_key(ec.SECP256R1())
    # Each CA has a name of its own, because verification tries an issuer of the same name first.
    name = f"Overweave {now:%Y-%m-%d %H:%M:%S} {x509.random_serial_number() % 2**32:08x}"
    certificate = (
        _make_certificate_builder(name, None, key, now, now + timedelta(days=365 * CA_YEARS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_make_key_usage(is_ca=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return CertificateAuthority(Secret(_to_pem(key) + _to_pem(certificate)))


@dataclass
class Issuer:
    """Builds each host's PEM file: its key, its certificate, and the CAs that it trusts.

    ``files`` has the current PEM files by host. New certificates are cached in ``issued``, so that
    planning twice gives the same result.

    A new CA is rolled out in three rounds: all hosts trust both CAs, then they get certificates from the
    new CA, and then they stop trusting the old CA. The next round is derived from ``files``, so an
    interrupted rotation resumes.
    """

    authority: CertificateAuthority
    files: Mapping[str, HostPemFile]
    now: datetime
    issued: dict[tuple[CertificateSpec, bytes], str] = field(default_factory=dict, repr=False)

    def file(self, wanted: CertificateSpec, *, later: bool = False) -> Secret:
        """Return the text that a host's PEM file should have, issuing a new certificate if needed. With
        ``later``, a valid certificate from the previous CA is kept for now."""
        host_file = self.files.get(wanted.host)
        keep = host_file is not None and self._can_keep_certificate(host_file, wanted, defer_new_ca=later)
        key_and_certificate = (
            _extract_key_and_certificate(host_file) if host_file and keep else self._issue_once(wanted)
        )
        return Secret(key_and_certificate + "".join(_to_pem(certificate) for certificate in self.trusted_cas))

    @cached_property
    def trusted_cas(self) -> Sequence[x509.Certificate]:
        """The CAs that hosts are to trust: this one, and those whose certificates hosts still use."""
        known: dict[x509.Certificate, None] = {self.authority.certificate: None}
        for file in self.files.values():
            if file.certificate and not self.authority.has_signed(file.certificate):
                known |= dict.fromkeys(c for c in file.trusted if is_issued_by(file.certificate, c))
        return list(known)

    @property
    def ca_bundle(self) -> Secret:
        """The text of a file with only the CAs that hosts are to trust."""
        return Secret("".join(map(_to_pem, self.trusted_cas)))

    def build_operator_pem(self) -> Secret:
        """Return the key and certificate with which an operator's machine calls the store, followed by the
        trusted CAs."""
        return Secret(self._issue_once(OPERATOR_CERTIFICATE) + self.ca_bundle.reveal())

    @cached_property
    def shown(self) -> frozenset[str]:
        """Fingerprints of the certificates that hosts have from this CA."""
        return frozenset(
            file.fingerprint
            for file in self.files.values()
            if file.certificate and self.authority.has_signed(file.certificate)
        )

    @cached_property
    def is_trusted(self) -> bool:
        """Whether all hosts that have a certificate trust this CA."""
        certificate = self.authority.certificate
        return all(certificate in file.trusted for file in self.files.values() if file.certificate)

    def _can_keep_certificate(
        self, file: HostPemFile, wanted: CertificateSpec, *, defer_new_ca: bool
    ) -> bool:
        """Return whether a host's certificate needs no replacement yet. A valid one from the previous CA
        stays until all hosts trust the new CA, or while ``defer_new_ca`` is set."""
        if self.authority.is_certificate_current(file.certificate, wanted, self.now):
            return True
        certificate = file.certificate
        if not (
            certificate and _has_wanted_names(certificate, wanted) and _is_valid_at(certificate, self.now)
        ):
            return False
        # Another CA issued it, and everything else is right.
        is_from_old_ca = not self.authority.has_signed(certificate) and any(
            is_issued_by(certificate, c) for c in file.trusted
        )
        return is_from_old_ca and (defer_new_ca or not self.is_trusted)

    def _issue_once(self, wanted: CertificateSpec) -> str:
        """Return a new key and certificate in PEM, cached so that planning again yields the same ones."""
        key = (wanted, self.authority.certificate.fingerprint(hashes.SHA256()))
        if key not in self.issued:
            self.issued[key] = self.authority.issue(wanted, self.now)
        return self.issued[key]


def resolve_ca(
    texts: Iterable[str], now: datetime, fallback: CertificateAuthority | None = None
) -> CertificateAuthority:
    """Choose the fleet's CA from the PEM ``texts`` of those on its hosts.

    The newest valid one wins, so that an interrupted rotation continues. Without one it is ``fallback``, or a
    new CA.
    """
    valid = [ca for ca in map(parse_ca, texts) if ca and _is_valid_at(ca.certificate, now)]
    if valid:
        return max(valid, key=lambda known: (known.certificate.not_valid_before_utc, known.text.reveal()))
    return fallback or generate_ca(now)


def _extract_key_and_certificate(file: HostPemFile) -> str:
    """Return the key and the certificate of a host's file in PEM, without the trusted CAs."""
    assert file.certificate is not None
    key = serialization.load_pem_private_key(file.text.reveal().encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return _to_pem(key) + _to_pem(file.certificate)


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except CRYPTO_ERRORS:
        return False
    return True


def _is_valid_at(certificate: x509.Certificate, moment: datetime) -> bool:
    return certificate.not_valid_before_utc <= moment < certificate.not_valid_after_utc


def _has_wanted_names(certificate: x509.Certificate, wanted: CertificateSpec) -> bool:
    """Return whether a certificate's subject alternative names are exactly the wanted DNS names and
    addresses."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except CRYPTO_ERRORS:
        return False
    addresses = {str(address) for address in names.get_values_for_type(x509.IPAddress)}
    dns_names = frozenset(names.get_values_for_type(x509.DNSName))
    return dns_names == wanted.names and addresses == {"127.0.0.1", wanted.address}


def _make_certificate_builder(
    name: str, issuer: x509.Name | None, key: ec.EllipticCurvePrivateKey, now: datetime, expires: datetime
) -> x509.CertificateBuilder:
    # The standard allows 64 characters; cryptography counts bytes.
    common_name = name.encode()[:64].decode(errors="ignore")
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if issuer is None else issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW_ALLOWANCE)
        .not_valid_after(expires)
    )


def _make_key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _to_pem(item: x509.Certificate | ec.EllipticCurvePrivateKey) -> str:
    if isinstance(item, x509.Certificate):
        return item.public_bytes(serialization.Encoding.PEM).decode()
    unencrypted = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return item.private_bytes(serialization.Encoding.PEM, *unencrypted).decode()


def now() -> datetime:
    return datetime.now(UTC)
