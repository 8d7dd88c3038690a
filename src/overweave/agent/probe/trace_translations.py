"""Tells `fab trace` which addresses a container translates. Requests and answers are those of `check`."""

from __future__ import annotations

import sys

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.translations import read_translations
from overweave.agent.model.records import encode_json_word
from overweave.agent.runtime.protocol import report


def main(token: str, namespace: str) -> None:
    for _ in sys.stdin:
        try:
            with enter_namespace(namespace):
                report(token, "answer", encode_json_word(read_translations()))
        except OSError as e:
            report(token, "failed", e)
