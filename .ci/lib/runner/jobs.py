"""Runs a step's processes, and copies its log to standard output."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

from .plan import Step

# A step counts as hung after this multiple of its estimate, but no earlier than the minimum.
TIMEOUT_FACTOR = 5
TIMEOUT_SECONDS_MIN = 40 * 60
POLL_SECONDS = 0.1
# The first lines of a failed Rust test's output, without its backtrace.
TEST_FAILURE = re.compile(r"^---- .+ stdout ----\n(?:(?!---- |failures:|[Ss]tack backtrace:).*\n){0,20}", re.MULTILINE)


class Job:
    def __init__(self, step: Step, seed: str, script: Path, log: Path) -> None:
        self.step = step
        self.seed = seed
        self.log = log
        self.result = ""
        self.seconds = 0
        self.cpu_seconds = 0
        self._shown_bytes = 0
        self._started = time.monotonic()
        self._timeout = max(TIMEOUT_SECONDS_MIN, TIMEOUT_FACTOR * step.seconds)
        self._deadline = self._started + self._timeout
        # The guard kills the step's process group when its input closes, which also happens if the runner is killed. A new
        # session would defeat `nice`, because Linux may schedule each session as a group.
        self._guard = subprocess.Popen(["sh", "-c", "read -r line; kill -KILL 0"], stdin=subprocess.PIPE, process_group=0)
        log.write_text(f"\n== {step.name}\n")
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                ["nice", "-n", "19" if step.background else "0", script, "--step", step.name],
                cwd=script.parents[1],
                env=os.environ | ({"TEST_SEED": seed} if step.seeded else {}),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=self._guard.pid,
            )

    def poll(self, is_foreground_busy: bool) -> bool:
        """Returns whether the step has ended. If so, sets the result and kills the remaining processes."""
        now = time.monotonic()
        if self.step.background and is_foreground_busy:
            self._deadline = now + self._timeout
        is_late = now > self._deadline
        if is_late:
            os.killpg(self._guard.pid, signal.SIGKILL)
        pid, status, usage = os.wait4(self._process.pid, 0 if is_late else os.WNOHANG)
        if pid == 0:
            return False
        self._process.returncode = os.waitstatus_to_exitcode(status)
        self._guard.communicate()
        self.result = "passed" if status == 0 else "timed-out" if is_late else "failed"
        self.seconds = round(now - self._started)
        self.cpu_seconds = round(usage.ru_utime + usage.ru_stime)
        return True

    def show(self) -> None:
        """Prints the log's new lines, and the result once there is one."""
        if not self.step.background or self.result != "passed":
            with self.log.open("rb") as log:
                log.seek(self._shown_bytes)
                self._shown_bytes += sys.stdout.buffer.write(log.read())
        if self.result:
            print(f"== {self.step.name}: {self.result} ({self.seconds} s, {self.cpu_seconds} CPU-seconds)")
        sys.stdout.flush()


def show_logs(queue: list[Job]) -> None:
    """Shows one log at a time, so that the outputs do not mix. Removes the jobs whose logs are complete."""
    while queue:
        queue[0].show()
        if not queue[0].result:
            return
        del queue[0]


def show_test_failures(log: Path) -> None:
    """Repeats why tests failed, because a CI service may keep only the end of a long output."""
    print(*TEST_FAILURE.findall(log.read_text(errors="replace")), sep="", end="")


def wait_for_jobs(running: list[Job], queue: list[Job]) -> list[Job]:
    """Shows the queue's logs until at least one job has ended, and returns those that have."""
    is_foreground_busy = any(not job.step.background for job in running)
    while not (ended := [job for job in running if job.poll(is_foreground_busy)]):
        show_logs(queue)
        time.sleep(POLL_SECONDS)
    return ended
