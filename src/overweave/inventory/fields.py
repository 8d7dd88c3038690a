"""Types of values that all sections of an inventory use."""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import Annotated, Any, ClassVar

from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    JsonValue,
    ValidationInfo,
    WithJsonSchema,
    field_validator,
    model_validator,
)

from .values import (
    NAME_PATTERN,
    infer_value_types,
    is_null,
    parse_subnet,
    read_choice,
    read_flag,
    read_host_name,
    read_number,
    read_text,
    read_word,
)

IMAGE_PATTERN = r"^[a-z0-9][a-zA-Z0-9_./:@-]{0,254}$"


class Model(BaseModel):
    """The base class for validating a section of the inventory file. It refuses unknown keys, and treats a
    key without a value as if it were missing."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, defer_build=True)

    if_omitted: ClassVar[dict[str, str]] = {}
    """Keys whose absence means more than any value, with that meaning. These are refused without a value."""

    @model_validator(mode="before")
    @classmethod
    def _drop_null_keys(cls, data: Any) -> Any:
        """Remove known keys that have no value, so that their defaults apply. Keys in ``if_omitted`` stay, to
        be refused later."""
        if not isinstance(data, dict):
            return data
        empty = {key for key, value in data.items() if is_null(value) and key in cls.model_fields}
        empty -= cls.if_omitted.keys()
        return {key: value for key, value in data.items() if key not in empty} if empty else data


class CautiousModel(Model):
    """The base class for inventory sections in which some keys, listed in ``if_omitted``, must not be left
    empty.

    Otherwise a forgotten value would select a risky default: an empty ``hosts:`` would mean all hosts.
    """

    @field_validator("*", mode="before")
    @classmethod
    def _refuse_empty_value(cls, value: Any, info: ValidationInfo) -> Any:
        """Raise `ValueError` for a key without a value if omitting that key has a wide meaning, such as "all
        hosts"."""
        if is_null(value) and (meaning := cls.if_omitted.get(info.field_name or "")):
            raise ValueError(f"has no value; give it one, or remove the key for {meaning}")
        return value


Number = Annotated[int, BeforeValidator(read_number)]
Flag = Annotated[bool, BeforeValidator(read_flag)]
Text = Annotated[str, BeforeValidator(read_text, json_schema_input_type=str | int | float | bool | None)]
Word = Annotated[str, BeforeValidator(read_word)]
Choice = BeforeValidator(read_choice)
HostName = Annotated[
    str, BeforeValidator(read_host_name), WithJsonSchema({"type": "string", "pattern": r"^[^\s,@/\[\]]+$"})
]
Name = Annotated[str, Field(pattern=NAME_PATTERN), BeforeValidator(read_word)]
Value = Annotated[JsonValue, BeforeValidator(infer_value_types)]


Net = Annotated[IPv4Network, BeforeValidator(parse_subnet)]
Mtu = Annotated[Number, Field(ge=1280, le=65535)]
Image = Annotated[str, Field(pattern=IMAGE_PATTERN), BeforeValidator(read_word)]
Port = Annotated[Number, Field(ge=1, le=65535)]
Paths = Annotated[list[Text], BeforeValidator(lambda v: v if isinstance(v, list) else [v], str | list[str])]
