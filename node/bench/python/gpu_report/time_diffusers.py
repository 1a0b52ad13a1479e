"""Times diffusers' ZImagePipeline in BF16, and prints a line of JSON for each size.

An image has 8 steps and a new prompt, and ends as 8-bit pixels on the host. `compiled` adds
cuDNN's attention, and torch.compile for the blocks and the VAE's decoder.
"""

import argparse
import itertools
import json
import time

import diffusers
import torch

STEPS = 8
# Images that follow a size's first: so many, unless they take longer than this together.
REPEATS, REPEATS_S = 7, 4.0
# With less than this beside the weights, idle components wait on the host.
WORK_BYTES = 4e9
PROMPTS = itertools.count(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model")
    parser.add_argument("mode", choices=["eager", "compiled"])
    parser.add_argument("sizes", nargs="+", metavar="WIDTHxHEIGHT")
    arguments = parser.parse_args()

    begun = time.perf_counter()
    pipeline = load(arguments.model)
    if arguments.mode == "compiled":
        compile_parts(pipeline)
    versions = f"diffusers {diffusers.__version__} and PyTorch {torch.__version__}"
    print(json.dumps({"versions": versions, "load_s": time.perf_counter() - begun}), flush=True)

    for size in arguments.sizes:
        width, height = map(int, size.split("x"))
        seconds = [generate(pipeline, width, height) for _ in range(2)]
        while len(seconds) <= REPEATS and sum(seconds[1:]) < REPEATS_S:
            seconds.append(generate(pipeline, width, height))
        print(json.dumps({"seconds": seconds}), flush=True)


def load(model: str) -> diffusers.ZImagePipeline:
    pipeline = diffusers.ZImagePipeline.from_pretrained(model, torch_dtype=torch.bfloat16)
    pipeline.set_progress_bar_config(disable=True)

    parts = (pipeline.text_encoder, pipeline.transformer, pipeline.vae)
    weight_bytes = sum(weight.nbytes for part in parts for weight in part.parameters())
    if weight_bytes + WORK_BYTES > torch.cuda.mem_get_info()[0]:
        pipeline.enable_model_cpu_offload()
    else:
        pipeline.to("cuda")
    return pipeline


def compile_parts(pipeline: diffusers.ZImagePipeline) -> None:
    # Each size has kernels of its own.
    torch._dynamo.config.recompile_limit = 64
    transformer = pipeline.transformer
    transformer.set_attention_backend("_native_cudnn")
    for block in [*transformer.noise_refiner, *transformer.layers]:
        block.compile(dynamic=False)
    pipeline.vae.to(memory_format=torch.channels_last)
    pipeline.vae.decoder.compile(dynamic=False)


def generate(pipeline: diffusers.ZImagePipeline, width: int, height: int) -> float:
    prompt = f"a cat on a blue background, number {next(PROMPTS)}"
    begun = time.perf_counter()
    size = {"width": width, "height": height}
    output = pipeline(prompt, **size, num_inference_steps=STEPS, guidance_scale=0, output_type="pt")
    (output.images[0].float() * 255).round().byte().permute(1, 2, 0).contiguous().cpu()
    return time.perf_counter() - begun


if __name__ == "__main__":
    main()
