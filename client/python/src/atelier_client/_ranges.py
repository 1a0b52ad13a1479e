"""Decides which values of a float or wide-integer image are black and white, and scales it."""

import math
from dataclasses import dataclass
from typing import cast

import PIL.Image

from ._base_errors import InvalidRequestError
from ._warnings import AtelierWarning, warn

WHITE_16_BITS = 65535
_WHITES = (1, 255, WHITE_16_BITS)
# This fraction of white is lost in rounding anyway.
_HALF_LEVEL = 0.5 / 255
# Resizing overshoots at edges. Up to this factor, a value above white is clipped.
_OVERSHOOT_MAX = 1.05
# Negative values down to this fraction of the highest one are clipped too.
_UNDERSHOOT_MAX = 0.25
# Fractions of white. A highest value below the first is not on that scale; from the second, it is.
_PLAUSIBLE_MIN = 0.25
_CERTAIN_MIN = 0.8
# Whole numbers most likely come from a file, and 0 to 1 is the convention for floats.
_CERTAIN_WHOLE_MIN = 0.5
_CERTAIN_UNIT_MIN = 0.1
_REMEDY = "to choose the range yourself, pass floats from 0 to 1"


@dataclass(frozen=True)
class _Range:
    """The values that become black and white. `doubt` says what the user should check."""

    black: float
    white: float
    doubt: str = ""


def to_8_bits(
    name: str, image: PIL.Image.Image, *, type_white: int | None = None, part: str = ""
) -> PIL.Image.Image:
    """Converts the mode `I` or `F` to `L`, with a warning unless its range is clear.

    Args:
        name: The option that the image is for.
        type_white: What is white in the type that the values had, if that defines it.
        part: Names the channel in messages, if it is not the colour.
    """
    subject, values = f"{part} of {name}" if part else name, image.convert("F")
    pixels = values.tobytes()
    # `getextrema` skips NaN.
    if not math.isfinite(sum(memoryview(pixels).cast("f"))):
        raise InvalidRequestError(
            f"{subject} has NaN or infinite values; replace them, as with "
            "numpy.nan_to_num(array, posinf=0, neginf=0)"
        )
    low, high = cast(tuple[float, float], values.getextrema())
    found = f"{subject} has values from {low:g} to {high:g}"
    is_whole = values.convert("I").convert("F").tobytes() == pixels
    chosen = _choose(low, high, is_whole, type_white)
    if chosen is None:
        raise InvalidRequestError(
            f"{found}, so black and white are unknown; scale them to 0 to 1, as with "
            "(array - array.min()) / (array.max() - array.min()), or for a mask pass array > 0"
        )
    if chosen.doubt:
        warn(AtelierWarning(f"{found}, {chosen.doubt}; {_REMEDY}", "image_range_assumed", name))
    scale = 255 / (chosen.white - chosen.black)
    return values.point(lambda value: (value - chosen.black) * scale + 0.5).convert("L")


def highest(image: PIL.Image.Image) -> float:
    return cast(float, image.convert("I").getextrema()[1])


def fills_16_bits(high: float) -> bool:
    """Whether an image with this highest value is clearly on the scale of 16 bits, or is black."""
    return high == 0 or high >= _CERTAIN_WHOLE_MIN * WHITE_16_BITS


def _choose(low: float, high: float, is_whole: bool, type_white: int | None) -> _Range | None:
    if -low > max(_HALF_LEVEL, _UNDERSHOOT_MAX * high):
        is_signed = max(-low, high) <= _OVERSHOOT_MAX
        return _Range(-1, 1, "so -1 was taken as black and 1 as white") if is_signed else None
    if high <= 0:
        return _Range(0, 1)
    white = next((it for it in _WHITES if high <= it * _OVERSHOOT_MAX), None)
    if white is None or (white > 1 and high < _PLAUSIBLE_MIN * white):
        black = low if 0 < low < high else 0
        return _Range(black, high, f"so {black:g} was taken as black and {high:g} as white")
    if max(-low, high - white) >= _HALF_LEVEL * white:
        return _Range(0, white, f"which were clipped to 0 to {white}")
    certain_min = _CERTAIN_WHOLE_MIN if is_whole else _CERTAIN_MIN
    if high < white * (_CERTAIN_UNIT_MIN if white == 1 else certain_min):
        return _Range(0, white, f"and {white} was taken as white, which may be too dark")
    if type_white not in (None, white):
        return _Range(0, white, f"so {white} was taken as white instead of {type_white}")
    return _Range(0, white)
