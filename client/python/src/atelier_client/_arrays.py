"""Turns NumPy arrays and tensors into Pillow images. NumPy is not a dependency."""

import importlib
from typing import Any, Protocol, runtime_checkable

import PIL.Image

from ._base_errors import InvalidRequestError
from ._ranges import WHITE_16_BITS, to_8_bits

_MODES = {1: "L", 2: "LA", 3: "RGB", 4: "RGBA"}
_SHAPES = "(height, width) or (height, width, channels) with 1 to 4 channels"


@runtime_checkable
class Array(Protocol):
    """A NumPy array, or an object that converts to one, such as a tensor on the CPU."""

    def __array__(self) -> Any: ...


def from_array(name: str, source: Array) -> PIL.Image.Image:
    """Returns an image of 8 bits a channel, or of 16 for a single channel of uint16."""
    array = _converted(name, source)
    if array.dtype.kind not in "buif":
        raise TypeError(f"{name}: expected an array of real numbers or bools, got {array.dtype}")
    if remedy := _shape_remedy(array.shape):
        raise InvalidRequestError(f"{name}: expected {_SHAPES}, got {array.shape}; {remedy}")
    height, width = array.shape[:2]
    array = array.reshape(height, width, -1)
    channels = array.shape[2]
    if channels == 1 and _type_white(array) == WHITE_16_BITS:
        return PIL.Image.frombytes("I;16", (width, height), array.astype("<u2").tobytes())
    colors = 1 if channels <= 2 else 3
    pixels = _bytes_of(name, array[:, :, :colors])
    image = PIL.Image.frombytes(_MODES[colors], (width, height), pixels)
    if channels > colors:
        alpha = _bytes_of(name, array[:, :, colors:], "the alpha channel")
        image.putalpha(PIL.Image.frombytes("L", (width, height), alpha))
    return image


def _converted(name: str, source: Array) -> Any:
    try:
        array = source.__array__()
    except (TypeError, RuntimeError) as error:
        raise TypeError(
            f"{name}: cannot read the {type(source).__name__} as an array ({error}); "
            "for a PyTorch tensor, pass tensor.detach().float().cpu()"
        ) from None
    # The conversion has imported it.
    numpy = importlib.import_module("numpy")
    if numpy.ma.is_masked(source):
        raise InvalidRequestError(f"{name} has masked values; pass array.filled(0)")
    return numpy.asarray(array)


def _shape_remedy(shape: tuple[int, ...]) -> str:
    """Says how an array of this shape becomes an image; empty if it is one."""
    if 0 in shape:
        return "it has no pixels"
    if len(shape) == 2 or (len(shape) == 3 and shape[2] in _MODES):
        return ""
    if len(shape) < 2:
        return "reshape it, or if it holds a file, pass array.tobytes()"
    if len(shape) == 3 and shape[0] == 1:
        return "pass array[0]"
    move = "array.transpose(1, 2, 0), or tensor.permute(1, 2, 0)"
    if len(shape) == 3 and shape[0] in _MODES:
        return f"if the channels come first, pass {move}"
    batch = "if it is a batch, pass one image such as array[0], or give each to map as an item"
    is_channels_first = len(shape) == 4 and shape[1] in _MODES and shape[3] not in _MODES
    return f"{batch}; then move its channels with {move}" if is_channels_first else batch


def _type_white(array: Any) -> int | None:
    return {1: 255, 2: WHITE_16_BITS}.get(array.itemsize) if array.dtype.kind == "u" else None


def _bytes_of(name: str, array: Any, part: str = "") -> bytes:
    """Scales all channels by one range, which keeps the colours."""
    type_white = _type_white(array)
    # A mask of 0 and 1 is often stored as uint8.
    if type_white == 255 and array.max() != 1:
        return bytes(array.tobytes())
    height, width, channels = array.shape
    values = PIL.Image.frombytes("F", (width * channels, height), array.astype("=f4").tobytes())
    return to_8_bits(name, values, type_white=type_white, part=part).tobytes()
