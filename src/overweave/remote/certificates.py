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
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from overweave.core.command import Secret
from overweave.core.frozen import frozen

CA_YEARS = 10
HOST_DAYS = 397
RENEW_DAYS = 30
"""A deployment replaces a certificate that ends within so many days."""
SKEW = timedelta(hours=1)
"""A certificate is valid from this long before it is issued, because hosts' clocks differ."""
BROKEN = (ValueError, TypeError, UnsupportedAlgorithm, InvalidSignature, x509.ExtensionNotFound)
"""What cryptography raises for something that it can't read, or that does not fit."""

SUBJECT = (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME)


@frozen
class Wanted:
    """What a host's certificate must say. ``server`` is the name that Consul asks servers for, "" for a host
    without one; ``address`` is where others reach the host."""

    host: str
    address: str
    server: str = ""

    @property
    def names(self) -> frozenset[str]:
        return frozenset({"localhost", self.server} - {""})


OPERATOR_CERTIFICATE = Wanted("overweave", "127.0.0.1")


@frozen
class HostFile:
    """A host's file as it was read. ``certificate`` is None if there is none, or if the key belongs to
    another one. ``trusted`` are the CAs in the file."""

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


def parse_certificate(text: str) -> HostFile:
    """Never raises. A certificate that can't be read counts as missing."""
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
    except BROKEN:
        return HostFile(Secret(text))
    own, *trusted = certificates
    try:
        key = serialization.load_pem_private_key(text.encode(), None)
        fits = key.public_key() == own.public_key()
    except BROKEN:
        fits = False
    return HostFile(Secret(text), own if fits else None, tuple(trusted))


def summary(text: str) -> tuple[datetime, datetime, str, str] | None:
    """Of the first certificate in a text: its first and last valid moment, and the common name and unit of
    its subject, "" for one that it lacks. None without a certificate."""
    try:
        first, *_ = x509.load_pem_x509_certificates(text.encode())
        attributes = (first.subject.get_attributes_for_oid(oid) for oid in SUBJECT)
        name, unit = (str(found[0].value) if found else "" for found in attributes)
    except BROKEN:
        return None
    return first.not_valid_before_utc, first.not_valid_after_utc, name, unit


def fingerprint(text: str) -> str:
    """The fingerprint of the certificate in a host's file."""
    return parse_certificate(text).fingerprint


@frozen
class CertificateAuthority:
    """``text`` is its certificate and its key, in PEM."""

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

    def issue(self, wanted: Wanted, now: datetime) -> str:
        """A new key with its certificate, in PEM."""
        key = ec.generate_private_key(ec.SECP256R1())
        names: list[x509.GeneralName] = [x509.DNSName(name) for name in sorted(wanted.names)]
        addresses = dict.fromkeys(("127.0.0.1", wanted.address))
        names += [x509.IPAddress(IPv4Address(address)) for address in addresses]
        # Nobody trusts a certificate whose CA has expired.
        ends = min(now + timedelta(days=HOST_DAYS), self.certificate.not_valid_after_utc)
        certificate = (
            _builder(wanted.host, self.certificate.subject, key, now, ends)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(_usage(signs=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False
            )
            .sign(self.key, hashes.SHA256())
        )
        return _pem(key) + _pem(certificate)

    def signed(self, certificate: x509.Certificate) -> bool:
        return issued_by(certificate, self.certificate)

    def fits(self, certificate: x509.Certificate | None, wanted: Wanted, now: datetime) -> bool:
        """Whether a certificate says what it must, and will not expire soon."""
        later = now + timedelta(days=RENEW_DAYS)
        if certificate is None or not (_is_valid(certificate, now) and _is_valid(certificate, later)):
            return False
        return self.signed(certificate) and _names_match(certificate, wanted)


def authority(text: str) -> CertificateAuthority | None:
    """The CA in a text. None if there is none, or if the key belongs to another certificate."""
    read = CertificateAuthority(Secret(text))
    try:
        return read if read.key.public_key() == read.certificate.public_key() else None
    except BROKEN:
        return None


def new_ca(now: datetime) -> CertificateAuthority:
    key = ec.generate_private_key(ec.SECP256R1())
    # Each CA has a name of its own, because verification tries an issuer of the same name first.
    name = f"Overweave {now:%Y-%m-%d %H:%M:%S} {x509.random_serial_number() % 2**32:08x}"
    certificate = (
        _builder(name, None, key, now, now + timedelta(days=365 * CA_YEARS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return CertificateAuthority(Secret(_pem(key) + _pem(certificate)))


@dataclass
class Issuer:
    """Says what each host's file is to hold. It issues a certificate only once, so that a plan that is made
    again wants the same.

    ``files`` are those that hosts have now. A new CA takes over in three rounds: first all hosts trust
    both, then they get certificates of the new one, and then they forget the old one. A deployment sees from
    the hosts which round is next, so it continues a change that was interrupted.
    """

    authority: CertificateAuthority
    files: Mapping[str, HostFile]
    now: datetime
    issued: dict[tuple[Wanted, bytes], str] = field(default_factory=dict, repr=False)

    def file(self, wanted: Wanted, *, later: bool = False) -> Secret:
        """The text that a host's file is to have. ``later``: the host must not show others a certificate of a
        new CA yet."""
        host_file = self.files.get(wanted.host)
        keep = host_file is not None and self._keeps(host_file, wanted, later=later)
        own = _own(host_file) if host_file and keep else self._issued(wanted)
        return Secret(own + "".join(_pem(certificate) for certificate in self.trusted))

    @cached_property
    def trusted(self) -> Sequence[x509.Certificate]:
        """This CA, and those that issued certificates that hosts still use."""
        known: dict[x509.Certificate, None] = {self.authority.certificate: None}
        for file in self.files.values():
            if file.certificate and not self.authority.signed(file.certificate):
                known |= dict.fromkeys(c for c in file.trusted if issued_by(file.certificate, c))
        return list(known)

    @property
    def authorities(self) -> Secret:
        """The text of a file with only the CAs that hosts are to trust."""
        return Secret("".join(map(_pem, self.trusted)))

    def operator(self) -> Secret:
        """The key and certificate with which an operator's machine calls the store, and the CAs that
        it trusts."""
        return Secret(self._issued(OPERATOR_CERTIFICATE) + self.authorities.reveal())

    @cached_property
    def shown(self) -> frozenset[str]:
        """Fingerprints of the certificates that hosts have from this CA."""
        return frozenset(
            file.fingerprint
            for file in self.files.values()
            if file.certificate and self.authority.signed(file.certificate)
        )

    @cached_property
    def is_trusted(self) -> bool:
        """Whether all hosts that have a certificate trust this CA."""
        certificate = self.authority.certificate
        return all(certificate in file.trusted for file in self.files.values() if file.certificate)

    def _keeps(self, file: HostFile, wanted: Wanted, *, later: bool) -> bool:
        if self.authority.fits(file.certificate, wanted, self.now):
            return True
        certificate = file.certificate
        if not (certificate and _names_match(certificate, wanted) and _is_valid(certificate, self.now)):
            return False
        # Another CA issued it, and everything else is right.
        old = not self.authority.signed(certificate) and any(issued_by(certificate, c) for c in file.trusted)
        return old and (later or not self.is_trusted)

    def _issued(self, wanted: Wanted) -> str:
        key = (wanted, self.authority.certificate.fingerprint(hashes.SHA256()))
        if key not in self.issued:
            self.issued[key] = self.authority.issue(wanted, self.now)
        return self.issued[key]


def resolve_ca(
    texts: Iterable[str], now: datetime, otherwise: CertificateAuthority | None = None
) -> CertificateAuthority:
    """The CA of a fleet. ``texts`` are those of the CAs on its hosts. The newest one that is
    valid wins, so that an interrupted change continues. Without one it is ``otherwise``, or a new one."""
    valid = [known for known in map(authority, texts) if known and _is_valid(known.certificate, now)]
    if valid:
        return max(valid, key=lambda known: (known.certificate.not_valid_before_utc, known.text.reveal()))
    return otherwise or new_ca(now)


def _own(file: HostFile) -> str:
    """The key and the certificate of a host's file, without those that it trusts."""
    assert file.certificate is not None
    key = serialization.load_pem_private_key(file.text.reveal().encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return _pem(key) + _pem(file.certificate)


def issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except BROKEN:
        return False
    return True


def _is_valid(certificate: x509.Certificate, at: datetime) -> bool:
    return certificate.not_valid_before_utc <= at < certificate.not_valid_after_utc


def _names_match(certificate: x509.Certificate, wanted: Wanted) -> bool:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except BROKEN:
        return False
    addresses = {str(address) for address in names.get_values_for_type(x509.IPAddress)}
    dns_names = frozenset(names.get_values_for_type(x509.DNSName))
    return dns_names == wanted.names and addresses == {"127.0.0.1", wanted.address}


def _builder(
    name: str, issuer: x509.Name | None, key: ec.EllipticCurvePrivateKey, now: datetime, ends: datetime
) -> x509.CertificateBuilder:
    # The standard allows 64 characters; cryptography counts bytes.
    short = name.encode()[:64].decode(errors="ignore")
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, short)])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if issuer is None else issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(ends)
    )


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        encipher_only=False,
        decipher_only=False,
    )


def _pem(item: x509.Certificate | ec.EllipticCurvePrivateKey) -> str:
    if isinstance(item, x509.Certificate):
        return item.public_bytes(serialization.Encoding.PEM).decode()
    unencrypted = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return item.private_bytes(serialization.Encoding.PEM, *unencrypted).decode()


def now() -> datetime:
    return datetime.now(UTC)
