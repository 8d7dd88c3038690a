"""The section ``check`` of an inventory: what containers must reach, and what the operator accepts."""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import IPv4Address
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

from overweave.agent.records import MOST_ITEMS, Accept, Target
from overweave.core.model import Check
from overweave.core.printable import one_line

from .fields import CautiousModel, HostName, Model, Text, Word, read_choice, read_listed
from .networks import refuse_unknown

MOST_TARGETS, MOST_RULES, MOST_CHARACTERS = 20, 200, 300


def parse_target(text: str) -> Target:
    """``HOST:PORT``, or ``HOST`` for a ping. Raises `ValueError`."""
    host, colon, port = text.lower().partition(":")
    shown = one_line(text, 100)
    if "://" in text:
        raise ValueError(f"'{shown}' is a URL; write HOST:PORT, as in db.example.com:5432")
    if ":" in port:
        raise ValueError(f"'{shown}' is IPv6, and containers on an overlay have only IPv4")
    if colon and not (re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) < 65536):
        raise ValueError(f"'{shown}' has no TCP port from 1 to 65535 after its colon")
    try:
        if re.fullmatch(r"[0-9.]*", host):
            IPv4Address(host)
        elif len(host) > 253 or not re.fullmatch(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*\.?", host):
            raise ValueError
    except ValueError:
        raise ValueError(f"'{shown}' names no host; write HOST:PORT, or HOST alone for a ping") from None
    return Target(host, int(port or 0))


def _valid_target(text: str) -> str:
    return str(parse_target(text))


def _valid_finding(text: str) -> str:
    if not re.fullmatch(r"[a-z][a-z0-9-]{0,40}(\.[a-z0-9-]{1,40})?", text):
        raise ValueError(f"'{one_line(text, 100)}' is not the name of a finding, such as egress.fleet")
    return text


_Short = Field(max_length=MOST_CHARACTERS)
_Many = Field(min_length=1, max_length=MOST_ITEMS)
_Target = Annotated[Word, AfterValidator(_valid_target)]


class GivenAccept(CautiousModel):
    if_omitted = {"hosts": "all hosts", "containers": "all containers"}

    finding: Annotated[str, BeforeValidator(read_choice), AfterValidator(_valid_finding)]
    hosts: Annotated[list[HostName], _Many, BeforeValidator(read_listed)] | None = None
    containers: Annotated[list[Annotated[Word, _Short]], _Many, BeforeValidator(read_listed)] | None = None
    reason: Annotated[Text, _Short] = ""


class GivenCheck(Model):
    egress: Annotated[list[_Target], Field(max_length=MOST_TARGETS), BeforeValidator(read_listed)] = []
    accept: Annotated[list[GivenAccept], Field(max_length=MOST_RULES)] = []


def build_check(given: GivenCheck, hosts: Sequence[str]) -> Check:
    rules = []
    for number, rule in enumerate(given.accept):
        refuse_unknown(f"check.accept.{number}.hosts", rule.hosts or [], hosts)
        rules.append(Accept(rule.finding, tuple(rule.hosts or ()), tuple(rule.containers or ()), rule.reason))
    return Check(tuple(dict.fromkeys(map(parse_target, given.egress))), tuple(rules))
