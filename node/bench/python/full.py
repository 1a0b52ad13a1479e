"""Compares a model of the real widths with diffusers, stable-diffusion.cpp, MKL and oneDNN.

`make bench-engine ONLY=full` prints the speed and memory at full size, from one run. It needs the
packages in node/diffusion/toy/requirements.txt, and unmodified stable-diffusion.cpp with
llamafile's matrix kernels, which its default build leaves out:

    CMAKE_ARGS="-DGGML_LLAMAFILE=ON -DGGML_NATIVE=ON" pip install stable-diffusion-cpp-python==0.4.7

With `LAYERS=4` the model fits in F32 too, and the error of each precision is printed as well.
stable-diffusion.cpp is then left out, since it loads only the full size.

The checkpoints are folders in `--directory`: q8_0 (12 GB), q4_k_m (8 GB) and plain (21 GB). One
that exists is reused. The others are generated in turn, and deleted unless `--keep` names them.
"""

import argparse
import importlib.metadata
import importlib.util
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import onednn
import torch
from diffusers import AutoencoderKL, ZImageTransformer2DModel
from tokenizers import Tokenizer
from transformers import Qwen3Model

PROMPT = "a cat on a blue background"
# The generated tokenizer makes a token of each byte, and stable-diffusion.cpp has Qwen's built in.
# Both pad this prompt to the same length.
TIMED_PROMPT, CAPTION_TOKENS = "a cat", 32
THREADS = len(os.sched_getaffinity(0))
ATELIER, DIFFUSERS, SDCPP = "Atelier", "diffusers", "stable-diffusion.cpp"
GGUF_WEIGHTS = ("Q8_0", "Q4_K_M")
# The memory layouts that diffusers' VAE tries; the faster one counts.
LAYOUTS = (torch.contiguous_format, torch.channels_last)
# The size that people use. A step takes minutes, so only Atelier's Q4_K_M is timed at it.
LARGE_EDGE = 1024

# What one engine measured at one size; `examples/stages.rs` has the fields.
Result = dict[str, Any]
# The results at each size, by engine and weights.
Rows = dict[tuple[str, str], list[Result]]


@dataclass(frozen=True)
class Checkpoints:
    """The same generated weights in each format."""

    programs: Path
    directory: Path
    keep: list[str]
    layers: int | None
    has_outliers: bool = True

    @contextmanager
    def open(self, kind: str) -> Iterator[Path]:
        """Gives `plain`, in diffusers' layout, or the GGUF files of a quantisation."""
        depth = f"-{self.layers}-layers" if self.layers else ""
        path = self.directory / f"{kind}{depth}{'' if self.has_outliers else '-even'}"
        is_reused = path.exists()
        if not is_reused:
            self.generate(kind, path)
        try:
            yield path
        finally:
            if not is_reused and kind not in self.keep:
                shutil.rmtree(path)

    def generate(self, kind: str, path: Path) -> None:
        options = [f"--transformer={'f32' if self.layers else 'bf16'}"]
        options += ["--outliers"] if self.has_outliers else []
        options += ["--format=gguf", f"--quantization={kind}"] if kind != "plain" else []
        if self.layers:
            depths = ["transformer.n_layers", "text_encoder.num_hidden_layers"]
            options += [f"--set={key}={self.layers}" for key in depths]
        # An interrupted checkpoint must not be reused.
        partial = path.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        self.directory.mkdir(parents=True, exist_ok=True)
        command = [str(self.programs / "checkpoint"), "generate", *options, str(partial)]
        subprocess.check_call(command, stdout=sys.stderr)
        partial.rename(path)

    def atelier(
        self, model: Path, precision: str, prompt: str, edges: list[int], runs: int
    ) -> list[Result]:
        stages = self.programs / "examples/stages"
        return measure([stages, model, precision, prompt, *edges, f"--runs={runs}"])


def measure(command: Sequence[object]) -> list[Result]:
    """Runs a program that prints a line of JSON for each size, and logs its step times."""
    words = [str(word) for word in command]
    lines = subprocess.check_output(words, text=True).splitlines()
    results = [json.loads(line) for line in lines if line.startswith("{")]
    print(*words, "=>", *(f"{result['step']:.1f} s" for result in results), file=sys.stderr)
    return results


def prompt_ids(model: Path) -> list[int]:
    tokenizer = Tokenizer.from_file(str(model / "tokenizer/tokenizer.json"))
    text = f"<|im_start|>user\n{PROMPT}<|im_end|>\n<|im_start|>assistant\n"
    ids: list[int] = tokenizer.encode(text).ids
    return ids


def load_transformer(model: Path, stored: torch.dtype, computed: torch.dtype) -> Any:
    transformer = ZImageTransformer2DModel.from_pretrained(
        model / "transformer", torch_dtype=stored
    )
    if stored != computed:
        # F32 weights would not fit, so each linear layer is widened while it runs.
        for module in transformer.modules():
            if isinstance(module, torch.nn.Linear) and module.bias is None:
                module.forward = lambda x, weight=module.weight: x @ weight.to(x.dtype).T
            else:
                for parameter in module.parameters(recurse=False):
                    parameter.data = parameter.data.to(computed)
    return transformer


def step(transformer: Any, latents: torch.Tensor, caption: torch.Tensor) -> torch.Tensor:
    latents = latents.to(caption.dtype).unsqueeze(1)
    output: torch.Tensor = transformer([latents], torch.zeros(1), [caption])[0][0]
    return output.float().flatten()


def time_diffusers(
    model: Path, dtypes: tuple[torch.dtype, torch.dtype], edges: list[int], runs: int
) -> list[Result]:
    transformer, dtype = load_transformer(model, *dtypes), dtypes[1]
    vae = AutoencoderKL.from_pretrained(model / "vae", torch_dtype=dtype)
    caption = torch.randn(CAPTION_TOKENS, transformer.config.cap_feat_dim, dtype=dtype)

    def decode_seconds(latents: torch.Tensor, layout: torch.memory_format, runs: int) -> float:
        vae.to(memory_format=layout)
        latents = latents.unsqueeze(0).contiguous(memory_format=layout)
        return onednn.best_seconds(lambda: vae.decode(latents), runs)

    def run(edge: int, runs: int) -> Result:
        latents = torch.randn(transformer.config.in_channels, edge // 8, edge // 8, dtype=dtype)
        return {
            "step": onednn.best_seconds(lambda: step(transformer, latents, caption), runs),
            "decode": min(decode_seconds(latents, layout, runs) for layout in LAYOUTS),
        }

    # The warm-up. The weights are mapped, and read from the disk at their first use.
    run(64, 1)
    return [run(edge, runs) for edge in edges]


def time_sdcpp(model: Path, attentions: list[str], edges: list[int], runs: int) -> list[Result]:
    """Returns the result of the faster attention at each size."""
    program = [sys.executable, Path(__file__).with_name("sdcpp.py"), model]
    rest = [TIMED_PROMPT, *edges, f"--runs={runs}", f"--threads={THREADS}"]
    tried = [measure([*program, attention, *rest]) for attention in attentions]
    return [min(results, key=lambda it: it["step"]) for results in zip(*tried, strict=True)]


def print_speed(made: Checkpoints, attentions: list[str], edges: list[int], runs: int) -> None:
    rows: Rows = {}
    all_edges = edges if made.layers or LARGE_EDGE in edges else [*edges, LARGE_EDGE]
    for weights in GGUF_WEIGHTS:
        with made.open(weights.lower()) as model:
            # This precision leaves a quantised file as it is.
            own_edges = all_edges if weights == "Q4_K_M" else edges
            rows[ATELIER, weights] = made.atelier(model, "bf16", TIMED_PROMPT, own_edges, runs)
            if attentions:
                rows[SDCPP, weights] = time_sdcpp(model, attentions, edges, runs)
    with made.open("plain") as model:
        config = json.loads((model / "transformer/config.json").read_text())
        for weights in ("INT8", "BF16"):
            rows[ATELIER, weights] = made.atelier(model, weights.lower(), TIMED_PROMPT, edges, runs)
        rates = [onednn.rates(config, (edge // 16) ** 2 + CAPTION_TOKENS) for edge in all_edges]
        dtype = torch.bfloat16 if "BF16" in rates[0] else torch.float32
        dtypes = (dtype if made.layers else torch.bfloat16, dtype)
        rows[DIFFUSERS, "BF16"] = time_diffusers(model, dtypes, edges, runs)
    packages = ["torch", "diffusers", *(["stable-diffusion-cpp-python"] if attentions else [])]
    versions = "; ".join(f"{name} {importlib.metadata.version(name)}" for name in packages)
    print(f"\n{rows[ATELIER, 'BF16'][0]['class']}; {versions}; diffusers in {dtype}")
    print(f"{THREADS} threads; the best of {runs} after a small warm-up\n")
    for edge, rate in zip(all_edges, rates, strict=True):
        known = [f"{k} {rate[k] / 1e9:.0f}" if k in rate else f"{k} slow" for k in onednn.KINDS]
        print(f"The libraries at {edge}, in Gop/s: {', '.join(known)}")
    print(f"\n| Size | Engine | Weights | Step | Over diffusers | Over {SDCPP} ", end="")
    print(f"| Of the faster library | Decode | Ready | Peak memory |\n{'|---' * 10}|")
    for at, (edge, rate) in enumerate(zip(all_edges, rates, strict=True)):
        operations = onednn.step_operations(config, (edge // 16) ** 2, CAPTION_TOKENS)
        timed = {key: results[at] for key, results in rows.items() if at < len(results)}
        print_rows(timed, edge, operations, rate)


def print_rows(
    results: dict[tuple[str, str], Result], edge: int, operations: int, rate: dict[str, float]
) -> None:
    def order(key: tuple[str, str]) -> tuple[int, int]:
        engines, weights = [DIFFUSERS, SDCPP, ATELIER], ["BF16", *GGUF_WEIGHTS, "INT8"]
        return engines.index(key[0]), weights.index(key[1])

    for engine, weights in sorted(results, key=order):
        own = results[engine, weights]
        peers = [results.get((DIFFUSERS, "BF16")), results.get((SDCPP, weights))]
        # Only quantised weights are held against INT8.
        kinds = [kind for kind in rate if weights != "BF16" or not kind.startswith("INT8")]
        kind = max(kinds, key=rate.__getitem__)
        cells = [
            f"{edge}²",
            f"{engine}, {own['attention']} attention" if engine == SDCPP else engine,
            weights,
            f"{own['step']:.1f} s",
            *(f"{own['step'] / peer['step']:.2f}" if peer else "" for peer in peers),
            f"{100 * operations / own['step'] / rate[kind]:.0f} % of {kind.split()[0]}",
            f"{own['decode']:.1f} s",
            f"{own['ready']:.0f} s" if "ready" in own else "",
            f"{own['peak_bytes'] / 1e9:.1f} GB" if "peak_bytes" in own else "",
        ]
        print(f"| {' | '.join(cells)} |")


def print_errors(made: Checkpoints, plain: Path, gguf: Path, edge: int) -> None:
    sources = {
        "BF16": (plain, "bf16"),
        "Q8_0": (plain, "q8_0"),
        "Q4_K_M": (gguf, "bf16"),
        "INT8": (plain, "int8"),
    }
    ours = {name: made.atelier(*source, PROMPT, [edge], 1)[0] for name, source in sources.items()}
    before = torch.tensor(ours["BF16"]["before"])

    def diffusers(dtype: torch.dtype) -> torch.Tensor:
        encoder = Qwen3Model.from_pretrained(plain / "text_encoder", dtype=dtype)
        states = encoder(input_ids=torch.tensor([prompt_ids(plain)]), output_hidden_states=True)
        latents = before.reshape(-1, edge // 8, edge // 8)
        transformer = load_transformer(plain, dtype, dtype)
        return step(transformer, latents, states.hidden_states[-2][0])

    exact, outputs = diffusers(torch.float32), {"diffusers": diffusers(torch.bfloat16)}
    outputs |= {name: torch.tensor(result["after"]) - before for name, result in ours.items()}
    errors = {name: (output - exact).norm() / exact.norm() for name, output in outputs.items()}
    title = "with outliers" if made.has_outliers else "without outliers"
    print(f"\n| {title} | distance from diffusers in F32 | over that of diffusers in BF16 |")
    print("|---|---|---|")
    for name, error in errors.items():
        print(f"| {name} | {error:.4f} | {error / errors['diffusers']:.2f} |")


@torch.inference_mode()
def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--programs", type=Path, required=True, help="the release directory")
    parser.add_argument("--directory", type=Path, required=True, help="of the checkpoints")
    parser.add_argument("--keep", nargs="+", choices=["plain", "q8_0", "q4_k_m"], default=[])
    parser.add_argument("--layers", type=int, help="of the transformer and the text encoder")
    parser.add_argument("--edges", type=int, nargs="+", default=[256, 512])
    parser.add_argument("--runs", type=int, default=onednn.RUNS, help="the fastest counts")
    parser.add_argument(
        "--sdcpp",
        nargs="*",
        choices=["flash", "plain"],
        default=["flash", "plain"],
        help="the kinds of attention that stable-diffusion.cpp tries; none leaves it out",
    )
    arguments = parser.parse_args()
    attentions = [] if arguments.layers else arguments.sdcpp
    if attentions and not importlib.util.find_spec("stable_diffusion_cpp"):
        parser.error("stable-diffusion.cpp is missing; see --help, or pass --sdcpp to leave it out")
    if arguments.runs < 1:
        parser.error(f"--runs is {arguments.runs}, expected 1 or more")
    torch.set_num_threads(THREADS)
    made = Checkpoints(arguments.programs, arguments.directory, arguments.keep, arguments.layers)
    print_speed(made, attentions, arguments.edges, arguments.runs)
    for one in [made, replace(made, has_outliers=False)] if arguments.layers else []:
        with one.open("plain") as plain, one.open("q4_k_m") as gguf:
            print_errors(one, plain, gguf, arguments.edges[0])


if __name__ == "__main__":
    main()
