"""Runs the commands of the guide to gRPC, and kills the node that the client watches."""

import os
import re
import shutil
import subprocess

import pytest
from PIL import Image

from layout import ROOT, TARGET

GUIDE = (ROOT / "docs/guides/grpc.md").read_text()
TSC = ROOT / "node/ui/node_modules/typescript/bin/tsc"


@pytest.mark.parametrize("language", ["Python", "Node.js"])
def test_a_generated_client_resumes_its_watch(cluster, npm_folder, tag, language):
    shutil.copytree(ROOT / "client/examples/grpc", npm_folder, dirs_exist_ok=True)
    shutil.copytree(ROOT / "proto", npm_folder / "proto")
    block = re.search(f"## {language}\n.*?```sh\n(.*?)```", GUIDE, re.DOTALL)[1]
    generate, run = block.replace("a cat on a blue background", tag).splitlines()
    environment = {**os.environ, **cluster.environment()}
    environment["ATELIER_ENDPOINTS"] = ",".join(cluster.grpc)
    environment["PATH"] = f"{TARGET}/tmp/python/grpc/bin:{os.environ['PATH']}"
    shell = {"shell": True, "cwd": npm_folder, "env": environment, "text": True}

    subprocess.run(generate, check=True, **shell)
    if language == "Node.js":
        flags = "--noEmit --strict --checkJs --skipLibCheck --module preserve --target esnext"
        subprocess.run(f"node {TSC} {flags} generate.mjs", check=True, **shell)
    with cluster.paused():
        example = subprocess.Popen(run, stdout=subprocess.PIPE, **shell)
        assert example.stdout.readline().startswith("PHASE_QUEUED")
        cluster.command("kill", "1")
    try:
        assert "PHASE_SUCCEEDED" in example.communicate()[0] and example.returncode == 0
    finally:
        cluster.command("start", "1")

    assert Image.open(npm_folder / "cat.png").size == (128, 128)
    assert len(cluster.jobs(tag)) == 1
