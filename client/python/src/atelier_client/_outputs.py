"""What a workflow has produced. A worker reports its names and texts, and may be a stranger's."""

import asyncio
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ._image import Content, Download, replace_file
from ._runtime import Runner, complete

# As `node/workflow/src/media.rs`.
_EXTENSIONS = {
    "image/png": "png",
    "image/jpeg": "jpg",
    "image/webp": "webp",
    "image/gif": "gif",
    "image/avif": "avif",
    "image/tiff": "tiff",
    "video/mp4": "mp4",
    "video/webm": "webm",
    "video/x-matroska": "mkv",
    "video/quicktime": "mov",
    "audio/mpeg": "mp3",
    "audio/x-flac": "flac",
    "audio/x-wav": "wav",
    "audio/ogg": "ogg",
    "audio/opus": "opus",
    "application/json": "json",
}
# Formats of outputs that have no media type of their own, and that no system runs.
_DATA_EXTENSION = re.compile(
    "bmp|csv|exr|fbx|glb|gltf|hdr|json|latent|m4a|npy|obj|ply|safetensors|splat|srt|stl|txt"
)
# Windows reserves these names, whatever follows their first dot.
_DEVICE = re.compile(r"(CON|PRN|AUX|NUL|(COM|LPT)[\d¹²³]) *(\.|$)", re.IGNORECASE)
_STEM_BYTES_MAX = 120
_CHUNK_BYTES = 16 << 20


class OutputFile(Content):
    """A file that a workflow has produced, which stays readable after its client is closed.

    Attributes:
        name: Its name on the server, changed where needed: it has no directory, is valid on
            Windows, has the extension of its content, and is unique within the job.
        node: The id of the node that wrote it.
        media_type: Such as `image/png` or `video/mp4`.
        saved: `False` for a preview.
        digest: The BLAKE3 of its bytes.
    """

    def __init__(
        self,
        source: Download,
        *,
        name: str,
        node: str,
        media_type: str,
        saved: bool,
        digest: str,
        _packed_bytes: int = 0,
    ) -> None:
        super().__init__(source)
        self.name = name
        self.node = node
        self.media_type = media_type
        self.saved = saved
        self.digest = digest
        self._packed_bytes = _packed_bytes

    def save(self, path: str | os.PathLike[str]) -> Path:
        """Writes it unchanged and atomically to a path of your choice, which it replaces."""
        target = Path(path).expanduser()
        replace_file(target, self._chunks())
        return target

    async def asave(self, path: str | os.PathLike[str]) -> Path:
        """Does what `save` does without blocking the event loop."""
        if not self._packed_bytes:
            await self.aread()
        return await asyncio.to_thread(self.save, path)

    def _chunks(self) -> Iterator[bytes]:
        """Downloads a packed file in ranges, so that it is never in memory as a whole."""
        source, size = self._source, self._packed_bytes
        if not size or not callable(source):
            yield self.bytes
            return
        for start in range(0, size, _CHUNK_BYTES):
            part = range(start, min(start + _CHUNK_BYTES, size))
            yield complete(Runner(blocking=True).run(source(part)))

    def __repr__(self) -> str:
        return f"OutputFile({self.name!r}, node={self.node!r}, media_type={self.media_type!r})"


@dataclass(frozen=True)
class Outputs:
    """The files and other values that a workflow has produced."""

    job_id: str
    files: list[OutputFile]
    """Saved files first, then previews. There may be none."""
    texts: dict[str, list[str]]
    """The values under `text`, by node."""
    by_node: dict[str, Any]
    """The `outputs` of ComfyUI's history entry, in which a file is `{"artifact": INDEX}`,
    or `{"packed": INDEX}` in a large result. Both index `files`."""

    def save(self, directory: str | os.PathLike[str]) -> list[Path]:
        """Writes the files into a directory, which it creates, and returns their paths.

        It replaces nothing: if another file has a name, the job's id is added to it.
        """
        folder = Path(directory).expanduser()
        folder.mkdir(parents=True, exist_ok=True)
        return [_write_new(folder / file.name, self.job_id, file) for file in self.files]

    async def asave(self, directory: str | os.PathLike[str]) -> list[Path]:
        """Does what `save` does without blocking the event loop."""
        return await asyncio.to_thread(self.save, directory)


def parse_outputs(
    job_id: str,
    manifest: Mapping[str, Any],
    artifacts: Sequence[Mapping[str, Any]],
    download: Callable[[int, str], Download],
) -> Outputs:
    files: list[OutputFile] = []
    # The artifacts of a large result are only the parts of a tar file.
    packed = manifest.get("packed")
    listed = packed or manifest["files"]
    for index, artifact in enumerate(packed or artifacts):
        reported = listed[index] if index < len(listed) else {}
        stem, extension = safe_name(reported.get("filename", ""), artifact["media_type"])
        while any(it.name.lower() == f"{stem}.{extension}".lower() for it in files):
            stem = f"{stem}-{index}"
        file = OutputFile(
            download(index, artifact["media_type"]),
            name=f"{stem}.{extension}",
            node=reported.get("node", ""),
            media_type=artifact["media_type"],
            saved=reported.get("type", "output") == "output",
            digest=artifact["digest"],
            _packed_bytes=artifact["bytes"] if packed else 0,
        )
        files.append(file)
    texts = {node: _texts(output) for node, output in manifest["outputs"].items()}
    return Outputs(job_id, files, {k: it for k, it in texts.items() if it}, manifest["outputs"])


def safe_name(reported: str, media_type: str) -> tuple[str, str]:
    """Returns the stem and the extension that the command line also gives a file."""
    stem, extension = re.split(r"[/\\]", reported)[-1], _EXTENSIONS.get(media_type, "bin")
    if parts := re.fullmatch(r"(.*)\.([0-9A-Za-z]{1,12})", stem, re.DOTALL):
        own = parts[2].lower()
        if extension in ("bin", "json") and _DATA_EXTENSION.fullmatch(own):
            extension = own
        if extension != "bin" or own == "bin":
            stem = parts[1]
    stem = re.sub(r"[^\w\-.() ]", "_", stem).lstrip(".- ")
    stem = stem.encode()[:_STEM_BYTES_MAX].decode(errors="ignore").rstrip(". ") or "output"
    return f"_{stem}" if _DEVICE.match(stem) else stem, extension


def _texts(output: object) -> list[str]:
    text = output.get("text") if isinstance(output, dict) else None
    return [it for it in (text if isinstance(text, list) else [text]) if isinstance(it, str)]


def _write_new(wanted: Path, job_id: str, file: OutputFile) -> Path:
    for path in (wanted, wanted.with_stem(f"{wanted.stem}-{job_id}")):
        with suppress(FileExistsError):
            # This reserves the name, and fails for a symbolic link too.
            path.touch(exist_ok=False)
            try:
                replace_file(path, file._chunks())
            except BaseException:
                path.unlink()
                raise
            return path
        if path.is_file() and not path.is_symlink() and _is_copy(path, file):
            return path
    raise FileExistsError(f"{wanted} exists, and so does {path.name}; use another directory")


def _is_copy(path: Path, file: OutputFile) -> bool:
    with path.open("rb") as copy:
        return all(copy.read(len(chunk)) == chunk for chunk in file._chunks()) and not copy.read(1)
