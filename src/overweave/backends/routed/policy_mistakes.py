"""Finds rules of a policy that probably don't say what their author meant. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Network
from itertools import islice, pairwise

from overweave.agent.policy import (
    ANYBODY,
    PROJECT_LABEL,
    RANGES,
    SERVICE_LABEL,
    Rule,
    describe,
    label_term,
    selectors_of,
)
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import grouped
from overweave.core.ip import ipv4_networks
from overweave.core.policy_access import Selector
from overweave.core.printable import one_line

MAX_WARNINGS = 10
LABEL = label_term("")
COMPOSE_KEYS = {PROJECT_LABEL: "project", SERVICE_LABEL: "service"}


class _Containers:
    """The terms of a network's containers."""

    def __init__(self, containers: Collection[frozenset[str]]) -> None:
        self._by_term = grouped((term, terms) for terms in containers for term in terms)
        self.spellings = {term.lower(): term for term in sorted(self._by_term)}

    def has_match(self, selector: Sequence[str]) -> bool:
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
    """Report selectors that match none of the containers with these ``terms``. With ``refuse``, one that
    would match in its obvious reading is an error."""
    containers, idle = _Containers(terms), []
    for number, rule in enumerate(rules, 1):
        for selector in dict.fromkeys(selectors_of([rule])):
            if containers.has_match(selector):
                continue
            seen = f"rule {number}: {one_line(describe(selector), 100)} matches no container on {network}"
            if fix := _suggest_correction(selector, containers):
                matters = "the rule does not apply to the containers that it seems to mean"
                yield (error if refuse else warning)("policy.selector", seen, matters=matters, fix=fix)
            elif has_all_hosts:
                idle.append(seen)
    if len(idle) > MAX_WARNINGS:
        idle[MAX_WARNINGS - 1 :] = [f"{len(idle) - MAX_WARNINGS + 1} more selectors match no container"]
    for seen in idle:
        yield warning("policy.selector", seen, fix="check its spelling; it applies to later containers, too")


def _suggest_correction(selector: Selector, containers: _Containers) -> str:
    """Return how to write a selector that matches in its obvious reading; "" if it does not."""
    read = (part for term in selector for part in ([term] if containers.has_match([term]) else _reread(term)))
    meant = [
        term if containers.has_match([term]) else containers.spellings.get(term.lower(), term)
        for term in read
    ]
    if any(term.startswith(f"{LABEL}!") for term in meant):
        return "a selector has no negation: give those containers a label of their own"
    if containers.has_match(meant):
        return f"write {one_line(_format_selector(meant), 300)}"
    values = grouped((term.partition("=")[0], term) for term in meant if "=" in term)
    if any(len(alike) > 1 and containers.has_match([term]) for alike in values.values() for term in alike):
        return "a container must have all labels of a list: write a rule or an entry for each value"
    return ""


def _reread(term: str) -> Iterator[str]:
    """Yield the terms that kubectl, YAML or a shell would see in a label."""
    if not term.startswith(LABEL):
        yield term
        return
    for part in re.split(r",\s*|\s(?=[\w.-]+=)", term.removeprefix(LABEL).strip(", ")):
        key, *value = (text.strip(" \"'") for text in re.split("==?|:", part, maxsplit=1))
        yield label_term(key if value in ([], ["*"]) else f"{key}={value[0]}")


def _format_selector(terms: Sequence[str]) -> str:
    """Write a selector as an inventory has it."""
    keys, labels = [], []
    for term in terms:
        kind, _, text = term.partition(":")
        key, _, value = text.partition("=")
        if not term.startswith(LABEL):
            keys.append(f"{kind}: {text}")
        elif key in COMPOSE_KEYS and value:
            keys.append(f"{COMPOSE_KEYS[key]}: {value}")
        else:
            labels.append(text if re.fullmatch(r"\w[\w.=/-]*", text) else json.dumps(text))
    if labels:
        keys.append(f"label: [{', '.join(labels)}]" if labels[1:] else f"label: {labels[0]}")
    return f"{{{', '.join(keys)}}}"


def check_entries(rules: Sequence[Rule], subnet: IPv4Network) -> Iterator[Finding]:
    """Warn of entries of ``allow`` that a stray dash has split, and of ranges that can match nothing."""
    found = (one for number, rule in enumerate(rules, 1) for one in _check_rule_entries(number, rule, subnet))
    return islice(found, MAX_WARNINGS)


def _check_rule_entries(number: int, rule: Rule, subnet: IPv4Network) -> Iterator[Finding]:
    for first, second in pairwise(rule.allow):
        if first.kind != ANYBODY and not first.ports and second.kind == ANYBODY and second.ports:
            yield warning(
                "policy.entries",
                f"rule {number}: an entry allows all ports, and the next one anybody at {second.ports[0]}",
                fix="if they are meant as one entry, remove the dash before `ports:`; else swap them",
            )
    for one in ipv4_networks([text for allow in rule.allow if allow.kind == RANGES for text in allow.values]):
        if one.subnet_of(subnet):
            seen = f"rule {number}: the range {one} is inside the network, where addresses give no rights"
            yield warning("policy.entries", seen, fix="select those containers by name or label")
