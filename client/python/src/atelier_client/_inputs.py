"""Turns an input image into the bytes of a file that the server reads."""

import io
import os
from pathlib import Path
from typing import cast

import PIL.Image
from PIL import ExifTags

from ._errors import InvalidRequestError
from ._image import Image
from ._warnings import AtelierWarning, warn

ImageInput = str | os.PathLike[str] | bytes | bytearray | memoryview | PIL.Image.Image | Image

# Pillow calls many cameras' JPEG files MPO.
_SERVER_FORMATS = ("PNG", "JPEG", "MPO", "WEBP")
_PNG_MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "I;16")


def read_image(name: str, image: ImageInput) -> bytes:
    if isinstance(image, Image):
        return image.bytes
    if isinstance(image, PIL.Image.Image):
        return _original_file(image) or _encode(name, image)
    if isinstance(image, str) and image.startswith(("http://", "https://", "data:")):
        raise InvalidRequestError(f"{name}: expected a path, got a URL; pass the image's bytes")
    if isinstance(image, str | os.PathLike):
        image = Path(image).expanduser().read_bytes()
    if not isinstance(image, bytes | bytearray | memoryview):
        raise TypeError(
            f"{name}: expected a path, bytes or a PIL image, got {type(image).__name__}"
        )
    if not image:
        # The server would treat the field as omitted.
        raise InvalidRequestError(f"{name} is empty; pass a PNG, JPEG or WebP image")
    return bytes(image)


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


def _encode(name: str, image: PIL.Image.Image) -> bytes:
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
    _in_png_mode(name, image).save(file, "PNG", exif=exif, compress_level=3)
    return file.getvalue()


def _in_png_mode(name: str, image: PIL.Image.Image) -> PIL.Image.Image:
    if image.mode in _PNG_MODES:
        return image.copy()  # Saving changes attributes of an image that threads may share.
    if image.mode.startswith("I;16"):
        layout = image.mode.removesuffix("L")
        return PIL.Image.frombytes("I", image.size, image.tobytes(), "raw", layout).convert("I;16")
    if image.mode in ("I", "F"):
        return _scaled_to_8_bits(name, image)
    if image.mode == "La":
        return image.convert("LA")
    return image.convert("RGBA" if image.has_transparency_data else "RGB")


def _scaled_to_8_bits(name: str, image: PIL.Image.Image) -> PIL.Image.Image:
    """Scales a mode without a fixed range, such as a depth map's, which Pillow would clip."""
    low, high = cast(tuple[float, float], image.getextrema())
    if not 0 <= low <= high <= 65535:
        raise InvalidRequestError(f"{name} has values from {low} to {high}; scale them to 0 to 255")
    white = next(limit for limit in (1, 255, 65535) if high <= limit)
    return image.convert("F").point(lambda value: value * (255 / white) + 0.5).convert("L")
