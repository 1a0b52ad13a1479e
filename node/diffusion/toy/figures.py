"""Regenerates the pictures and sample inputs of docs/guides/editing-images.md.

Runs the manual's own commands, so it needs Pillow, `atelier` on PATH and a running demo.
"""

import re
import subprocess
import tempfile
from pathlib import Path

from PIL import Image, ImageDraw, ImageFont

DOCS = Path(__file__).resolve().parents[3] / "docs"
EDGE, GAP, CAPTION = 128, 16, 24

# For each figure, the section whose commands generate it, and its images with their captions.
FIGURES = {
    "strength": (
        "Strength",
        {"cat": "input"} | {f"dog-{it}": f"strength {it}" for it in (0.02, 0.06, 0.1, 0.6)},
    ),
    "mask": ("Masks", {"left": "input", "mask-right": "mask", "apple": "result"}),
    "feather": (
        "Feather",
        {"cat": "input", "mask-background": "mask"}
        | {f"yellow-{it}": f"blur {it}" for it in (0, 4, 8)},
    ),
    "outpainting": ("Outpainting", {"half-cat": "input", "whole-cat": "result"}),
}


def run_section(guide: str, heading: str, directory: Path) -> None:
    """Runs the first shell block below a heading of a guide."""
    page = (DOCS / "guides" / guide).read_text("utf-8")
    block = re.findall(rf"# {heading}\n.*?```sh\n(.*?)```", page, re.DOTALL)[0]
    subprocess.run(["bash", "-ec", block], cwd=directory, check=True)


def write_inputs(directory: Path) -> None:
    right = Image.new("L", (EDGE, EDGE), "black")
    ImageDraw.Draw(right).rectangle((64, 24, 127, 103), fill="white")
    background = Image.new("L", (EDGE, EDGE), "white")
    ImageDraw.Draw(background).ellipse((20, 20, 107, 107), fill="black")
    half = Image.open(directory / "cat.png").crop((0, 0, EDGE // 2, EDGE))

    for name, image in {
        "mask-right": right,
        "mask-background": background,
        "half-cat": half,
    }.items():
        image.save(directory / f"{name}.png")
        image.save(DOCS / "images" / f"{name}.png", optimize=True)


def compose(captions: dict[str, str], directory: Path) -> Image.Image:
    """Puts the images in a row, each in a frame and above its caption."""
    size = (len(captions) * (EDGE + GAP) + GAP, GAP + EDGE + CAPTION)
    figure = Image.new("RGB", size, "white")
    canvas = ImageDraw.Draw(figure)
    font = ImageFont.load_default(14)

    for column, (name, caption) in enumerate(captions.items()):
        left = GAP + column * (EDGE + GAP)
        canvas.rectangle((left - 1, GAP - 1, left + EDGE, GAP + EDGE), outline="grey")
        figure.paste(Image.open(directory / f"{name}.png"), (left, GAP))
        canvas.text((left + EDGE // 2, GAP + EDGE + 3), caption, "black", font, anchor="ma")
    return figure


def main() -> None:
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        run_section("generating-images.md", "Text to image", directory)
        write_inputs(directory)
        for name, (heading, captions) in FIGURES.items():
            run_section("editing-images.md", heading, directory)
            figure = compose(captions, directory)
            figure.save(DOCS / "images" / f"editing-{name}.png", optimize=True)


if __name__ == "__main__":
    main()
