"""Estimates a 1024×1024 step on five GPUs, in BF16 and in INT8: `make bench-engine ONLY=estimate`.

Nothing is measured. The script counts the operations and bytes of the transformer's blocks, and
divides them by a share of each GPU's published peak rates.
"""

from dataclasses import dataclass

DIM, INNER = 3840, 10240
# The number of blocks and their tokens: the noise refiner, and the layers with a short prompt.
STACKS = [(2, 4096), (30, 4096 + 32)]
INT8, BF16, INT32 = 1, 2, 4

# The shares of the peak rates that kernels reach. They are the same for both precisions.
PRODUCT_SHARE, ATTENTION_SHARE, MEMORY_SHARE = 0.85, 0.75, 0.82
# A case that is harder on INT8, whose kernels are more difficult to keep busy.
UNEVEN_SHARES = {"BF16": 0.95, "INT8": 0.75}
# The layers outside the blocks, and the host's work between two steps.
REST_SECONDS = 0.005


@dataclass(frozen=True)
class Gpu:
    """Peak rates of the tensor cores, without sparsity, and of the memory."""

    name: str
    # With sums in F32, which halves the rate of a GeForce.
    bf16_tflops: float
    int8_tops: float
    memory_gb_s: float


GPUS = [
    Gpu("RTX 3090", 71, 284, 936),
    Gpu("RTX 4090", 165.2, 660.6, 1008),
    Gpu("RTX 5090", 209.5, 838, 1792),
    Gpu("A10G", 70, 140, 600),
    Gpu("L4", 121, 242.5, 300),
]


@dataclass(frozen=True)
class Precision:
    """The bytes of a value that goes into a matrix product, and of one that comes out."""

    factor: int
    result: int

    def row_bytes(self) -> int:
        """Counts what a block's row kernels read and write for one token."""
        norm1 = DIM * (BF16 + self.factor)
        norm2_and_residual = DIM * (self.result + 2 * BF16)
        qk_norm_and_rope = DIM * (self.result + BF16)
        swiglu = INNER * (2 * self.result + self.factor)
        # In BF16, attention reads v from one product and writes its output for the next.
        rescale_v = DIM * (self.result + BF16) if self.result != BF16 else 0
        quantise_attended = DIM * (BF16 + self.factor) if self.factor != BF16 else 0
        twice = norm1 + norm2_and_residual + qk_norm_and_rope
        return 2 * twice + swiglu + rescale_v + quantise_attended

    def products(self, tokens: int) -> list[tuple[int, int]]:
        """Returns the operations and bytes of a block's qkv, out, w13 and w2."""
        shapes = [(DIM, 3 * DIM), (DIM, DIM), (DIM, 2 * INNER), (INNER, DIM)]
        return [
            (2 * tokens * k * n, (tokens + n) * k * self.factor + tokens * n * self.result)
            for k, n in shapes
        ]


PRECISIONS = {"BF16": Precision(BF16, BF16), "INT8": Precision(INT8, INT32)}


def attention_operations() -> int:
    return sum(blocks * 4 * tokens**2 * DIM for blocks, tokens in STACKS)


def row_bytes(precision: Precision) -> int:
    return sum(blocks * tokens * precision.row_bytes() for blocks, tokens in STACKS)


def products(precision: Precision) -> list[tuple[int, int]]:
    return [one for blocks, tokens in STACKS for one in blocks * precision.products(tokens)]


def step_seconds(
    gpu: Gpu, precision: Precision, share: float = PRODUCT_SHARE, overlaps: bool = True
) -> list[float]:
    """Returns the times of the products, of attention, of the row kernels and of the rest."""
    peak = gpu.int8_tops if precision.factor == INT8 else gpu.bf16_tflops
    rate, bandwidth = share * peak * 1e12, MEMORY_SHARE * gpu.memory_gb_s * 1e9
    times = [(operations / rate, moved / bandwidth) for operations, moved in products(precision)]
    return [
        sum(max(both) if overlaps else sum(both) for both in times),
        attention_operations() / (ATTENTION_SHARE * gpu.bf16_tflops * 1e12),
        row_bytes(precision) / bandwidth,
        REST_SECONDS,
    ]


def print_counts() -> None:
    print("| Precision | Products | Attention | Row kernels |\n|---|---|---|---|")
    for name, precision in PRECISIONS.items():
        operations, moved = map(sum, zip(*products(precision), strict=True))
        print(
            f"| {name} | {operations / 1e12:.1f} Top, {moved / 1e9:.1f} GB"
            f" | {attention_operations() / 1e12:.1f} Top | {row_bytes(precision) / 1e9:.1f} GB |"
        )


def print_estimates() -> None:
    print("\n| GPU | BF16 step, ms | INT8 step, ms | Speed-up | Without overlap | Uneven |")
    print("|---|---|---|---|---|---|")
    for gpu in GPUS:
        steps = [step_seconds(gpu, precision) for precision in PRECISIONS.values()]
        cells = [
            f"{1e3 * sum(parts):.0f} ({' + '.join(f'{1e3 * part:.0f}' for part in parts)})"
            for parts in steps
        ]
        serial = [step_seconds(gpu, it, overlaps=False) for it in PRECISIONS.values()]
        uneven = [step_seconds(gpu, it, UNEVEN_SHARES[name]) for name, it in PRECISIONS.items()]
        cells += [f"{sum(bf16) / sum(int8):.2f}" for bf16, int8 in (steps, serial, uneven)]
        print(f"| {gpu.name} | {' | '.join(cells)} |")


def print_assumptions() -> None:
    print(f"""
These are estimates. In brackets: products + attention + row kernels + the rest. Assumptions:

- In both precisions, products reach {PRODUCT_SHARE:.0%} of the peak rate, attention (always BF16) \
{ATTENTION_SHARE:.0%}, and memory {MEMORY_SHARE:.0%}.
- A product takes the longer of its arithmetic and its memory traffic. "Without overlap" adds them.
- "Uneven" lets products reach {UNEVEN_SHARES["BF16"]:.0%} in BF16 and only \
{UNEVEN_SHARES["INT8"]:.0%} in INT8.
- Every kernel reads and writes each value once, and no cache helps. The rotation costs no time.
- GPUs run at their rated clock. A GeForce usually runs faster, and the power limit slows an L4,
  so the ratios are more reliable than the times.

Peak rates, as commonly quoted; they were not checked against NVIDIA's own documents:
""")
    for gpu in GPUS:
        rates = f"{gpu.bf16_tflops} TFLOP/s in BF16, {gpu.int8_tops} Top/s in INT8"
        print(f"- {gpu.name}: {rates}, {gpu.memory_gb_s} GB/s.")


if __name__ == "__main__":
    print_counts()
    print_estimates()
    print_assumptions()
