"""The shop's certificates, good and bad, and the authority that its visitors trust."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

SITE = "shop.test"
AUTHORITY = "authority"
NAMES_AND_DAYS_LEFT = {
    "valid": (SITE, 80),
    "ending": (SITE, 5),
    "expired": (SITE, -1),
    "other": ("blog.test", 80),
}


def make_certificates() -> dict[str, str]:
    """Return the files of the folder `tls`. Each server's certificate is followed by its key."""
    signer = ec.generate_private_key(ec.SECP256R1())
    files = {f"tls/{AUTHORITY}.pem": _issue_certificate(AUTHORITY, 365, signer, signer)}
    for file, (name, days) in NAMES_AND_DAYS_LEFT.items():
        key = ec.generate_private_key(ec.SECP256R1())
        secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        files[f"tls/{file}.pem"] = _issue_certificate(name, days, key, signer) + secret
    return files


def _issue_certificate(
    name: str, days_left: int, key: ec.EllipticCurvePrivateKey, signer: ec.EllipticCurvePrivateKey
) -> str:
    end = datetime.now(UTC) + timedelta(days=days_left)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
        .issuer_name(x509.Name.from_rfc4514_string(f"CN={AUTHORITY}"))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(end - timedelta(days=max(90, days_left + 1)))
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=key is signer, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .sign(signer, hashes.SHA256())
    )
    return certificate.public_bytes(Encoding.PEM).decode()
