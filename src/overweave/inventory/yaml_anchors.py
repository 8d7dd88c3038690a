"""Lets libyaml parse anchors such as `&a.b`. YAML and Compose allow them, but it takes only letters, digits,
dashes and underscores."""

from __future__ import annotations

import contextlib
import re

import yaml

from .expansion import Budget

ANCHOR_OR_ALIAS = re.compile(r"(?<![^\s\[{,:])[&*][\w!#$%&()*+./;<=>?@^`|~-]+", re.ASCII)
ODD_ANCHOR = re.compile(r"(?<![^\s\[{,:])&(?!&\s)[\w-]*+[!#$%&()*+./;<=>?@^`|~]", re.ASCII)


def mask_anchors(text: str, budget: Budget) -> tuple[str, list[str]]:
    """Return the text with underscores for the name of each anchor and alias, and those names in their order.
    A text that needs none of this stays as it is."""
    if not ODD_ANCHOR.search(text):
        return text, []
    # Only the scanner knows which of them are not a part of a value or a comment.
    masked = ANCHOR_OR_ALIAS.sub(lambda match: match[0][0].ljust(len(match[0]), "_"), text)
    parts, names, position = list[str](), list[str](), 0
    with contextlib.suppress(yaml.YAMLError):
        for token in yaml.scan(masked, yaml.CBaseLoader):
            if isinstance(token, yaml.AnchorToken | yaml.AliasToken | yaml.ScalarToken):
                budget.spend(1)
            if isinstance(token, yaml.AnchorToken | yaml.AliasToken):
                start, end = token.start_mark.index, token.end_mark.index  # type: ignore[union-attr]
                parts += text[position:start], masked[start:end]
                names.append(text[start + 1 : end])
                position = end
    return "".join((*parts, text[position:])), names
