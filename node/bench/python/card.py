"""The engine on a card beside diffusers' ZImagePipeline, in one run: `make bench-engine` where there is a driver.

Each contender is a process of its own, with the card to itself. Ours is the example `draw`; PyTorch is this file with
`--torch`. Prints a table. Ends with 1 where pictures of one seed differ.
"""

import argparse
import datetime
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PROMPT = "a cat on a blue background"
STAGES = ("encode", "denoise", "decode", "whole")
WARM_UP = 3
# With less than this beside its weights, diffusers keeps the idle components on the host.
WORK_BYTES = 4e9
# What the engine printed each time that it failed, other than by refusing a size.
CRASHES: list[str] = []
# At 1024×1024 on an H200, in seconds.
TARGETS = {"denoise": 0.75, "whole": 0.85}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", type=Path)
    parser.add_argument("--draw", help="the built example")
    parser.add_argument("--edges", type=int, nargs="+", default=[1024, 512, 2048], help="starts and digests are of the first")
    parser.add_argument("--pictures", type=int, default=100, help="of the first edge; of the others, and by others, a tenth")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    parser.add_argument("--torch", choices=["eager", "compiled"], help="be that contender")
    parser.add_argument("--torch-device", default="cuda", help="cpu, to try this file without a card")
    arguments = parser.parse_args()
    if arguments.torch:
        return print(json.dumps(pytorch(arguments)))
    if not arguments.draw:
        parser.error("--draw is missing")
    with tempfile.TemporaryDirectory() as scratch:
        text, digests, ratio, speed_up = compare(arguments, Path(scratch))
    if arguments.json:
        return print(json.dumps({"text": text, "digests": len(digests), "ratio": ratio, "int8": speed_up, "crashes": len(CRASHES)}))
    print(text)
    sys.exit(len(digests) != 1)


def compare(arguments, scratch):
    """The text of the record; and for the first edge, our digests, our whole time over eager PyTorch's and INT8's speed-up, if they ran."""
    first, few = arguments.edges[0], max(arguments.pictures // 10, 1)
    # The caches in `scratch` are empty for the first of them.
    starts = [ours(arguments, scratch, first, 1) for _ in range(2)]
    digests = {digest for start in starts for digest in start["digests"]}
    rows, verdicts, ratio, speed_up = [], [], None, None
    for edge in arguments.edges:
        own = ours(arguments, scratch, edge, WARM_UP + (arguments.pictures if edge == first else few))
        int8 = ours(arguments, scratch, edge, WARM_UP + few, precision="int8")
        if int8 and "/cuda-int8" not in int8["class"]:
            CRASHES.append(f"INT8 was asked for, and the engine fell back to {int8['class']}")
            int8 = {}
        contenders = {"Atelier": own, "Atelier in INT8": int8}
        if edge == first:
            digests |= set(own.get("digests", ["none"]))
            for library in ("cublas", "cudnn"):
                contenders[f"Atelier without {library}"] = ours(arguments, scratch, edge, WARM_UP + few, library)
        for mode in ("eager", "compiled"):
            command = [sys.executable, __file__, arguments.model, "--torch", mode, "--torch-device", arguments.torch_device]
            contenders[f"PyTorch {mode}"] = answer([*command, "--edges", edge, "--pictures", WARM_UP + few])
        rows += [row(edge, name, figures, own) for name, figures in contenders.items()]
        if edge == first and own and contenders["PyTorch eager"]:
            ratio = median(own, "whole") / median(contenders["PyTorch eager"], "whole")
        if edge == first and own and int8:
            speed_up = median(own, "denoise") / median(int8, "denoise")
        if edge == 1024 and own:
            met = lambda stage: "met" if median(own, stage) <= TARGETS[stage] else "**not met**"
            verdicts = [f"The target for an H200, {stage} in {most} s, is {met(stage)}." for stage, most in TARGETS.items()]
    commit = subprocess.run(["git", "describe", "--always", "--dirty"], capture_output=True, text=True).stdout.strip()
    lines = [
        f"{datetime.date.today()}, commit {commit}, `make bench-engine`. Class `{starts[0]['class']}`.",
        "",
        f"Seconds: medians after {WARM_UP} pictures; 8 steps, BF16 unless named, each prompt encoded anew. Whole is from the prompt to 8-bit pixels on the host.",
        "",
        "| size | by | encode | denoise | decode | whole | Atelier's denoise over it | peak of the card, GB |",
        "|---|---|---|---|---|---|---|---|",
        *rows,
        "",
        *verdicts,
        f"{WARM_UP + arguments.pictures + 2} pictures of one seed in three processes have {len(digests)} digest(s).",
        *(
            f"{name} start: loaded in {start['load']:.1f} s, first picture after {start['first']:.1f} s."
            for name, start in zip(("First", "Second"), starts)
        ),
    ]
    return "\n".join(lines), digests, ratio, speed_up


def ours(arguments, scratch, edge, pictures, without="", precision=None):
    command = [arguments.draw, "--backend", "cuda", "--model", arguments.model, "--prompt", PROMPT, "--seed", 7, "--json"]
    command += ["--width", edge, "--height", edge, "--repeat", pictures, "-o", scratch / "picture.png"]
    command += ["--precision", precision] if precision else []
    caches = {"XDG_CACHE_HOME": str(scratch), "CUDA_CACHE_PATH": str(scratch / "driver")}
    figures = answer(command, {**caches, "ATELIER_CUDA_WITHOUT": without})
    if not figures and pictures == 1:
        sys.exit("the engine does not draw; see the message above")
    return figures


def answer(command, variables={}):
    """The last line that a contender prints, with the most that the card held meanwhile; empty where it fails."""
    command = [str(word) for word in command]
    print(*command, file=sys.stderr, flush=True)
    card = os.environ.get("CUDA_VISIBLE_DEVICES", "0").split(",")[0]
    watch = f"exec nvidia-smi --id={card} --query-gpu=memory.used --format=csv,noheader,nounits --loop-ms=200"
    watcher = subprocess.Popen(watch, shell=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    ran = subprocess.run(command, env={**os.environ, **variables}, capture_output=True, text=True)
    sys.stderr.write(ran.stderr)
    watcher.terminate()
    mebibytes = [int(line) for line in re.findall(r"^\d+$", watcher.communicate()[0], re.M)]
    if ran.returncode != 0:
        if "--backend" in command and not re.search(r"needs [\d.]+ GB", ran.stderr):
            CRASHES.append(ran.stderr)
        return {}
    return {**json.loads(ran.stdout.splitlines()[-1]), "peak": f"{max(mebibytes) * 2**20 / 1e9:.1f}" if mebibytes else ""}


def median(figures, stage):
    return statistics.median(figures[stage][WARM_UP:])


def row(edge, name, figures, own):
    if not figures:
        return f"| {edge}² | {name} | failed | | | | | |"
    times = " | ".join(f"{median(figures, stage):.3f}" for stage in STAGES)
    ratio = f"{median(own, 'denoise') / median(figures, 'denoise'):.2f}" if own else ""
    return f"| {edge}² | {name}{figures.get('version', '')} | {times} | {ratio} | {figures['peak']} |"


def pytorch(arguments):
    import torch
    from diffusers import ZImagePipeline

    device, edge = torch.device(arguments.torch_device), arguments.edges[0]
    pipe = ZImagePipeline.from_pretrained(arguments.model, dtype=torch.bfloat16)
    parts = (pipe.text_encoder, pipe.transformer, pipe.vae)
    needed = sum(weight.nbytes for part in parts for weight in part.parameters()) + WORK_BYTES
    is_offloaded = device.type == "cuda" and needed > torch.cuda.mem_get_info()[0]
    if is_offloaded:
        pipe.enable_model_cpu_offload()
    else:
        pipe.to(device)
    pipe.set_progress_bar_config(disable=True)
    if arguments.torch == "compiled":
        pipe.transformer.compile()

    def clock():
        if device.type == "cuda":
            torch.cuda.synchronize()
        return time.perf_counter()

    times = {stage: [] for stage in STAGES}
    with torch.no_grad():
        for _ in range(arguments.pictures):
            begun = clock()
            embeds, _ = pipe.encode_prompt(PROMPT, device=device, do_classifier_free_guidance=False)
            encoded = clock()
            latents = pipe(
                prompt_embeds=embeds, height=edge, width=edge, num_inference_steps=8, guidance_scale=0.0,
                generator=torch.Generator(device).manual_seed(7), output_type="latent",
            ).images
            denoised = clock()
            config = pipe.vae.config
            planes = pipe.vae.decode(latents.to(pipe.vae.dtype) / config.scaling_factor + config.shift_factor).sample
            pipe.image_processor.postprocess(planes, output_type="pil")
            decoded = clock()
            for stage, spent in zip(STAGES, (encoded - begun, denoised - encoded, decoded - denoised, decoded - begun)):
                times[stage].append(spent)
    return {**times, "version": f" {torch.__version__}" + (", offloaded" if is_offloaded else "")}


if __name__ == "__main__":
    main()
