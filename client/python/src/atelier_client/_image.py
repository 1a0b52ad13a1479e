"""Generated images and previews."""

import asyncio
import builtins
import io
import os
import re
import secrets
import struct
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from typing import Any

import PIL.Image
from PIL import ExifTags, PngImagePlugin, TiffTags

from ._base_errors import AtelierError
from ._runtime import Runner, complete

# That of a workflow's file also takes a range of bytes.
Download = Callable[..., Coroutine[Any, Any, bytes]]

PNG_SIGNATURE = b"\x89PNG\r\n\x1a\n"
_FORMATS = {".png": "PNG", ".jpg": "JPEG", ".jpeg": "JPEG", ".webp": "WEBP"}
# As `node/imaging/src/label.rs` writes it.
_LABEL = re.compile(
    rb'<rdf:Description rdf:about="" xmlns:Iptc4xmpExt="[^"]{1,64}">'
    rb"<Iptc4xmpExt:DigitalSourceType>[^<]{1,64}/trainedAlgorithmicMedia<"
    rb".{1,4096}?</rdf:Description>"
)
_XMP_PACKET = (
    b'<?xpacket begin="\xef\xbb\xbf" id="W5M0MpCehiHzreSzNTczkc9d"?>'
    b'<x:xmpmeta xmlns:x="adobe:ns:meta/">'
    b'<rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
    b'%b</rdf:RDF></x:xmpmeta><?xpacket end="r"?>'
)


class Content:
    """Bytes that are in memory, or are downloaded on first use."""

    def __init__(self, source: builtins.bytes | Download) -> None:
        self._source: builtins.bytes | Download | None = source

    @property
    def bytes(self) -> builtins.bytes:
        """The file. An image has its generation parameters, or its workflow, as metadata."""
        return complete(self._read(Runner(blocking=True)))

    async def aread(self) -> builtins.bytes:
        """Returns `bytes` without blocking the event loop."""
        return await self._read(Runner(blocking=False))

    async def _read(self, runner: Runner) -> builtins.bytes:
        source = self._source
        if source is None:
            raise AtelierError("the file was copied before its download; call client.wait(job)")
        if not isinstance(source, bytes):
            source = self._source = await runner.run(source())
        return source

    def __getstate__(self) -> dict[str, Any]:
        # A pending download holds the API key.
        return {**vars(self), "_source": self._source if isinstance(self._source, bytes) else None}


class Image(Content):
    """A PNG, which displays in a notebook and stays readable after its client is closed.

    `generate`, `wait` and `map` return images that are in memory. Others are downloaded on first
    use; in asynchronous code, await `aread` or `asave` for that. A pool's image may be a JPEG or
    a WebP instead.

    Attributes:
        seed: The seed of this image; 0 for a workflow's.
        digest: The BLAKE3 of the PNG without its metadata; `None` for a preview.
        object: Its name in the bucket, below `storage.url`. `get` and `list(kept=True)` report it
            for an archived job; otherwise it is `None`.
    """

    # For images that an earlier release has pickled.
    object: str | None = None

    def __init__(
        self,
        source: bytes | Download,
        seed: int,
        digest: str | None = None,
        object: str | None = None,
    ) -> None:
        super().__init__(source)
        self.seed = seed
        self.digest = digest
        self.object = object

    def pil(self) -> PIL.Image.Image:
        """Returns a new Pillow image. Its `info["parameters"]` has the generation parameters."""
        image = PIL.Image.open(io.BytesIO(self.bytes))
        image.load()
        return image

    def save(self, path: str | os.PathLike[str], *, quality: int | None = None) -> Path:
        """Writes a .png, .jpg or .webp file atomically, with the metadata, and returns its path.

        `quality` is 1 to 100. Without it, a JPEG has 95 and a WebP is lossless.
        """
        target = Path(path).expanduser()
        kind = _FORMATS.get(target.suffix.lower())
        if kind is None:
            raise ValueError(f"cannot save {target.name!r}; use the extension .png, .jpg or .webp")
        if quality is not None and (kind == "PNG" or not 1 <= quality <= 100):
            raise ValueError(f"quality {quality}: expected 1 to 100, and a .jpg or .webp file")
        content = self._png() if kind == "PNG" else _convert(self, kind, quality)
        replace_file(target, [content])
        return target

    async def asave(self, path: str | os.PathLike[str], *, quality: int | None = None) -> Path:
        """Does what `save` does without blocking the event loop."""
        await self.aread()
        return await asyncio.to_thread(self.save, path, quality=quality)

    def __repr__(self) -> str:
        return f"Image(seed={self.seed}, digest={self.digest!r})"

    def _repr_png_(self) -> builtins.bytes:
        return self._png()

    def _png(self) -> builtins.bytes:
        if self.bytes.startswith(PNG_SIGNATURE):
            return self.bytes
        image, file = self.pil(), io.BytesIO()
        mode = "RGBA" if image.has_transparency_data else "RGB"
        image.convert(mode).save(file, "PNG", **_label_options(self.bytes, "PNG"))
        return file.getvalue()


def _convert(source: Image, kind: str, quality: int | None) -> bytes:
    image, label = source.pil(), _label_options(source.bytes, kind)
    exif = _exif(image.info["parameters"]) if "parameters" in image.info else b""
    file = io.BytesIO()
    image.convert("RGB").save(
        file, kind, exif=exif, quality=quality or 95, lossless=not quality, **label
    )
    return file.getvalue()


def _label_options(source: bytes, kind: str) -> dict[str, Any]:
    """Returns the options with which Pillow keeps the label of a generated image."""
    if source.startswith(PNG_SIGNATURE):
        # Only this chunk, because the prompt in another one may contain any text.
        with PngImagePlugin.PngImageFile(io.BytesIO(source)) as png:
            source = png.text.get("XML:com.adobe.xmp", "").encode()
    labels = _LABEL.findall(source)
    if not labels:
        return {}
    packet = _XMP_PACKET % labels[-1]
    if kind == "PNG":
        info = PngImagePlugin.PngInfo()
        info.add_itxt("XML:com.adobe.xmp", packet)
        return {"pnginfo": info}
    if kind == "JPEG":
        # Pillow 10 has no option `xmp` for a JPEG.
        segment = b"http://ns.adobe.com/xap/1.0/\0" + packet
        return {"extra": struct.pack(">HH", 0xFFE1, 2 + len(segment)) + segment}
    return {"xmp": packet}


def _exif(parameters: str) -> bytes:
    """Encodes a UserComment. Pillow would give it the type BYTE, which readers ignore."""
    comment = b"UNICODE\0" + parameters.encode("utf-16-be")
    # A directory of 18 bytes: the number of entries, then tag, type, count and offset, then 0.
    directory = struct.Struct(">HHHIII")
    root = directory.pack(1, ExifTags.IFD.Exif, TiffTags.LONG, 1, 8 + 18, 0)
    exif = directory.pack(1, ExifTags.Base.UserComment, TiffTags.UNDEFINED, len(comment), 8 + 36, 0)
    return b"Exif\0\0" + struct.pack(">2sHI", b"MM", 42, 8) + root + exif + comment


def replace_file(path: Path, chunks: Iterable[bytes]) -> None:
    target = path.resolve()
    partial = target.with_name(f".{secrets.token_hex(8)}.partial")
    try:
        with partial.open("xb") as file:
            if target.exists():
                partial.chmod(target.stat().st_mode)
            file.writelines(chunks)
            file.flush()
            os.fsync(file.fileno())
        partial.replace(target)
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from None
    finally:
        partial.unlink(missing_ok=True)
