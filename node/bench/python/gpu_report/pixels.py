"""Reads the engine's PNG files and writes a mask, with the standard library alone.

Source: W3C, Portable Network Graphics, "Filtering".
"""

import struct
import zlib
from pathlib import Path

CHANNELS = 3


def mean_difference(first: Path, second: Path) -> float:
    """Returns the mean absolute difference of two images of one size, of 255."""
    differences = [abs(a - b) for a, b in zip(read(first), read(second), strict=True)]
    return sum(differences) / len(differences)


def right_half(edge: int) -> bytes:
    """Returns a square grey PNG that is black on the left and white on the right."""

    def chunk(name: bytes, data: bytes) -> bytes:
        return (
            struct.pack(">I", len(data)) + name + data + struct.pack(">I", zlib.crc32(name + data))
        )

    header = chunk(b"IHDR", struct.pack(">IIBBBBB", edge, edge, 8, 0, 0, 0, 0))
    # A row starts with its filter, which is none.
    row = bytes(1 + edge // 2) + b"\xff" * (edge - edge // 2)
    return (
        b"\x89PNG\r\n\x1a\n"
        + header
        + chunk(b"IDAT", zlib.compress(row * edge))
        + chunk(b"IEND", b"")
    )


def read(path: Path) -> bytes:
    """Returns the pixels of an 8-bit RGB image without interlacing, row by row."""
    data = path.read_bytes()
    width, height, *kind = struct.unpack_from(">IIBBBBB", data, 16)
    if kind != [8, 2, 0, 0, 0]:
        raise ValueError(f"{path} is not an 8-bit RGB image")
    compressed, at = b"", 8
    while at < len(data):
        length, name = struct.unpack_from(">I4s", data, at)
        if name == b"IDAT":
            compressed += data[at + 8 : at + 8 + length]
        at += length + 12
    filtered, stride = zlib.decompress(compressed), CHANNELS * width + 1
    # Each row starts with a pixel of zeros, and a row of zeros comes first.
    rows = [bytearray(CHANNELS * (width + 1))]
    for start in range(0, height * stride, stride):
        above, row = rows[-1], bytearray(CHANNELS)
        for i, byte in enumerate(filtered[start + 1 : start + stride]):
            row.append(
                (byte + predict(filtered[start], row[i], above[i + CHANNELS], above[i])) % 256
            )
        rows.append(row)
    return b"".join(row[CHANNELS:] for row in rows[1:])


def predict(method: int, left: int, above: int, corner: int) -> int:
    paeth = min(left, above, corner, key=lambda it: abs(left + above - corner - it))
    return (0, left, above, (left + above) // 2, paeth)[method]
