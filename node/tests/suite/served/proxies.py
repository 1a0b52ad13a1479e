"""nginx and HAProxy with the configurations that `atelier deploy` prints."""

import atexit
import subprocess
import tempfile
from pathlib import Path

import openai
from harness import SETTINGS, TIMEOUT_S, ask, until

DIRECTORY = tempfile.TemporaryDirectory()


def restart(*nodes: int) -> None:
    """Restarts the nodes one at a time, as workers of the script's servers."""
    for node in nodes:
        ask(f"stop {node}")
        ask(f"start {node}")


def start_proxy(name: str) -> openai.OpenAI:
    """Starts a proxy, and returns a client of it that never retries."""
    config = Path(DIRECTORY.name, name)
    config.write_text(SETTINGS[name]["config"].replace("/var/lib/atelier-nginx", f"{config}-temp"))
    flags = ["-e", "stderr", "-c"] if name == "nginx" else ["-f"]
    process = subprocess.Popen([f"/usr/sbin/{name}", *flags, config], stdout=subprocess.DEVNULL)
    atexit.register(lambda: (process.terminate(), process.wait()))
    url = f"http://{SETTINGS[name]['listen']}/v1"
    client = openai.OpenAI(base_url=url, api_key=SETTINGS["key"], max_retries=0, timeout=TIMEOUT_S)
    until(lambda: responds(client), name)
    if name == "nginx":
        # A request that needs a temporary file now fails.
        Path(f"{config}-temp").rmdir()
    return client


def responds(client: openai.OpenAI) -> bool:
    try:
        return bool(client.models.list())
    except openai.APIError:
        return False
