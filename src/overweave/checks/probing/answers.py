"""Turns a host's untrusted JSON into the type that its request is declared to return. Pure."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from types import NoneType, SimpleNamespace, UnionType
from typing import Any, TypeVar, cast, get_args, get_origin, get_type_hints, is_typeddict

from overweave.agent.model import record_json

Answer = TypeVar("Answer")
Decoder = Callable[[Any], Any]


def decode_answer(request: Callable[..., Answer], value: Any) -> Answer:
    """Return the answer to a request, with its tuples and records. Raises `ValueError` for a wrong one."""
    try:
        return cast("Answer", build_answer_decoder(request)(value))
    except (TypeError, LookupError, OverflowError, ValueError) as e:
        raise ValueError(f"its answer to `{request.__name__}` makes no sense: {e}") from e


@cache
def build_answer_decoder(request: Any) -> Decoder:
    """Return the decoder for a request's return type. Raises `NotImplementedError` for an unknown type."""
    # The types of its parameters may be imported only for mypy.
    returning = SimpleNamespace(__annotations__={"return": request.__annotations__["return"]})
    return _build_decoder(get_type_hints(returning, request.__globals__)["return"])


def _build_decoder(kind: Any) -> Decoder:
    if kind is object:
        return lambda value: value
    # As for mypy, a bool is an int, and an int is a float.
    if kind is float:
        return lambda value: float(_require(value, float, int))
    if kind is int:
        return lambda value: int(_require(value, int))
    if kind in (str, bool, NoneType):
        return lambda value: _require(value, kind)
    if get_origin(kind):
        return _build_generic_decoder(kind)
    if hasattr(kind, "decode"):
        return cast("Decoder", kind.decode)
    if is_typeddict(kind):
        keys = {key: _build_decoder(hint) for key, hint in get_type_hints(kind).items()}
        return lambda value: {key: decode(_require(value, dict)[key]) for key, decode in keys.items()}
    if hasattr(kind, "_fields"):
        fields = [_build_decoder(hint) for hint in get_type_hints(kind).values()]
        return lambda value: kind(*_decode_fields(fields, value))
    raise NotImplementedError(f"an answer can't contain {kind}")


def _build_generic_decoder(kind: Any) -> Decoder:
    origin = get_origin(kind)
    first, *others = get_args(kind)
    if origin is list or others == [...]:
        if first in record_json.R.__constraints__:
            return lambda value: origin(record_json.decode_records(first, value))
        decode_item = _build_decoder(first)
        return lambda value: origin(map(decode_item, _require(value, list)))
    parts = [_build_decoder(part) for part in get_args(kind)]
    if origin is tuple:
        return lambda value: _decode_fields(parts, value)
    if origin is dict and first is str:
        return lambda value: {key: parts[1](item) for key, item in _require(value, dict).items()}
    if origin is UnionType and others == [NoneType]:
        return lambda value: None if value is None else parts[0](value)
    raise NotImplementedError(f"an answer can't contain {kind}")


def _decode_fields(decoders: list[Decoder], value: Any) -> tuple[Any, ...]:
    if len(_require(value, list)) != len(decoders):
        raise ValueError(f"expected {len(decoders)} fields, and got {len(value)}")
    return tuple(decode(item) for decode, item in zip(decoders, value, strict=True))


def _require(value: Any, *kinds: type) -> Any:
    if not isinstance(value, kinds):
        raise ValueError(f"expected {kinds[0].__name__}, and got {type(value).__name__}")
    return value
