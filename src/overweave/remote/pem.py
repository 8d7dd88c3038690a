"""Reads a certificate in PEM format."""

from __future__ import annotations

from datetime import datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.x509.oid import NameOID

CRYPTO_ERRORS = (ValueError, TypeError, UnsupportedAlgorithm, InvalidSignature, x509.ExtensionNotFound)
"""What cryptography raises for something that it can't read, or that does not fit."""
SUBJECT_OIDS = (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME)


def summarize_certificate(text: str) -> tuple[datetime, datetime, str, str, str] | None:
    """Return the start and end of validity, the common name, the organizational unit and the organization
    of the first certificate in a PEM text.

    A missing attribute is empty. The result is None without a certificate.
    """
    try:
        first, *_ = x509.load_pem_x509_certificates(text.encode())
        attributes = (first.subject.get_attributes_for_oid(oid) for oid in SUBJECT_OIDS)
        name, unit, organization = (str(found[0].value) if found else "" for found in attributes)
    except CRYPTO_ERRORS:
        return None
    return first.not_valid_before_utc, first.not_valid_after_utc, name, unit, organization
