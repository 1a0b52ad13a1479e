"""Installs the package as users do, and runs the manual's examples outside the checkout."""

import os
import re
import shutil
import subprocess
import sys
import venv

import PIL.Image
import pytest

import atelier_client
from layout import ROOT

PACKAGE = ROOT / "client/python"
GUIDE = (ROOT / "docs/guides/python.md").read_text("utf-8")
EXAMPLES = re.findall("```python\n(.*?)```", GUIDE, re.S)


def run(*command, **options):
    result = subprocess.run(command, capture_output=True, text=True, **options)
    assert result.returncode == 0, result.stderr
    return result


def wheel(directory):
    if built := os.environ.get("ATELIER_WHEEL"):
        return built
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", directory, PACKAGE)
    return next(directory.glob("*.whl"))


def checkout(_):
    return PACKAGE


def git_url(directory):
    """Commits a copy, so that uncommitted changes are tested too."""
    shutil.copytree(PACKAGE, directory / "client/python", ignore=shutil.ignore_patterns(".*"))
    git = ["git", "-C", directory, "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "."], ["commit", "-m", "Add the client"]):
        run(*git, *arguments, env={"PATH": os.environ["PATH"]})
    return f"git+{directory.as_uri()}#subdirectory=client/python"


@pytest.mark.parametrize("source", [wheel, checkout, git_url])
def test_the_manual_runs_in_a_new_environment(cluster, tmp_path, source):
    venv.create(tmp_path / "venv", symlinks=True)
    python, requirement = tmp_path / "venv/bin/python", source(tmp_path / "source")
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", requirement)
    assert list(tmp_path.glob("venv/lib/*/site-packages/atelier_client/py.typed"))

    code = "".join(EXAMPLES if source is wheel else EXAMPLES[:1]) + "job.images[0].pil()"
    code = code.replace("http://a:7860", cluster.http[0]).replace("http://b:7860", cluster.http[1])
    result = run(python, "-c", code, cwd=tmp_path, env=cluster.environment())
    assert "100%" in result.stderr
    assert not re.search("Warning|Traceback", result.stderr)
    with PIL.Image.open(tmp_path / "cat.png") as image:
        assert "Seed: 7," in image.text["parameters"]


def test_the_version_is_the_workspaces():
    assert f'\nversion = "{atelier_client.__version__}"\n' in (ROOT / "Cargo.toml").read_text()
