"""Turns an input image into the bytes of a file that the server reads."""

import io
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

import PIL.Image
from PIL import ExifTags

from ._arrays import Array, from_array
from ._base_errors import InvalidRequestError
from ._files import read_open_file
from ._image import PNG_SIGNATURE, Image
from ._ranges import WHITE_16_BITS, fills_16_bits, highest, to_8_bits
from ._warnings import AtelierWarning, warn

ImageInput = (
    str
    | os.PathLike[str]
    | bytes
    | bytearray
    | memoryview
    | IO[bytes]
    | PIL.Image.Image
    | Array
    | Image
)

# Pillow calls many cameras' JPEG files MPO.
_SERVER_FORMATS = ("PNG", "JPEG", "MPO", "WEBP")
_SIGNATURES = re.compile(rb"\x89PNG|\xff\xd8|RIFF")
_PNG_MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "I;16")


def read_image(name: str, image: ImageInput, *, for_workflow: bool = False) -> bytes:
    """Returns a file as it is, and anything else as a PNG.

    A workflow's input may be any kind of file, and its nodes may need the values of 16 bits.
    """
    if isinstance(image, Image):
        return image.bytes
    if isinstance(image, Array) and not isinstance(image, str | bytes):
        image = from_array(name, image)
    if isinstance(image, PIL.Image.Image):
        if not for_workflow and _is_dark_16_bits(image):
            return _encode(name, image, _scaled_16_bits)
        return _original_file(image) or _encode(name, image, _in_png_mode)
    content, position = _read_file(name, image)
    if not content:
        # The server would treat the field as omitted.
        raise InvalidRequestError(f"{name} is empty; pass a PNG, JPEG or WebP image")
    if for_workflow:
        return content
    if position and not _SIGNATURES.match(content):
        raise InvalidRequestError(
            f"{name}: the file is at byte {position}, where no image starts; call seek(0) on it"
        )
    _warn_if_dark(name, content)
    return content


def _read_file(name: str, source: Any) -> tuple[bytes, int]:
    """Returns the content, and the position in the file at which it starts."""
    if isinstance(source, str) and source.startswith(("http://", "https://", "data:")):
        raise InvalidRequestError(f"{name}: expected a path, got a URL; pass the image's bytes")
    if isinstance(source, str | os.PathLike):
        return Path(source).expanduser().read_bytes(), 0
    if isinstance(source, bytes | bytearray | memoryview):
        return bytes(source), 0
    if hasattr(source, "read"):
        return read_open_file(name, source)
    hint = "; pass one image, or give each to map as an item" * isinstance(source, list | tuple)
    raise TypeError(
        f"{name}: expected a path, bytes, an open file, a PIL image or an array, "
        f"got {type(source).__name__}{hint}"
    )


def _warn_if_dark(name: str, content: bytes) -> None:
    """Warns of a grey PNG that uses little of its 16 bits, as a depth map in millimetres does."""
    # The header's bit depth and colour type.
    if not content.startswith(PNG_SIGNATURE) or content[24:26] != b"\x10\x00":
        return
    try:
        high = highest(PIL.Image.open(io.BytesIO(content)))
    except (OSError, SyntaxError, ValueError, PIL.Image.DecompressionBombError):
        return  # The server says what is wrong with it.
    if not fills_16_bits(high):
        message = (
            f"{name} is a 16-bit PNG with values up to {high} of {WHITE_16_BITS}, so it is dark; "
            "if it is a depth map, scale it and pass floats from 0 to 1"
        )
        warn(AtelierWarning(message, "image_dark", name))


def _is_dark_16_bits(image: PIL.Image.Image) -> bool:
    return image.mode.startswith("I;16") and not fills_16_bits(highest(_widened(image)))


def _scaled_16_bits(name: str, image: PIL.Image.Image) -> PIL.Image.Image:
    return to_8_bits(name, _widened(image), type_white=WHITE_16_BITS)


def _widened(image: PIL.Image.Image) -> PIL.Image.Image:
    """Converts 16 bits in any byte order to the mode `I`. Pillow would clip some to 8 bits."""
    layout = image.mode.removesuffix("L")
    return PIL.Image.frombytes("I", image.size, image.tobytes(), "raw", layout)


def _original_file(image: PIL.Image.Image) -> bytes | None:
    """Returns the file of an unmodified image, which the server decodes with its own rounding."""
    filename = getattr(image, "filename", None)
    if not filename or image.format not in _SERVER_FORMATS:
        return None
    try:
        content = Path(os.fsdecode(filename)).read_bytes()
        original = _appearance(PIL.Image.open(io.BytesIO(content)))
    except OSError:
        return None
    return content if original == _appearance(image) else None


def _appearance(image: PIL.Image.Image) -> tuple[object, ...]:
    pixels = image.tobytes(), image.mode, image.size, image.getpalette()
    return (
        pixels,
        _orientation(image),
        image.info.get("icc_profile"),
        image.info.get("transparency"),
    )


def _orientation(image: PIL.Image.Image) -> int:
    return int(image.getexif().get(ExifTags.Base.Orientation, 1))


def _encode(
    name: str, image: PIL.Image.Image, convert: Callable[[str, PIL.Image.Image], PIL.Image.Image]
) -> bytes:
    """Writes a PNG. The server applies its orientation and colour profile, as for any file."""
    image.load()  # Loading a TIFF applies and removes its orientation.
    if _orientation(image) != 1:
        message = (
            f"{name} is turned according to its EXIF orientation; "
            "apply PIL.ImageOps.exif_transpose before you edit it"
        )
        warn(AtelierWarning(message, "exif_orientation_applied", name))
    exif = PIL.Image.Exif()
    exif[ExifTags.Base.Orientation] = _orientation(image)
    file = io.BytesIO()
    convert(name, image).save(file, "PNG", exif=exif, compress_level=3)
    return file.getvalue()


def _in_png_mode(name: str, image: PIL.Image.Image) -> PIL.Image.Image:
    if image.mode in _PNG_MODES:
        return image.copy()  # Saving changes attributes of an image that threads may share.
    if image.mode.startswith("I;16"):
        return _widened(image).convert("I;16")
    if image.mode in ("I", "F"):
        return to_8_bits(name, image)
    if image.mode == "La":
        return image.convert("LA")
    return image.convert("RGBA" if image.has_transparency_data else "RGB")
