"""Values as JSON.

Invariant: what a program has read and writes back keeps its digits, and a name that is no string is refused.
"""

import json
from decimal import Decimal
from typing import Any, Self

# A double holds this many decimal digits, so shorter numbers without an exponent need no check.
EXACT_DIGITS = 15
SCALARS = frozenset([str, int, float, bool, type(None)])


class _Spelled(float):
    """A number that no float holds exactly. It is written back as it was read."""

    text: str

    def __new__(cls, text: str | float) -> Self:
        number = super().__new__(cls, text)
        number.text = str(text)
        return number


def _number(text: str) -> float:
    number = float(text)
    is_short = len(text) <= EXACT_DIGITS and "e" not in text and "E" not in text
    return number if is_short or repr(number) == text or Decimal(repr(number)) == Decimal(text) else _Spelled(text)


_decode = json.JSONDecoder(parse_float=_number, parse_constant=_Spelled).decode
_encode = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


def _has_spelled(value: object) -> bool:
    """Whether a value contains a `_Spelled`. It also checks all names."""
    if isinstance(value, dict):
        for name in value:
            if not isinstance(name, str):
                raise TypeError(f"JSON would turn the name {name!r} into a string; convert it, or give the bucket a codec")
        value = list(value.values())
    if not isinstance(value, list | tuple):
        return isinstance(value, _Spelled)
    return sum(_has_spelled(it) for it in value if type(it) not in SCALARS) > 0


def _spell(value: object) -> str:
    """Encodes a value that has a `_Spelled`, which the standard library would round."""
    match value:
        case _Spelled():
            return value.text
        case dict():
            return "{" + ",".join(f"{_encode(name)}:{_spell(it)}" for name, it in value.items()) + "}"
        case list() | tuple():
            return "[" + ",".join(map(_spell, value)) + "]"
        case _:
            return _encode(value)


def encode(value: object) -> bytes:
    # Half of a surrogate pair is not UTF-8, and Python's escape for it is also that of JSON.
    return (_spell(value) if _has_spelled(value) else _encode(value)).encode(errors="backslashreplace")


def decode(data: bytes) -> Any:
    return _decode(data.decode().removeprefix("\ufeff"))
