"""Reads the dates of a certificate. Python does that only for one that it has verified. Pure."""

from __future__ import annotations

from datetime import datetime, timezone

VERSION_TAG, SHORT_TIME_TAG = 0xA0, 0x17
MAX_FIELDS = 6


def read_validity(certificate: bytes) -> tuple[float, float]:
    """Return `Answer.expiry` and `Answer.lifetime` of a certificate in DER; zeros if it can't be read."""
    try:
        signed = _split_fields(_split_fields(certificate)[0][1])[0][1]
        fields = [content for tag, content in _split_fields(signed) if tag != VERSION_TAG]
        issuer, validity, subject = fields[2:5]
        start, end = (_parse_time(tag, text) for tag, text in _split_fields(validity))
    except (IndexError, ValueError):
        return 0, 0
    # 0 stands for an unknown date.
    return max(end, 1), 0 if issuer == subject else end - start


def _split_fields(data: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the content of the first few values."""
    fields: list[tuple[int, bytes]] = []
    while data and len(fields) < MAX_FIELDS:
        start, length = 2, data[1]
        if length > 0x80:
            start += length - 0x80
            length = int.from_bytes(data[2:start], "big")
        fields.append((data[0], data[start : start + length]))
        data = data[start + length :]
    return fields


def _parse_time(tag: int, text: bytes) -> float:
    if tag == SHORT_TIME_TAG:
        text = (b"19" if text >= b"50" else b"20") + text
    month, day, hour, minute, second = (int(text[at : at + 2]) for at in range(4, 14, 2))
    return datetime(int(text[:4]), month, day, hour, minute, second, tzinfo=timezone.utc).timestamp()
