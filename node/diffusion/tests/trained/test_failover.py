"""Nodes with too little memory to decode at once finish an img2img job whose worker is killed."""

import base64
import signal
import subprocess
from pathlib import Path

import cgroup
import cluster
import photograph
import pytest
from diffusers import AutoencoderKL
from PIL import Image

# Decoding this at once must exceed the limit by far, since its peak memory varies between runs.
SIZE = (928, 608)
STEPS, STRENGTH = 24, 0.5
# img2img runs the second half of the schedule, and its steps keep their numbers.
FIRST_STEP, KILL_AFTER_STEP = 13, 18
# A little more than the memory plan demands for loading the model.
LIMIT_BYTES = 1_600_000_000


@pytest.fixture
def source(tmp_path: Path) -> Path:
    return photograph.write(tmp_path / "source.png", SIZE)


def test_the_whole_image_does_not_fit_in_the_limit(
    programs: Path, model_with_vae: Path, source: Path, tmp_path: Path
) -> None:
    arguments = [model_with_vae, "--round-trip", source, "--output", tmp_path / "whole.png"]
    with cgroup.limited("whole", LIMIT_BYTES) as memory:
        command = memory.command(programs / "examples/vae_cost", *arguments, "--whole")

        process = subprocess.run(command, check=False, timeout=cluster.TIMEOUT_S)

        assert process.returncode == -signal.SIGKILL
        assert memory.oom_kills() > 0


def test_another_node_finishes_the_job_in_strips(
    programs: Path, vae: AutoencoderKL, model_with_vae: Path, source: Path, tmp_path: Path
) -> None:
    with cluster.start(programs, model_with_vae, tmp_path, LIMIT_BYTES) as nodes:
        image = base64.b64encode(source.read_bytes()).decode()
        job_id = nodes[1].submit(
            prompt="a cat", image=image, steps=STEPS, strength=STRENGTH, seed=1
        )

        worker = wait_for_step(nodes[1], job_id, KILL_AFTER_STEP)
        nodes[worker].process.kill()
        survivor = next(node for number, node in nodes.items() if number != worker)
        events = list(survivor.events(job_id))

        job = events[-1]["job"]
        assert job["phase"] == "succeeded", job
        assert job["node"] != worker
        # This model's transformer predicts nothing. Tiles would add a warning of their own.
        assert [warning["code"] for warning in job["warnings"]] == ["self_test_suspect"]
        assert [node.memory.oom_kills() for node in nodes.values()] == [0, 0, 0]
        progress = [event["progress"] for event in events if event.get("progress")]
        steps = [
            one["step"] for one in progress if one["node"] != worker and one["stage"] == "denoise"
        ]
        peak_bytes = max(node.memory.peak_bytes() for node in nodes.values())
        print(f"node {worker} was killed; node {job['node']} ran steps {steps}")
        print(f"peak memory of a node: {peak_bytes / 1e9:.2f} GB")
        assert steps and steps[0] > FIRST_STEP, "the job did not resume from a checkpoint"
        with survivor.request(f"/api/v1/jobs/{job_id}/images/0") as response:
            result = Image.open(response)

    photograph.assert_within_one_level(result, photograph.round_trip(vae, source))


def wait_for_step(node: cluster.Node, job_id: str, step: int) -> int:
    """Returns the id of the node that runs the job."""
    for event in node.events(job_id):
        progress = event.get("progress")
        if progress and progress["stage"] == "denoise" and progress["step"] >= step:
            return progress["node"]
    pytest.fail(f"the job ended before step {step}: {event['job']}")
