"""Finds rules of a policy that probably don't say what their author meant. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Network
from itertools import islice, pairwise

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.policy import (
    ANYBODY,
    RANGES,
    Rule,
    describe_selector,
    iter_selectors,
    make_label_term,
)
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.printable import to_safe_line

from .policy_access import Selector

MAX_WARNINGS = 10
LABEL_TERM_PREFIX = make_label_term("")
COMPOSE_KEYS = {PROJECT_LABEL: "project", SERVICE_LABEL: "service"}


class _ContainerTermIndex:
    """An index of a network's containers by the terms (names and labels) that selectors match."""

    def __init__(self, containers: Collection[frozenset[str]]) -> None:
        self._by_term = group_by_key((term, terms) for terms in containers for term in terms)
        self.spellings = {term.lower(): term for term in sorted(self._by_term)}

    def has_match(self, selector: Sequence[str]) -> bool:
        """Return whether some container has all the names and labels in ``selector``."""
        candidates = min((self._by_term.get(term, []) for term in selector), key=len)
        return any(terms.issuperset(selector) for terms in candidates)


def check_selectors(
    rules: Sequence[Rule],
    terms: Collection[frozenset[str]],
    network: str,
    *,
    refuse: bool,
    has_all_hosts: bool,
) -> Iterator[Finding]:
    """Report policy selectors that match no container. ``terms`` has each container's set of name and labels.

    ``refuse`` makes a likely typo an error instead of a warning. Other unmatched selectors are reported only
    with ``has_all_hosts``, when all containers are known.
    """
    containers, unmatched = _ContainerTermIndex(terms), []
    for number, rule in enumerate(rules, 1):
        for selector in dict.fromkeys(iter_selectors([rule])):
            if containers.has_match(selector):
                continue
            message = (
                f"rule {number}: {to_safe_line(describe_selector(selector), 100)} matches no "
                f"container on {network}"
            )
            if fix := _suggest_correction(selector, containers):
                matters = "the rule does not apply to the containers that it seems to mean"
                yield (error if refuse else warning)("policy.selector", message, matters=matters, fix=fix)
            elif has_all_hosts:
                unmatched.append(message)
    if len(unmatched) > MAX_WARNINGS:
        unmatched[MAX_WARNINGS - 1 :] = [
            f"{len(unmatched) - MAX_WARNINGS + 1} more selectors match no container"
        ]
    for message in unmatched:
        yield warning(
            "policy.selector", message, fix="check its spelling; it applies to later containers, too"
        )


def _suggest_correction(selector: Selector, containers: _ContainerTermIndex) -> str:
    """Return advice on fixing a selector that matches nothing because of a likely syntax or case mistake; ""
    if no mistake is recognized."""
    reinterpreted = (
        part
        for term in selector
        for part in ([term] if containers.has_match([term]) else _reinterpret_label(term))
    )
    intended_terms = [
        term if containers.has_match([term]) else containers.spellings.get(term.lower(), term)
        for term in reinterpreted
    ]
    if any(term.startswith(f"{LABEL_TERM_PREFIX}!") for term in intended_terms):
        return "a selector has no negation: give those containers a label of their own"
    if containers.has_match(intended_terms):
        return f"write {to_safe_line(_format_selector(intended_terms), 300)}"
    values = group_by_key((term.partition("=")[0], term) for term in intended_terms if "=" in term)
    if any(
        len(same_key_terms) > 1 and containers.has_match([term])
        for same_key_terms in values.values()
        for term in same_key_terms
    ):
        return "a container must have all labels of a list: write a rule or an entry for each value"
    return ""


def _reinterpret_label(term: str) -> Iterator[str]:
    """Yield the label terms that the author probably meant by a label in kubectl, YAML or shell syntax, such
    as "a=1,b=2" or "a: 1"."""
    if not term.startswith(LABEL_TERM_PREFIX):
        yield term
        return
    for part in re.split(r",\s*|\s(?=[\w.-]+=)", term.removeprefix(LABEL_TERM_PREFIX).strip(", ")):
        key, *value = (text.strip(" \"'") for text in re.split("==?|:", part, maxsplit=1))
        yield make_label_term(key if value in ([], ["*"]) else f"{key}={value[0]}")


def _format_selector(terms: Sequence[str]) -> str:
    """Write a selector as an inventory has it."""
    keys, labels = [], []
    for term in terms:
        kind, _, text = term.partition(":")
        key, _, value = text.partition("=")
        if not term.startswith(LABEL_TERM_PREFIX):
            keys.append(f"{kind}: {text}")
        elif key in COMPOSE_KEYS and value:
            keys.append(f"{COMPOSE_KEYS[key]}: {value}")
        else:
            labels.append(text if re.fullmatch(r"\w[\w.=/-]*", text) else json.dumps(text))
    if labels:
        keys.append(f"label: [{', '.join(labels)}]" if labels[1:] else f"label: {labels[0]}")
    return f"{{{', '.join(keys)}}}"


def check_entries(rules: Sequence[Rule], subnet: IPv4Network) -> Iterator[Finding]:
    """Warn of ``allow`` entries that a stray YAML dash has split in two, and of address ranges inside the
    network's ``subnet``, which can match nothing."""
    findings = (
        finding
        for number, rule in enumerate(rules, 1)
        for finding in _check_rule_entries(number, rule, subnet)
    )
    return islice(findings, MAX_WARNINGS)


def _check_rule_entries(number: int, rule: Rule, subnet: IPv4Network) -> Iterator[Finding]:
    """Warn of one rule's ``allow`` entries that look split by mistake, or name a range inside the network.
    ``number`` is the rule's position."""
    for first, second in pairwise(rule.allow):
        if first.kind != ANYBODY and not first.ports and second.kind == ANYBODY and second.ports:
            yield warning(
                "policy.entries",
                f"rule {number}: an entry allows all ports, and the next one anybody at {second.ports[0]}",
                fix="if they are meant as one entry, remove the dash before `ports:`; else swap them",
            )
    for allowed_range in parse_ipv4_subnets(
        [text for allow in rule.allow if allow.kind == RANGES for text in allow.values]
    ):
        if allowed_range.subnet_of(subnet):
            message = (
                f"rule {number}: the range {allowed_range} is inside the network, "
                "where addresses give no rights"
            )
            yield warning("policy.entries", message, fix="select those containers by name or label")
