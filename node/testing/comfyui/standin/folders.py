"""The server's base directory."""

import posixpath
import re
import shutil
from pathlib import Path

KINDS = ("input", "output", "temp")


class Folders:
    def __init__(self, root: Path) -> None:
        self.root = root.resolve()
        self.checkpoints = self.root / "models/checkpoints"
        shutil.rmtree(self.root / "temp", ignore_errors=True)
        for folder in [self.checkpoints, *(self.root / kind for kind in KINDS)]:
            folder.mkdir(parents=True, exist_ok=True)

    def path(self, kind: str, *parts: str) -> Path:
        """Returns a path in the folder `kind`. Raises `ValueError` if it is outside."""
        path = self.root.joinpath(kind, *parts).resolve()
        if kind not in KINDS or not path.is_relative_to(self.root / kind):
            raise ValueError(f"{parts} is outside the folder {kind}")
        return path

    def named(self, name: str) -> Path:
        """Returns the file that a graph names: an input, or `NAME [KIND]`."""
        match = re.fullmatch(r"(.*) \[(input|output|temp)\]", name)
        return self.path(match[2], match[1]) if match else self.path("input", name)

    def save(self, kind: str, prefix: str, extension: str, content: bytes) -> dict[str, str]:
        """Writes a file whose number is one above the highest in the folder for this prefix.

        So the number of a deleted file is used again, and all extensions share one counter.
        """
        stem = self.path(kind, prefix)
        stem.parent.mkdir(parents=True, exist_ok=True)
        pattern = re.compile(re.escape(stem.name) + r"_(\d+)([_.]|$)")
        matches = (pattern.match(file.name) for file in stem.parent.iterdir())
        number = 1 + max((int(match[1]) for match in matches if match), default=0)
        name = f"{stem.name}_{number:05}_.{extension}"
        stem.with_name(name).write_bytes(content)
        subfolder = posixpath.normpath(prefix).rpartition("/")[0]
        return {"filename": name, "subfolder": subfolder, "type": kind}

    def models(self) -> list[str]:
        return sorted(file.name for file in self.checkpoints.iterdir())

    def images(self) -> list[str]:
        files = self.path("input").iterdir()
        return sorted(it.name for it in files if it.suffix in (".png", ".jpg", ".jpeg", ".webp"))

    def is_set(self, flag: str) -> bool:
        file = self.path("input", flag)
        return file.exists() and file.stat().st_size > 0
