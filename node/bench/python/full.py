"""Compares a model of the real widths with diffusers, stable-diffusion.cpp, MKL and oneDNN.

`make bench-engine ONLY=full` prints the speed and memory at full size. In each round, every engine
runs once; a ratio compares two times of one round. It needs the packages in
node/diffusion/toy/requirements.txt, and unmodified stable-diffusion.cpp with llamafile's matrix
kernels, which its default build leaves out:

    CMAKE_ARGS="-DGGML_LLAMAFILE=ON -DGGML_NATIVE=ON" pip install stable-diffusion-cpp-python==0.4.7

With `LAYERS=4` the model fits in F32 too, and the error of each precision is printed as well.
stable-diffusion.cpp is then left out, since it loads only the full size.

The checkpoints are folders in `--directory`: q8_0 (12 GB), q4_k_m (8 GB) and plain (21 GB). One
that exists is reused. The others that `--weights` needs are generated, and deleted at the end unless
`--keep` names them.
"""

import argparse
import importlib.metadata
import importlib.util
import json
import multiprocessing
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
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
WEIGHTS = ("BF16", *GGUF_WEIGHTS, "INT8")
# The memory layouts that diffusers' VAE tries; the faster one counts.
LAYOUTS = (torch.contiguous_format, torch.channels_last)

# What one engine measured at one size; `examples/stages.rs` has the fields.
Result = dict[str, Any]
# An engine and its weights.
Side = tuple[str, str]
BASELINE: Side = (DIFFUSERS, "BF16")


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
        unfinished = path.with_suffix(".partial")
        shutil.rmtree(unfinished, ignore_errors=True)
        self.directory.mkdir(parents=True, exist_ok=True)
        command = [str(self.programs / "checkpoint"), "generate", *options, str(unfinished)]
        subprocess.check_call(command, stdout=sys.stderr)
        unfinished.rename(path)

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


@torch.inference_mode()
def time_diffusers(model: Path, is_small: bool, edges: list[int], runs: int) -> list[Result]:
    """Also measures the libraries' rates, and counts a step's operations."""
    torch.set_num_threads(THREADS)
    config = json.loads((model / "transformer/config.json").read_text())
    dtype = torch.bfloat16 if onednn.has_fast_path("BF16") else torch.float32
    transformer = load_transformer(model, dtype if is_small else torch.bfloat16, dtype)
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
    results = [run(edge, runs) for edge in edges]

    for edge, result in zip(edges, results, strict=True):
        tokens = (edge // 16) ** 2
        result["dtype"] = str(dtype)
        result["rates"] = onednn.rates(config, tokens + CAPTION_TOKENS)
        result["operations"] = onednn.step_operations(config, tokens, CAPTION_TOKENS)
    return results


def in_own_process(work: Callable[[], list[Result]]) -> list[Result]:
    """PyTorch keeps memory that the next engine needs."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(work).result()


def time_sdcpp(model: Path, attentions: list[str], edges: list[int], runs: int) -> list[Result]:
    """Tries each of `attentions`, and leaves only the fastest at the last size in that list."""
    program = [sys.executable, Path(__file__).with_name("sdcpp.py"), model]
    rest = [TIMED_PROMPT, *edges, f"--runs={runs}", f"--threads={THREADS}"]
    tried = [measure([*program, attention, *rest]) for attention in attentions]
    fastest = min(tried, key=lambda results: results[-1]["step"])
    attentions[:] = [fastest[0]["attention"]]
    return fastest


def time_rounds(
    made: Checkpoints, attentions: list[str], arguments: argparse.Namespace
) -> list[dict[Side, list[Result]]]:
    """Every second round has the reverse order, so that a drift in speed favours no side."""
    sizes = (arguments.edges, arguments.runs)
    with ExitStack() as stack:
        plain = stack.enter_context(made.open("plain"))
        diffusers = partial(time_diffusers, plain, bool(made.layers), *sizes)
        sides: dict[Side, Callable[[], list[Result]]] = {
            BASELINE: partial(in_own_process, diffusers)
        }
        for weights in arguments.weights:
            is_gguf = weights in GGUF_WEIGHTS
            model = stack.enter_context(made.open(weights.lower())) if is_gguf else plain
            # BF16 leaves a quantised file as it is.
            precision = "int8" if weights == "INT8" else "bf16"
            sides[ATELIER, weights] = partial(made.atelier, model, precision, TIMED_PROMPT, *sizes)
            if is_gguf and attentions:
                sides[SDCPP, weights] = partial(time_sdcpp, model, attentions, *sizes)

        orders = [list(sides), list(reversed(sides))]
        return [{side: sides[side]() for side in orders[at % 2]} for at in range(arguments.rounds)]


def print_speed(rounds: list[dict[Side, list[Result]]], edges: list[int]) -> None:
    first = rounds[0]
    has_sdcpp = any(engine == SDCPP for engine, _ in first)
    packages = ["torch", "diffusers", *(["stable-diffusion-cpp-python"] if has_sdcpp else [])]
    versions = "; ".join(f"{name} {importlib.metadata.version(name)}" for name in packages)
    ours = next(results[0] for (engine, _), results in first.items() if engine == ATELIER)
    print(f"\n{ours['class']}; {versions}; diffusers in {first[BASELINE][0]['dtype']}")
    print(f"{THREADS} threads; the median and the range of {len(rounds)} rounds\n")
    for at, edge in enumerate(edges):
        rates = [results[BASELINE][at]["rates"] for results in rounds]
        for kind in onednn.KINDS:
            known = [rate[kind] / 1e9 for rate in rates if kind in rate]
            print(f"{kind} at {edge}, in Gop/s: {spread(known, 0) or 'slow'}")

    print(f"\n| Size | Engine | Weights | Step | Over diffusers | Over {SDCPP} ", end="")
    print(f"| Of the faster library | Decode | Ready | Peak memory |\n{'|---' * 10}|")
    for at, edge in enumerate(edges):
        at_size = [{side: results[at] for side, results in one.items()} for one in rounds]
        for side in first:
            print(f"| {edge}² | {' | '.join(cells_of(side, at_size))} |")


def cells_of(side: Side, rounds: list[dict[Side, Result]]) -> list[str]:
    (engine, weights), first = side, rounds[0][side]

    def over(peer: Side) -> str:
        return spread([it[side]["step"] / it[peer]["step"] for it in rounds if peer in it], 2)

    def share(results: dict[Side, Result]) -> float:
        rates, operations = results[BASELINE]["rates"], results[BASELINE]["operations"]
        # Only quantised weights are held against INT8.
        kinds = [kind for kind in rates if weights != "BF16" or not kind.startswith("INT8")]
        return float(100 * operations / results[side]["step"] / max(rates[it] for it in kinds))

    def middle(field: str, scale: float, unit: str) -> str:
        values = [it[side][field] / scale for it in rounds if field in first]
        return f"{median(values):.1f} {unit}" if values else ""

    return [
        f"{engine}, {first['attention']} attention" if engine == SDCPP else engine,
        weights,
        middle("step", 1, "s"),
        over(BASELINE),
        over((SDCPP, weights)),
        f"{spread([share(it) for it in rounds], 0)} %",
        middle("decode", 1, "s"),
        middle("ready", 1, "s"),
        middle("peak_bytes", 1e9, "GB"),
    ]


def spread(values: list[float], digits: int) -> str:
    """Returns the median and the range; nothing without values."""
    if not values:
        return ""
    return f"{median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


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
    parser.add_argument("--weights", nargs="+", choices=WEIGHTS, default=WEIGHTS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--runs", type=int, default=1, help="in a round; the fastest counts")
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
    if min(arguments.runs, arguments.rounds) < 1:
        parser.error("--runs and --rounds must be 1 or more")
    torch.set_num_threads(THREADS)
    made = Checkpoints(arguments.programs, arguments.directory, arguments.keep, arguments.layers)
    print_speed(time_rounds(made, attentions, arguments), arguments.edges)
    for one in [made, replace(made, has_outliers=False)] if arguments.layers else []:
        with one.open("plain") as plain, one.open("q4_k_m") as gguf:
            print_errors(one, plain, gguf, arguments.edges[0])


if __name__ == "__main__":
    main()
