"""Images and masks, with the rounding of ComfyUI's f32 tensors."""

import io
import json
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from PIL import Image
from PIL.PngImagePlugin import PngInfo

from . import Json


@dataclass(frozen=True)
class Pixels:
    """A batch of equal images. `values` maps each 8-bit level of `image` to its f32 value."""

    image: Image.Image
    count: int = 1
    values: Sequence[float] = tuple(array("f", [level / 255 for level in range(256)]))

    def inverted(self) -> "Pixels":
        return Pixels(self.image, self.count, array("f", [1 - value for value in self.values]))

    def png(self, texts: Json) -> bytes:
        # Truncated, so that an inverted level can be one less than 255 minus the level.
        levels = [int(it) for it in array("f", [255 * value for value in self.values])]
        info, file = PngInfo(), io.BytesIO()
        for key, value in texts.items():
            info.add_text(key, json.dumps(value))
        self.image.convert("RGB").point(levels * 3).save(file, "PNG", pnginfo=info)
        return file.getvalue()


def preview() -> bytes:
    file = io.BytesIO()
    Image.new("RGB", (8, 8)).save(file, "JPEG")
    return file.getvalue()


def with_alpha_of(mask: bytes, original: Path) -> bytes:
    """Returns `original` as a PNG that has the alpha channel of `mask`, and its own texts."""
    info, file = PngInfo(), io.BytesIO()
    with Image.open(original) as image:
        for key, value in getattr(image, "text", {}).items():
            info.add_text(key, value)
        masked = image.convert("RGBA")
    masked.putalpha(Image.open(io.BytesIO(mask)).convert("RGBA").getchannel("A"))
    masked.save(file, "PNG", pnginfo=info)
    return file.getvalue()


def converted(path: Path, channel: str, preview: str | None) -> tuple[bytes, str]:
    """Returns what `/view` makes of an image, and its format. `preview` is `FORMAT;QUALITY`."""
    image: Image.Image = Image.open(io.BytesIO(path.read_bytes()))
    kind = "png"
    if preview is not None:
        kind = "jpeg" if preview.split(";")[0] == "jpeg" and "a" not in channel else "webp"
    if channel == "rgb" or kind == "jpeg":
        image = image.convert("RGB")
    elif kind == "png":
        alpha = image.getchannel("A") if image.mode == "RGBA" else 255
        image = Image.new("RGBA", image.size)
        image.putalpha(alpha)
    file = io.BytesIO()
    image.save(file, kind)
    return file.getvalue(), kind
