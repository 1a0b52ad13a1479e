"""Compares a model of the real widths with diffusers in BF16, on the CPU, in one run.

`make bench-engine ONLY=full` prints the speed and memory at full size. With `LAYERS=4` the model
fits in F32 too, and the error of each precision is printed as well. Checkpoints are generated in
a temporary folder below `--directory`: 41 GB at full size.
"""

import argparse
import json
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import torch
from diffusers import AutoencoderKL, ZImageTransformer2DModel
from tokenizers import Tokenizer
from transformers import Qwen3Model

PROMPT = "a cat on a blue background"

# What one engine measured at one size; `examples/stages.rs` has the fields.
Result = dict[str, Any]


def atelier(programs: Path, model: Path, precision: str, edges: list[int]) -> list[Result]:
    command = [str(programs / "examples/stages"), str(model), precision, PROMPT, *map(str, edges)]
    results = [json.loads(line) for line in subprocess.check_output(command).splitlines()]
    for result, edge in zip(results, edges, strict=True):
        result["latents"] = torch.tensor(result["before"]).reshape(-1, edge // 8, edge // 8)
        result["output"] = torch.tensor(result["after"]) - torch.tensor(result["before"])
    return results


def features(model: Path, dtype: torch.dtype) -> torch.Tensor:
    tokenizer = Tokenizer.from_file(str(model / "tokenizer/tokenizer.json"))
    ids = tokenizer.encode(f"<|im_start|>user\n{PROMPT}<|im_end|>\n<|im_start|>assistant\n").ids
    encoder = Qwen3Model.from_pretrained(model / "text_encoder", dtype=dtype)
    return encoder(input_ids=torch.tensor([ids]), output_hidden_states=True).hidden_states[-2][0]


@torch.inference_mode()
def diffusers(model: Path, dtype: torch.dtype, inputs: list[torch.Tensor]) -> list[Result]:
    caption = features(model, dtype)
    transformer = ZImageTransformer2DModel.from_pretrained(model / "transformer", torch_dtype=dtype)
    vae = AutoencoderKL.from_pretrained(model / "vae", torch_dtype=dtype)

    def run(latents: torch.Tensor) -> Result:
        begun = time.perf_counter()
        output = transformer([latents.to(dtype).unsqueeze(1)], torch.zeros(1), [caption])[0][0]
        stepped = time.perf_counter()
        vae.decode(latents.to(dtype).unsqueeze(0))
        decode = time.perf_counter() - stepped
        return {"step": stepped - begun, "decode": decode, "output": output.float().flatten()}

    # Its weights are mapped, and read from the disk at their first use.
    run(inputs[0][:, :2, :2])
    return [run(latents) for latents in inputs]


def print_speed(name: str, ours: list[Result], theirs: list[Result], edges: list[int]) -> None:
    for edge, own, other in zip(edges, ours, theirs, strict=True):
        stages = [
            f"{own[stage]:.1f} s, {own[stage] / other[stage]:.2f} x {other[stage]:.1f} s"
            for stage in ("step", "decode")
        ]
        print(f"| {name} | {edge} | {' | '.join(stages)} | {own['peak_bytes'] / 1e9:.2f} GB |")


def print_errors(results: dict[str, list[Result]], exact: torch.Tensor) -> None:
    errors = {
        name: (one[0]["output"] - exact).norm() / exact.norm() for name, one in results.items()
    }
    print("\n| weights | distance from diffusers in F32 | over that of diffusers in BF16 |")
    print("|---|---|---|")
    for name, error in errors.items():
        print(f"| {name} | {error:.4f} | {error / errors['diffusers']:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the release directory")
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--layers", type=int, help="of the transformer and the text encoder")
    parser.add_argument("--edges", type=int, nargs="+", default=[256, 512])
    arguments = parser.parse_args()
    programs, layers, edges = arguments.programs, arguments.layers, arguments.edges
    depths = ["transformer.n_layers", "text_encoder.num_hidden_layers"] if layers else []
    generate = [programs / "checkpoint", "generate", *(f"--set={key}={layers}" for key in depths)]
    with tempfile.TemporaryDirectory(dir=arguments.directory) as folder:
        plain, gguf = Path(folder, "diffusers"), Path(folder, "gguf")
        subprocess.check_call([*generate, plain])
        subprocess.check_call([*generate, gguf, "--format=gguf", "--transformer=f32"])
        kinds = {"BF16": (plain, "bf16"), "Q8_0": (plain, "q8_0"), "Q4_K_M": (gguf, "bf16")}
        ours = {name: atelier(programs, *kind, edges) for name, kind in kinds.items()}
        inputs = [result["latents"] for result in ours["BF16"]]
        theirs = diffusers(plain, torch.bfloat16, inputs)
        print(f"\n{ours['BF16'][0]['class']}; PyTorch {torch.__version__}\n")
        print("| weights | edge | step, over diffusers' | decode, over diffusers' | peak memory |")
        print("|---|---|---|---|---|")
        for name, results in ours.items():
            print_speed(name, results, theirs, edges)
        if layers:
            exact = diffusers(plain, torch.float32, inputs[:1])[0]["output"]
            print_errors({"diffusers": theirs} | ours, exact)


if __name__ == "__main__":
    main()
