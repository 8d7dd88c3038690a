"""Lets a host apply its own policy to the containers of a host that has another one.

A host announces in clear only the terms that its policy has, because labels may be secret. One that has
missed a change would thus hide the labels of a new rule, and its containers would escape that rule. So it
also announces a keyed digest of each term, in which the others look for the terms of their policy.
"""

from __future__ import annotations

import binascii
import hmac
from functools import lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

DIGEST_TERM_PREFIX = "#"
"""The digests travel as one more term, which an agent of an earlier version ignores."""
DIGEST_BYTES, DIGEST_CHARACTERS, MAX_TERMS = 6, 8, 402
"""A name and 200 labels. With that many, the 1,024 containers of a bridge still fit into one list."""


def _digest_term(key: bytes, term: str) -> str:
    """Return a short HMAC, in base64, of a container's name or label."""
    digest = hmac.digest(key, b"term" + term.encode(errors="replace"), "sha256")
    return binascii.b2a_base64(digest[:DIGEST_BYTES], newline=False).decode()


class TermDigests:
    """A codec that hides containers' names and labels (their terms) in HMAC digests, and recognises in other
    hosts' digests those that the local policy selects by."""

    def __init__(self, keys: Sequence[bytes], policy_terms: Iterable[str]) -> None:
        self._key = keys[0]
        self._terms = {_digest_term(key, term): term for term in policy_terms for key in keys}
        self.conceal = lru_cache(maxsize=1024)(self._conceal)

    def _conceal(self, terms: tuple[str, ...]) -> str:
        """Return one string with the HMAC digests of a container's name and labels."""
        return DIGEST_TERM_PREFIX + "".join(
            _digest_term(self._key, term) for term in sorted(terms, key=len)[:MAX_TERMS]
        )

    def reveal(self, announced: Sequence[str]) -> tuple[str, ...]:
        """Decode the name and labels that another host ``announced`` for a container.

        Clear-text entries are kept. An HMAC digest is replaced by the matching name or label from the
        local policy's selectors, or dropped if none matches.
        """
        terms = {term for term in announced if not term.startswith(DIGEST_TERM_PREFIX)}
        for packed in (term for term in announced if self._terms and term.startswith(DIGEST_TERM_PREFIX)):
            starts = range(len(DIGEST_TERM_PREFIX), len(packed), DIGEST_CHARACTERS)
            terms.update(
                filter(
                    None, (self._terms.get(packed[offset : offset + DIGEST_CHARACTERS]) for offset in starts)
                )
            )
        return tuple(sorted(terms))
