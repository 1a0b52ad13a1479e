"""Images and masks, with the rounding of ComfyUI's f32 tensors."""

import io
import json
from array import array
from collections.abc import Sequence
from dataclasses import dataclass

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
