"""Reads single values of an inventory or a command line. It needs no pydantic, which is slow to load."""

from __future__ import annotations

import re
import unicodedata
from contextlib import suppress
from ipaddress import AddressValueError, IPv4Network, IPv6Address, NetmaskValueError

from overweave.core.errors import InventoryError
from overweave.core.model import ENCRYPTED, Fleet
from overweave.core.printable import to_safe_line

from .decode import describe_character, find_odd_characters
from .plain import FOUR_NUMBERS, INTEGER_PATTERN, PLAIN_HOST, PlainScalar

NAME_PATTERN = r"^[A-Za-z0-9]([A-Za-z0-9_.-]{0,62})$"
MAX_HOST_NAME_LENGTH = 253
"""The maximum length of a host's name, as in DNS."""
TRUE_WORDS, FALSE_WORDS = {"true", "yes", "on", "1", "y", "t"}, {"false", "no", "off", "0", "n", "f"}
"""The words that people and tools write for yes and no."""
NULL_WORDS = {"", "~", "null"}
PLAIN_WORD = re.compile(r"[!-~]+")


def is_null(value: object) -> bool:
    """Return whether a value is None, or an unquoted YAML null: empty, ``~`` or ``null``."""
    return value is None or (
        isinstance(value, PlainScalar) and len(value) < 5 and value.lower() in NULL_WORDS
    )


def read_number(value: object) -> object:
    """Convert decimal text to a number, also with leading zeros: ``0022`` is 22. Other values stay as they
    are."""
    number = INTEGER_PATTERN.fullmatch(value.strip()) if isinstance(value, str) else None
    return int(number[1]) if number else value


def read_flag(value: object) -> object:
    """Convert a word for yes or no to a bool. Other values stay as they are."""
    word = value.strip().lower() if isinstance(value, str) else value
    return True if word in TRUE_WORDS else False if word in FALSE_WORDS else value


def read_text(value: object) -> object:
    """Validate a free-text inventory value, and return it untrimmed. Numbers and booleans become strings,
    and None becomes "".

    Raises `ValueError` for a NUL character or a lone surrogate.
    """
    if value is None:
        return ""
    if isinstance(value, bool | int | float):
        return str(value).lower()
    if isinstance(value, str) and not value.isprintable():
        for index, character in enumerate(value):
            if character == "\0" or "\ud800" <= character <= "\udfff":
                raise ValueError(f"character {index + 1} is no text: {describe_character(character)}")
    return value


def read_word(value: object) -> object:
    """Strip the surrounding spaces, which often come with copied text, from a one-word inventory value.
    Numbers and booleans become strings.

    Raises `ValueError` if the word has an invisible character, or a Unicode lookalike of an ordinary one.
    """
    if isinstance(value, bool | int | float):
        value = str(value).lower()
    if not isinstance(value, str) or PLAIN_WORD.fullmatch(value):
        return value
    word = value.strip()
    for index, name in find_odd_characters(word):
        raise ValueError(f"'{to_safe_line(word, 100)}': character {index + 1} is {name}; type a plain one")
    return str(word)


def wrap_scalar_in_list(value: object) -> object:
    return [value] if isinstance(value, str | int) else value


def read_choice(value: object) -> object:
    """Return a word in lower case, so that a choice among a few words may be typed in any case."""
    word = read_word(value)
    return word.lower() if isinstance(word, str) else word


def read_host_name(value: object) -> object:
    """Validate and return a host's name, from an inventory or from ``-H``. Raises `ValueError` with the
    reason."""
    word = read_word(value)
    if not isinstance(word, str) or PLAIN_HOST.fullmatch(word):
        return word
    shown = to_safe_line(word, 100)
    if len(word) > MAX_HOST_NAME_LENGTH:
        raise ValueError(
            f"'{to_safe_line(word, 40)}' has {len(word)} characters; "
            f"a host's name has {MAX_HOST_NAME_LENGTH} at most"
        )
    if re.fullmatch(FOUR_NUMBERS, word):
        # To ssh, 10.0.0.011 is 10.0.0.9.
        raise ValueError(
            f"'{shown}' is no IPv4 address; its numbers go from 0 to 255, without zeros in front"
        )
    if ":" in word:
        with suppress(AddressValueError):
            return str(IPv6Address(word)) and word
    for index, character in enumerate(word):
        if unicodedata.category(character)[0] not in ("L", "N", "M") and (
            character not in "._-" or not index
        ):
            verb = "begins with" if not index else "has"
            raise ValueError(
                f"'{shown}' {verb} '{character}'; a host's name has letters, digits, '.', '_' and '-', "
                "and begins with a letter or a digit"
            )
    if not word:
        raise ValueError("a host needs a name")
    return word


def infer_value_types(value: object) -> object:
    """Recursively convert unquoted text to the numbers, booleans and nulls that YAML would make of it, for
    options that are passed on to another program."""
    match value:
        case dict():
            return {key: infer_value_types(item) for key, item in value.items()}
        case list():
            return [infer_value_types(item) for item in value]
        case PlainScalar() if is_null(value):
            return None
        case PlainScalar() if value.lower() in {"true", "yes", "on"}:
            return True
        case PlainScalar() if value.lower() in {"false", "no", "off"}:
            return False
        case PlainScalar() if re.fullmatch(r"[+-]?(0|[1-9]\d{0,300})", value):
            return int(value)
        case PlainScalar() if re.fullmatch(r"[+-]?\d{1,300}\.\d{0,300}([eE][+-]?\d{1,3})?", value):
            return float(value)
        case str():
            return str(value)
        case _:
            return value


def parse_subnet(value: object) -> IPv4Network:
    """Parse an IPv4 subnet in CIDR form, which must have room for containers and no host bits set.

    Raises `ValueError` with a message that says what would be right. IPv6 is refused because overlay
    containers are IPv4 only through Docker 29.
    """
    text = str(value).strip()
    try:
        subnet = IPv4Network(text)
    except (AddressValueError, NetmaskValueError):
        raise ValueError(f"'{text}' is not an IPv4 subnet such as 10.211.0.0/16") from None
    except ValueError:
        corrected = IPv4Network(text, strict=False)
        raise ValueError(f"'{text}' has host bits set; the subnet is {corrected}") from None
    if "/" not in text or subnet.prefixlen > 29 or subnet.prefixlen < 8:
        raise ValueError(f"'{text}' leaves no room for containers: take a prefix from /8 to /29")
    return subnet


def make_swarm_only_error(path: str) -> InventoryError:
    """Return the error for a setting, at the inventory key ``path``, that works only in Swarm mode."""
    return InventoryError(
        path,
        "works in Swarm mode only: with a cluster store containers fail to join",
        hint="remove it, or say `backend: swarm`",
    )


def refuse_unsupported_encryption(fleet: Fleet) -> None:
    """Reject, with `InventoryError`, an encrypted network whose backend can't encrypt it."""
    if ENCRYPTED in fleet.network.options and not fleet.in_swarm:
        raise make_swarm_only_error(f"network.options.{ENCRYPTED}")


def is_port(text: str) -> bool:
    return bool(re.fullmatch(r"[0-9]{1,5}", text)) and 0 < int(text) < 65536
