"""Runs the report from a kit in a temporary folder, with the toy and nodes on the CPU.

ATELIER_PROGRAMS names the folder of the built programs.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[1]
TOY = SOURCE.parents[2] / "diffusion/toy/model"
TIMEOUT_S = 900

sys.path.insert(0, str(SOURCE))
from kernel_profile import Record, summarise


class ReportTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(suffix=" a kit")))
        self.kit = self.folder / "gpu-kit"
        shutil.copytree(SOURCE, self.kit / "report")
        shutil.copy(SOURCE / "gpu-report", self.kit)
        shutil.copytree(TOY, self.kit / "toy/model")
        (self.kit / "VERSION").write_text("test\n")
        (self.kit / "bin").mkdir()
        for name in ("atelier", "atelierd", "checkpoint"):
            (self.kit / "bin" / name).symlink_to(Path(os.environ["ATELIER_PROGRAMS"], name))

    def start(self, *words):
        process = subprocess.Popen(
            [self.kit / "gpu-report", *words],
            cwd=self.folder,
            env={"PATH": f"{self.kit}/bin:/usr/bin:/bin", "PYTHON": sys.executable},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.addCleanup(process.terminate)
        return process

    def finish(self, process):
        output = process.communicate(timeout=TIMEOUT_S)[0]
        reports = self.folder.glob("gpu-results/*/report.md")
        return process.returncode, output + "".join(report.read_text() for report in reports)

    def script(self, name, text):
        (self.kit / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.kit / "bin" / name).chmod(0o755)

    def hanging_parity(self):
        """Returns the file that gets the process id of a child of the hanging program."""
        self.script(
            "parity", "sleep 1000 & echo the last words; echo $! >../x; mv ../x ../pid; wait"
        )
        return self.folder / "pid"

    def assert_ends(self, pid_file):
        status = Path(f"/proc/{pid_file.read_text().strip()}/cmdline")
        # A process that has ended, also one that nobody has waited for, has no command line.
        wait_until(
            lambda: subprocess.run(["cat", status], capture_output=True, check=False).stdout == b""
        )

    def test_the_main_job_survives_its_worker_and_every_kind_of_request_is_timed(self):
        flags = ["--emulated", "--edge", "128", "--load-seconds", "1", "--time-scale", "2"]
        status, text = self.finish(self.start(*flags, "main", "requests", "engine-kill"))

        self.assertEqual(status, 0, text)
        self.assertIn("3 passed, 0 failed, 0 not run", text)
        self.assertRegex(text, r"checkpoint_steps=1` \| [\d.]+ \| \d, \d \| [1-9]\d* \| yes")
        for request in (
            "64×64",
            "96×144",
            "Inpainting",
            "A LoRA",
            "A lite ControlNet",
            "Upscaling",
        ):
            self.assertRegex(text, rf"\| {request}[^|]* \| [\d.]+ \| [\d.]+ \|")
        self.assertEqual(len(os.listdir(self.folder / "gpu-results")), 1, "no scratch is left")

    def test_a_hang_loses_only_its_part(self):
        pid_file = self.hanging_parity()
        status, text = self.finish(
            self.start("--emulated", "--time-scale", "0.05", "parity", "eager")
        )

        self.assertEqual(status, 1, text)
        self.assertRegex(text, r"\| parity \| \*\*failed\*\* \| \d+ \| It did not end within 15 s")
        self.assertIn("the last words", text)
        self.assertIn("| eager | not run |", text)
        self.assert_ends(pid_file)

    def test_a_stopped_report_keeps_its_results_and_leaves_no_process(self):
        pid_file = self.hanging_parity()
        process = self.start("--emulated", "eager", "parity", "compiled")
        wait_until(pid_file.exists)
        process.send_signal(signal.SIGTERM)
        status, text = self.finish(process)

        self.assertEqual(status, 143, text)
        self.assertNotIn("Traceback", text)
        self.assertIn("| eager | not run |", text)
        self.assertRegex(text, r"\| parity \|.*It was interrupted")
        self.assertIn("| compiled | no result yet |", text)
        self.assert_ends(pid_file)

    def test_a_failed_kernel_test_runs_again_alone_with_its_source_kept(self):
        self.script(
            "card-tests",
            '[ "$1" != --exact ] || echo "source of $2" >"$CUBECL_DEBUG_LOG"\n'
            'printf "test good ... ok\\ntest a::bad ... FAILED\\n"; exit 101',
        )
        status, text = self.finish(self.start("--emulated", "kernels"))

        self.assertEqual(status, 1, text)
        self.assertIn("2 tests passed and 2 failed", text)
        sources = self.folder.glob("gpu-results/*/logs/kernels/kernels-a-bad-*")
        self.assertEqual([it.read_text() for it in sources], ["source of a::bad\n"] * 2)

    def test_kernel_tests_that_abort_run_again_one_after_another(self):
        self.script(
            "card-tests",
            'case "$*" in *--test-threads=1*--nocapture*) echo "test guilty ... illegal address";; esac\n'
            "kill -KILL $$",
        )
        status, text = self.finish(self.start("--emulated", "kernels"))

        self.assertEqual(status, 1, text)
        self.assertIn("test guilty ... illegal address", text)

    def test_an_engine_that_cannot_start_ends_its_part_with_the_cause(self):
        (self.kit / "toy/model/vae/diffusion_pytorch_model.safetensors").unlink()
        status, text = self.finish(self.start("--emulated", "--time-scale", "0.5", "main"))

        self.assertEqual(status, 1, text)
        self.assertRegex(text, r"It stopped: (engine did not start|engine is unfit|node \d ended)")
        self.assertIn("vae", text)

    def test_a_node_that_dies_ends_its_part(self):
        atelierd = (self.kit / "bin/atelierd").readlink()
        (self.kit / "bin/atelierd").unlink()
        self.script("atelierd", f'echo $$ >../node-$3; exec "{atelierd}" "$@"')
        process = self.start("--emulated", "--edge", "64", "--load-seconds", "400", "plain")
        self.assertTrue(any("The first image" in line for line in process.stdout))
        os.kill(int((self.folder / "node-1").read_text()), signal.SIGKILL)
        status, text = self.finish(process)

        self.assertEqual(status, 1, text)
        self.assertIn("It stopped: node 1 ended with status -9", text)

    def test_a_run_replaces_no_file(self):
        own = self.folder / "gpu-results/logs/own.log"
        own.parent.mkdir(parents=True)
        own.write_text("mine")
        for part in ("eager", "compiled"):
            status, text = self.finish(self.start("--emulated", part))

        self.assertEqual((status, own.read_text()), (0, "mine"))
        self.assertIn("| eager | not run |", text)
        self.assertIn("| compiled | not run |", text)

    def test_a_broken_driver_and_a_bad_folder_get_one_line(self):
        self.script("nvidia-smi", "echo it cannot reach the driver; exit 9")
        cases = {"cannot reach the driver": [], "VERSION": ["--output", self.kit / "VERSION"]}
        for cause, words in cases.items():
            status, text = self.finish(self.start(*words, "kernels"))
            self.assertEqual(status, 1)
            self.assertRegex(text, rf"\Aerror: .*{cause}.*\n\Z")

    def test_bad_arguments_are_refused_with_their_cause(self):
        cases = {
            "no part mian": ["mian"],
            "--edge is 100": ["--edge=100"],
            "not exist": ["--model=x"],
            "--time-scale must": ["--time-scale=inf"],
        }
        for cause, words in cases.items():
            status, text = self.finish(self.start("--emulated", *words))
            self.assertEqual(status, 2, text)
            self.assertIn(cause, text)

    def test_make_gpu_report_builds_the_kit_in_the_callers_environment(self):
        root, scripts = SOURCE.parents[3], self.folder / "node/scripts"
        scripts.mkdir(parents=True)
        (self.folder / ".ci").symlink_to(root / ".ci")
        shutil.copy(root / "node/scripts/card", scripts)
        (scripts / "gpu-kit").write_text('#!/bin/sh\necho "cache=$XDG_CACHE_HOME"\nexit 3\n')
        (scripts / "gpu-kit").chmod(0o755)

        variables = {"PATH": "/usr/bin:/bin", "XDG_CACHE_HOME": "/own", "PIP_NO_INDEX": "1"}
        command = [scripts / "card", "report"]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

        self.assertEqual((done.returncode, done.stdout), (3, "cache=/own\n"), done.stderr)

    def test_the_idle_share_counts_overlapping_kernels_once(self):
        ms = 10**6
        times = [(0, 50, "product"), (10, 20, "copy"), (60, 100, "norm")]
        result = summarise([Record(start * ms, end * ms, name) for start, end, name in times], 2)

        self.assertIn("0.050 s in 2 launches, and the GPU is idle for 10.0 %", result.summary)
        self.assertIn("| 25.00 | 50.0 % |", result.details)


def wait_until(holds):
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)
