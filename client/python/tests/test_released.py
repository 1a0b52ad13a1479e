import os
import subprocess
import sys
from pathlib import Path

import atelier_client


def test_a_program_written_against_0_2_0_still_runs(cluster, tmp_path):
    environment = {
        **os.environ,
        **cluster.environment(),
        "ATELIER_API_KEY": cluster.cli("key", "create", "released", "--role", "generate"),
        "PYTHONPATH": str(Path(atelier_client.__file__).parents[1]),
    }
    program = Path(__file__).parent / "released/program_0_2_0.py"
    command = [sys.executable, program, cluster.admin_key]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
