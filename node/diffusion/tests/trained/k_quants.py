"""Quantises to Q4_K and Q6_K, which the gguf package only reads.

Values are rounded to the nearest level, without ggml's search for better scales.
Source: ggml, `block_q4_K` and `block_q6_K` in `src/ggml-common.h`.
"""

import numpy as np

BLOCK = 256


def q4_k(matrix: np.ndarray) -> np.ndarray:
    """value = d * scale * level - dmin * minimum, with a scale and a minimum for 32 values."""
    groups = matrix.reshape(-1, BLOCK // 32, 32)
    depth = np.maximum(-groups.min(axis=2), 0)
    d, scales = factor((groups.max(axis=2) + depth) / 15, 63)
    dmin, minimums = factor(depth, 63)
    levels = rounded(groups + (dmin * minimums)[..., None], (d * scales)[..., None], 0, 15)

    # Scales and minimums have 6 bits. Those of the last four groups are split into 2 and 4.
    early, late = np.split(np.stack([scales, minimums], axis=1), 2, axis=2)
    fields = [early | (late >> 4 << 6), (late[:, 0] & 15) | (late[:, 1] << 4)]
    nibbles = levels[:, 0::2] | (levels[:, 1::2] << 4)
    return rows(len(matrix), [as_f16(d), as_f16(dmin), *fields, nibbles])


def q6_k(matrix: np.ndarray) -> np.ndarray:
    """value = d * scale * (level - 32), with a scale for 16 values."""
    groups = matrix.reshape(-1, BLOCK // 16, 16)
    d, scales = factor(np.abs(groups).max(axis=2) / 31, 127)
    levels = rounded(groups, (d * scales)[..., None], -32, 31) + 32

    # Each half of a block has four runs of 32 levels, which are split into 4 and 2 bits.
    runs = levels.reshape(-1, 2, 4, 32)
    nibbles = (runs[:, :, :2] & 15) | (runs[:, :, 2:] << 4)
    top_bits = (runs >> 4 << np.array([[0], [2], [4], [6]], np.int16)).sum(axis=2)
    return rows(len(matrix), [nibbles, top_bits, scales, as_f16(d)])


def factor(values: np.ndarray, integer_max: int) -> tuple[np.ndarray, np.ndarray]:
    """Writes each block's values as an F16 unit times integers."""
    unit = (values.max(axis=1, keepdims=True) / integer_max).astype(np.float16).astype(np.float32)
    return unit, rounded(values, unit, 0, integer_max)


def rounded(values: np.ndarray, unit: np.ndarray, lowest: int, highest: int) -> np.ndarray:
    return (
        np.rint(values / np.where(unit == 0, np.inf, unit)).clip(lowest, highest).astype(np.int16)
    )


def as_f16(values: np.ndarray) -> np.ndarray:
    return values.astype("<f2").view(np.uint8)


def rows(count: int, fields: list[np.ndarray]) -> np.ndarray:
    """Joins the fields of each block, keeping the low byte of every number."""
    columns = [field.astype(np.uint8).reshape(len(field), -1) for field in fields]
    return np.hstack(columns).reshape(count, -1)
