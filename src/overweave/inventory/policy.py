"""The section ``policy`` of an inventory: who may reach whom."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from ipaddress import ip_network
from typing import Annotated, Any

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    ValidationInfo,
    field_validator,
)

from overweave.agent import policy
from overweave.agent.policy import Allow, Ports, Rule, label_term, name_term
from overweave.core.errors import InventoryError
from overweave.core.printable import one_line

from .fields import Text, Word, is_nothing, read_choice, read_listed
from .networks import refuse_unknown

ALL_HOSTS = "*"
MOST_ITEMS, MOST_CHARACTERS = 1000, 1000


def parse_ports(text: str) -> Ports:
    """Raises `ValueError`."""
    shown = one_line(text, 60)
    if dockers := re.fullmatch(r"([0-9-]+)/(tcp|udp)", text):
        text = f"{dockers[2]}/{dockers[1]}"
    elif re.fullmatch(r"[0-9-]+", text):
        raise ValueError(f"'{shown}' has to begin with its protocol: write tcp/{shown}")
    match = re.fullmatch(r"icmp|(tcp|udp)(?:/([0-9]{1,9})(?:-([0-9]{1,9}))?)?", text)
    if not match:
        raise ValueError(f"'{shown}' is no port such as tcp/5432, udp/8000-8100, tcp or icmp")
    if not match[2]:
        return Ports(text)
    first, last = int(match[2]), int(match[3] or match[2])
    if not 0 < first <= last <= policy.LAST_PORT:
        raise ValueError(f"'{shown}': ports go from 1 to {policy.LAST_PORT}, and the lower one comes first")
    return Ports(match[1], first, last)


def valid_range(text: str) -> str:
    try:
        whole = ip_network(text.replace("%", "?"), strict=False)
    except ValueError:
        raise ValueError(f"'{one_line(text, 60)}' is no address or range such as 10.0.0.0/24") from None
    if whole.network_address != ip_network(text.partition("/")[0]).network_address:
        raise ValueError(f"'{text}' has host bits set; the range is {whole}")
    return str(whole)


def _read_labels(value: object) -> object:
    """Also a mapping, as Compose and Kubernetes have them."""
    if isinstance(value, dict) and all(isinstance(one, str | int | float) for one in value.values()):
        return [f"{key}={str(one).lower() if isinstance(one, bool) else one}" for key, one in value.items()]
    return read_listed(value)


def _valid_label(text: str) -> str:
    key = text.partition("=")[0]
    if not key or key != key.strip() or key.endswith("!"):
        raise ValueError(f"'{one_line(text, 60)}' is no label such as role=db, or role for any value")
    return text


def _exact(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]*", text):
        raise ValueError(f"'{one_line(text, 60)}' is no whole name; a label selects several containers")
    return text


_Some = Field(min_length=1, max_length=MOST_ITEMS)
_Short = Field(max_length=MOST_CHARACTERS)
_Name = Annotated[Word, _Short, AfterValidator(_exact)]
_Label = Annotated[Text, _Short, AfterValidator(_valid_label)]
_Ranges = Annotated[list[Annotated[Word, AfterValidator(valid_range)]], _Some, BeforeValidator(read_listed)]
_Port = Annotated[str, BeforeValidator(read_choice), AfterValidator(lambda text: str(parse_ports(text)))]


class _Strict(BaseModel):
    """Unlike in other sections, a key without a value is refused: to leave it out would allow more."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    @field_validator("*", mode="before")
    @classmethod
    def _has_value(cls, value: Any, info: ValidationInfo) -> Any:
        if is_nothing(value):
            advice = "; `allow: []` allows nothing" if info.field_name == "allow" else ""
            raise ValueError(f"has no value{advice}")
        if isinstance(value, list) and info.field_name in ("to", "from_"):
            raise ValueError(
                "must be one mapping such as {label: role=db}; write an entry for each of the list"
            )
        return value


class GivenSelector(_Strict):
    label: Annotated[list[_Label], _Some, BeforeValidator(_read_labels)] | None = None
    project: _Name | None = None
    service: _Name | None = None
    name: _Name | None = None


class GivenPeer(GivenSelector):
    host: Annotated[list[Word], _Some, BeforeValidator(read_listed)] | None = None
    range: _Ranges | None = None
    except_: _Ranges | None = Field(None, alias="except")


class GivenAllow(_Strict):
    from_: GivenPeer | None = Field(None, alias="from")
    to: GivenPeer | None = None
    ports: Annotated[list[_Port], _Some, BeforeValidator(read_listed)] | None = None


class GivenRule(_Strict):
    to: GivenSelector | None = None
    from_: GivenSelector | None = Field(None, alias="from")
    allow: Annotated[list[GivenAllow], Field(max_length=policy.MOST_RULES)]


def require_rule_list(value: object) -> object:
    if not isinstance(value, list):
        raise ValueError("must be a list of rules, each after a dash; `policy: []` removes the policy")
    return value


def build_policy(given: Sequence[GivenRule], hosts: Sequence[str]) -> tuple[Rule, ...]:
    """Raises `InventoryError`."""
    rules = tuple(_rule(f"policy.{number}", rule, hosts) for number, rule in enumerate(given))
    if len(policy.policy_text(rules)) > policy.MOST_BYTES:
        hint = "select containers by a label that they share"
        raise InventoryError("policy", f"takes more than {policy.MOST_BYTES >> 20} MiB", hint=hint)
    return rules


def _rule(at: str, given: GivenRule, hosts: Sequence[str]) -> Rule:
    selector = given.to or given.from_
    if not selector or (given.to and given.from_):
        hint = (
            "`to:` limits who reaches some containers, and `from:` what they reach; each needs its own rule"
        )
        raise InventoryError(at, "needs either `to` or `from`", hint=hint)
    own, other = ("to", "from") if given.to else ("from", "to")
    allows = []
    for number, allow in enumerate(given.allow):
        peers = {"to": allow.to, "from": allow.from_}
        if peers[own]:
            where = f"{at}.allow.{number}.{own}"
            raise InventoryError(where, f"the rule has its `{own}` already", hint=f"write `{other}:` here")
        ports = tuple(map(parse_ports, allow.ports or ()))
        allows.append(_peer(f"{at}.allow.{number}.{other}", peers[other], hosts)._replace(ports=ports))
    return Rule(policy.INGRESS if given.to else policy.EGRESS, _selector(selector), tuple(allows))


def _selector(given: GivenSelector) -> tuple[str, ...]:
    compose = {policy.PROJECT_LABEL: given.project, policy.SERVICE_LABEL: given.service}
    labels = (*(given.label or ()), *(f"{key}={value}" for key, value in compose.items() if value))
    terms = (*map(label_term, labels), *([name_term(given.name)] if given.name else []))
    return tuple(sorted({*terms})) or (policy.EVERY,)


def _peer(at: str, given: GivenPeer | None, hosts: Sequence[str]) -> Allow:
    if given is None:
        return Allow()
    selects = bool(given.model_fields_set & GivenSelector.model_fields.keys())
    if selects + bool(given.host) + bool(given.range) > 1:
        raise InventoryError(
            at, "mixes containers, hosts and ranges", hint="give each its own entry of `allow`"
        )
    if given.except_ and not given.range:
        raise InventoryError(f"{at}.except", "belongs to a `range`", hint="add one, such as 0.0.0.0/0")
    if given.range:
        return Allow(policy.RANGES, tuple(_without(f"{at}.except", given.range, given.except_ or ())))
    if given.host == [ALL_HOSTS]:
        return Allow(policy.HOSTS)
    if given.host:
        refuse_unknown(f"{at}.host", given.host, hosts)
        return Allow(policy.HOSTS, tuple(given.host))
    return Allow(policy.CONTAINERS, _selector(given))


def _without(at: str, ranges: Sequence[str], holes: Sequence[str]) -> Iterator[str]:
    whole: list[Any] = [ip_network(one) for one in ranges]
    left = whole
    for hole in map(ip_network, holes):
        if not any(hole.version == one.version and hole != one and one.supernet_of(hole) for one in whole):
            raise InventoryError(at, f"{hole} is not a part of the `range`", hint="remove it, or widen that")
        touched = [one for one in left if one.version == hole.version and one.overlaps(hole)]
        parts = [
            part for one in touched if one.prefixlen < hole.prefixlen for part in one.address_exclude(hole)
        ]
        left = [one for one in left if one not in touched] + parts
    return map(str, left)
