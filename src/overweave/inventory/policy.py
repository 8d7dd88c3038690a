"""The section ``policy`` of an inventory: who may reach whom."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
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

from overweave.agent.model import policy
from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.policy import Allow, Ports, Rule, make_label_term, make_name_term
from overweave.core.errors import InventoryError
from overweave.core.printable import to_safe_line

from .expansion import Budget
from .fields import Text, Word
from .networks import refuse_unknown_hosts
from .values import is_null, read_choice, wrap_scalar_in_list

ALL_HOSTS = "*"
MAX_ITEMS, MAX_TEXT_LENGTH = 1000, 1000


def parse_ports(text: str) -> Ports:
    """Parse ports such as tcp/5432, udp/8000-8100, 53/udp, tcp or icmp. Raises `ValueError`."""
    shown = to_safe_line(text, 60)
    if docker_style := re.fullmatch(r"([0-9-]+)/(tcp|udp)", text):
        text = f"{docker_style[2]}/{docker_style[1]}"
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


def normalise_ip_range(text: str) -> str:
    """Return an IP address or range in canonical CIDR form. Raises `ValueError` if it is invalid or has
    host bits set."""
    try:
        network = ip_network(text.replace("%", "?"), strict=False)
    except ValueError:
        raise ValueError(f"'{to_safe_line(text, 60)}' is no address or range such as 10.0.0.0/24") from None
    if network.network_address != ip_network(text.partition("/")[0]).network_address:
        raise ValueError(f"'{text}' has host bits set; the range is {network}")
    return str(network)


def _read_labels(value: object) -> object:
    """Convert a single container label, or a mapping of labels as in Compose and Kubernetes, to a list such
    as ``["role=db"]``."""
    if isinstance(value, dict) and all(
        isinstance(label_value, str | int | float) for label_value in value.values()
    ):
        return [
            f"{key}={str(label_value).lower() if isinstance(label_value, bool) else label_value}"
            for key, label_value in value.items()
        ]
    return wrap_scalar_in_list(value)


def _validate_label(text: str) -> str:
    """Return the text if it is a container label selector, ``KEY=VALUE`` or ``KEY``. Raises `ValueError`
    otherwise."""
    key = text.partition("=")[0]
    if not key or key != key.strip() or key.endswith("!"):
        raise ValueError(f"'{to_safe_line(text, 60)}' is no label such as role=db, or role for any value")
    return text


def _validate_exact_name(text: str) -> str:
    """Return the text if it is a literal container, project or service name. Raises `ValueError` for
    wildcards and the like."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]*", text):
        raise ValueError(f"'{to_safe_line(text, 60)}' is no whole name; a label selects several containers")
    return text


_NonEmptyList = Field(min_length=1, max_length=MAX_ITEMS)
_ShortText = Field(max_length=MAX_TEXT_LENGTH)
_Name = Annotated[Word, _ShortText, AfterValidator(_validate_exact_name)]
_Label = Annotated[Text, _ShortText, AfterValidator(_validate_label)]
_Ranges = Annotated[
    list[Annotated[Word, AfterValidator(normalise_ip_range)]],
    _NonEmptyList,
    BeforeValidator(wrap_scalar_in_list),
]
_Port = Annotated[str, BeforeValidator(read_choice), AfterValidator(lambda text: str(parse_ports(text)))]


class _StrictModel(BaseModel):
    """The base class for validating the parts of the inventory's ``policy`` section.

    It refuses a key without a value. Ignoring that key, as other sections do, would allow more traffic
    than intended.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, defer_build=True)

    @field_validator("*", mode="before")
    @classmethod
    def _refuse_null_or_peer_list(cls, value: Any, info: ValidationInfo) -> Any:
        """Raise `ValueError` for a policy key without a value, and for a list under ``to`` or ``from``."""
        if is_null(value):
            advice = "; `allow: []` allows nothing" if info.field_name == "allow" else ""
            raise ValueError(f"has no value{advice}")
        if isinstance(value, list) and info.field_name in ("to", "from_"):
            raise ValueError(
                "must be one mapping such as {label: role=db}; write an entry for each of the list"
            )
        return value


class GivenSelector(_StrictModel):
    """Selects containers in a network policy rule: by label, Compose project, service or name. All given
    conditions must match."""

    label: Annotated[list[_Label], _NonEmptyList, BeforeValidator(_read_labels)] | None = None
    project: _Name | None = None
    service: _Name | None = None
    name: _Name | None = None


class GivenPeer(GivenSelector):
    """The remote end of connections that a network policy allows: containers, hosts, or the addresses in
    ``range`` without those in ``except``."""

    host: Annotated[list[Word], _NonEmptyList, BeforeValidator(wrap_scalar_in_list)] | None = None
    range: _Ranges | None = None
    except_: _Ranges | None = Field(None, alias="except")


class GivenAllow(_StrictModel):
    """An entry of a network policy rule's ``allow`` list: the permitted clients (``from``) or servers
    (``to``), and ports. An omitted key permits any."""

    from_: GivenPeer | None = Field(None, alias="from")
    to: GivenPeer | None = None
    ports: Annotated[list[_Port], _NonEmptyList, BeforeValidator(wrap_scalar_in_list)] | None = None


class GivenRule(_StrictModel):
    """A rule in the inventory's ``policy``. It limits the connections ``to`` or ``from`` the selected
    containers to those in ``allow``."""

    to: GivenSelector | None = None
    from_: GivenSelector | None = Field(None, alias="from")
    allow: Annotated[list[GivenAllow], Field(max_length=policy.MAX_POLICY_RULES)]


def require_rule_list(value: object) -> object:
    """Return the ``policy`` section if it is a list. Raises `ValueError` otherwise."""
    if not isinstance(value, list):
        raise ValueError("must be a list of rules, each after a dash; `policy: []` removes the policy")
    return value


def build_policy(given: Sequence[GivenRule], hosts: Collection[str]) -> tuple[Rule, ...]:
    """Build the policy's rules from the inventory's section. Raises `InventoryError` if they are invalid or
    too large."""
    budget = Budget()
    rules = tuple(_build_rule(f"policy.{number}", rule, hosts, budget) for number, rule in enumerate(given))
    if len(policy.format_policy_file(rules)) > policy.MAX_POLICY_BYTES:
        hint = "select containers by a label that they share"
        raise InventoryError("policy", f"takes more than {policy.MAX_POLICY_BYTES >> 20} MiB", hint=hint)
    return rules


def _build_rule(key_path: str, given: GivenRule, hosts: Collection[str], budget: Budget) -> Rule:
    """Build an ingress (``to``) or egress (``from``) rule from its inventory entry at ``key_path``. ``hosts``
    are the valid host names."""
    selector = given.to or given.from_
    if not selector or (given.to and given.from_):
        hint = (
            "`to:` limits who reaches some containers, and `from:` what they reach; each needs its own rule"
        )
        raise InventoryError(key_path, "needs either `to` or `from`", hint=hint)
    subject_key, peer_key = ("to", "from") if given.to else ("from", "to")
    allows = []
    for number, allow in enumerate(given.allow):
        peers = {"to": allow.to, "from": allow.from_}
        if peers[subject_key]:
            entry_path = f"{key_path}.allow.{number}.{subject_key}"
            raise InventoryError(
                entry_path, f"the rule has its `{subject_key}` already", hint=f"write `{peer_key}:` here"
            )
        ports = tuple(map(parse_ports, allow.ports or ()))
        allows.append(
            _build_peer(f"{key_path}.allow.{number}.{peer_key}", peers[peer_key], hosts, budget)._replace(
                ports=ports
            )
        )
    return Rule(policy.INGRESS if given.to else policy.EGRESS, _build_selector(selector), tuple(allows))


def _build_selector(given: GivenSelector) -> tuple[str, ...]:
    """Return the label and name conditions that a container must all meet to be selected. Without any, every
    container is selected."""
    compose = {PROJECT_LABEL: given.project, SERVICE_LABEL: given.service}
    labels = (*(given.label or ()), *(f"{key}={value}" for key, value in compose.items() if value))
    terms = (*map(make_label_term, labels), *([make_name_term(given.name)] if given.name else []))
    return tuple(sorted({*terms})) or (policy.EVERY_CONTAINER,)


def _build_peer(key_path: str, given: GivenPeer | None, hosts: Collection[str], budget: Budget) -> Allow:
    """Build an allow entry, still without ports, for the containers, hosts or address ranges that ``given``
    names. None allows anybody."""
    if given is None:
        return Allow()
    selects_containers = bool(given.model_fields_set & GivenSelector.model_fields.keys())
    if selects_containers + bool(given.host) + bool(given.range) > 1:
        raise InventoryError(
            key_path, "mixes containers, hosts and ranges", hint="give each its own entry of `allow`"
        )
    if given.except_ and not given.range:
        raise InventoryError(f"{key_path}.except", "belongs to a `range`", hint="add one, such as 0.0.0.0/0")
    if given.range:
        return Allow(
            policy.RANGES,
            tuple(_subtract_ranges(f"{key_path}.except", given.range, given.except_ or (), budget)),
        )
    if given.host == [ALL_HOSTS]:
        return Allow(policy.HOSTS)
    if given.host:
        refuse_unknown_hosts(f"{key_path}.host", given.host, hosts)
        return Allow(policy.HOSTS, tuple(given.host))
    return Allow(policy.CONTAINERS, _build_selector(given))


def _subtract_ranges(
    key_path: str, ranges: Sequence[str], holes: Sequence[str], budget: Budget
) -> Iterator[str]:
    """Return the CIDR ranges that are left of ``ranges`` without ``holes``. Raises `InventoryError` at
    ``key_path`` unless each hole is a proper part of a range."""
    networks: list[Any] = [ip_network(network) for network in ranges]
    remaining = networks
    for hole in map(ip_network, holes):
        # Each hole splits a range into up to 128, and the next one goes through all of them.
        budget.spend(len(networks) + len(remaining))
        if not any(
            hole.version == network.version and hole != network and network.supernet_of(hole)
            for network in networks
        ):
            raise InventoryError(
                key_path, f"{hole} is not a part of the `range`", hint="remove it, or widen that"
            )
        touched = [
            network for network in remaining if network.version == hole.version and network.overlaps(hole)
        ]
        parts = [
            part
            for network in touched
            if network.prefixlen < hole.prefixlen
            for part in network.address_exclude(hole)
        ]
        remaining = [network for network in remaining if network not in touched] + parts
        budget.spend(len(parts))
    return map(str, remaining)
