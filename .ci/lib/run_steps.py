"""Runs the steps that have not yet passed for the last commit, in a worktree below target/checks.

Exit codes: 0 if every selected step has passed, 1 after a failure, 2 for wrong usage, and 3 if steps remain.
"""

import argparse
import fcntl
import math
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

from runner import files, plan
from runner.jobs import Job, show_logs, show_test_failures, wait_for_jobs
from runner.plan import Result, State, Step, UsageError

CHECKOUT = Path(__file__).resolve().parents[2]
PATH_VARIABLES = re.compile(r"CAIRN_(\w*BIN|ARCHIVE|DEB)|TOOLS_DIR|SCREENSHOTS|TMPDIR")
# These change what a step checks. A run with any of them is a trial, whose results count only for the same values.
TRIAL_VARIABLES = re.compile(
    r"CAIRN_(\w*BIN|ARCHIVE|DEB)|CARGO_PROFILE_\w+|RUSTFLAGS|SIMULATION_\w+|TEST_SEED|CRASH_STATES"
    r"|(INTEROP_)?CLIENTS|SCENARIOS|CYCLES|ROUNDS|EXAMPLES|SLOWEST_WRITE_MS|WAIT_SECONDS|SIZE_\w+|AGE_\w+"
)


def duration(text: str) -> float:
    if not re.fullmatch(r"\d+[smh]", text):
        raise argparse.ArgumentTypeError("expected a duration such as 90s, 60m or 2h")
    return int(text[:-1]) * {"s": 1, "m": 60, "h": 3600}[text[-1]]


def parse_options(name: str, arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=f".ci/{name}", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="STEP", help="a step, or a check with all its scenarios (default: all)")
    parser.add_argument("--list", action="store_true", help="print the steps' names")
    parser.add_argument("--status", action="store_true", help="print the steps that have not passed, and run nothing")
    parser.add_argument("--for", dest="limit", type=duration, default=math.inf, metavar="60m", help="start only steps that fit this time")
    parser.add_argument("--again", action="store_true", help="also run the steps that have passed")
    parser.add_argument("--in-place", action="store_true", help="check the checkout with its uncommitted changes, as a trial")
    parser.add_argument("--release", action="store_true", help="fail if the run would be a trial")
    return parser.parse_intermixed_args(arguments)


def trial_settings() -> dict[str, object]:
    """Includes the age of supplied programs, so that a rebuild invalidates their results."""
    settings: dict[str, object] = {}
    for name, value in sorted(os.environ.items()):
        if value and TRIAL_VARIABLES.fullmatch(name):
            paths = [Path(value, each) for each in ("", "cairn", "cairn-broker") if PATH_VARIABLES.fullmatch(name)]
            settings[name] = [value, *(path.stat().st_mtime_ns for path in paths if path.is_file())]
    return settings


class Run:
    def __init__(self, name: str, options: argparse.Namespace) -> None:
        self.name = name
        self.options = options
        self.target = Path(os.environ.get("CARGO_TARGET_DIR") or CHECKOUT / "target").resolve()
        self.home = self.target / "checks"
        self.commit = None if options.in_place else files.last_commit(CHECKOUT)
        self.sources = self.home / "tree" if self.commit else CHECKOUT
        self.trial = trial_settings()
        if self.commit:
            self.steps = plan.parse_steps(files.git(CHECKOUT, "show", f"{self.commit}:.ci/{name}.steps"))
            code, trees = files.tree_hashes(CHECKOUT, self.commit, self.steps)
        else:
            self.trial["--in-place"] = time.time_ns()
            self.steps = plan.parse_steps((CHECKOUT / f".ci/{name}.steps").read_text())
            code = "in-place"
            trees = {step.name: code for step in self.steps}
        if os.environ.get("CAIRN_BIN"):
            self.steps = [replace(step, needs=tuple(each for each in step.needs if each != "programs")) for step in self.steps]
        self.selected = plan.select(self.steps, options.names)

        # The gate's results stay on this machine, so that no commit can make another machine skip its tests.
        record = f"{name}-trial" if self.trial else name
        self.results = CHECKOUT / files.TRACKED_RESULTS if record == "extended" else self.home / f"{record}.tsv"
        keys = {step: self.key(tree) for step, tree in trees.items()}
        self.logs = self.home / "logs" / record / self.key(code)
        compiler = subprocess.run(["rustc", "--version"], capture_output=True, text=True, check=True).stdout.split()[1]
        earlier = files.read_results(self.results)
        self.rows = [each for each in earlier if each.tree == keys.get(each.step)]
        self.history = plan.History(keys, compiler, [] if name == "run" and os.environ.get("CI") == "true" else earlier)

    def key(self, tree: str) -> str:
        return files.digest(f"{tree} {self.trial}".encode()) if self.trial else tree

    def describe(self) -> None:
        subject = f"commit {self.commit[:8]}" if self.commit else "the files of the checkout"
        print(f"== .ci/{self.name}: {subject}, Rust {self.history.compiler}")
        if self.trial:
            print(f"note: this is a trial because of {', '.join(self.trial)}, and does not count for a release")
        if self.commit and files.git(CHECKOUT, "--no-optional-locks", "status", "--porcelain", "--", f":!{files.TRACKED_RESULTS}"):
            print("warning: uncommitted changes are NOT checked: commit them, or pass --in-place")

    def prepare(self) -> None:
        self.home.mkdir(parents=True, exist_ok=True)
        try:
            fcntl.flock(os.open(self.home / "lock", os.O_CREAT | os.O_WRONLY, 0o644), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise UsageError(f"another run is using {self.home}: wait for it, or set another CARGO_TARGET_DIR") from None
        if self.commit:
            files.update_worktree(CHECKOUT, self.commit, self.sources)
        # The previous tree's logs stay, to compare a fix with its failure.
        for logs in sorted(set(self.logs.parent.glob("*")) - {self.logs}, key=os.path.getmtime)[:-1]:
            shutil.rmtree(logs)
        self.logs.mkdir(parents=True, exist_ok=True)
        # Cargo compares only the times of files, so in a shared directory it would mistake the checkout's build for the worktree's.
        os.environ["CARGO_TARGET_DIR"] = str(self.sources / "target" if self.commit else self.target)
        os.environ["TOOLS_DIR"] = os.environ.get("TOOLS_DIR") or str(self.target / "tools")
        os.environ.setdefault("CARGO_INCREMENTAL", "0")
        os.environ.update(CAIRN_PROFILE="", PYTHONUNBUFFERED="1")

    def file(self, step: Step, suffix: str) -> Path:
        return self.logs / f"{step.name.replace('/', '.')}.{suffix}"

    def estimate(self, step: Step) -> int:
        return 0 if self.file(step, "ready").exists() else self.history.estimate(step)

    def start(self, step: Step) -> Job:
        failure = self.history.last_failure(step)
        seed = os.environ.get("TEST_SEED") or (failure.seed if failure and failure.seed != "-" else str(random.getrandbits(31)))
        attempt = 1
        while (log := self.file(step, f"{attempt}.log")).exists():
            attempt += 1
        return Job(step, seed if step.seeded else "-", self.sources / ".ci" / self.name, log)

    def record(self, job: Job) -> None:
        name = job.step.name
        result = Result(self.history.trees[name], self.history.compiler, name, job.result, job.seed, job.seconds, job.cpu_seconds)
        self.history.results.append(result)
        self.rows.append(result)
        files.write_results(self.results, self.rows)
        if job.step.setup and result.has_passed:
            self.file(job.step, "ready").touch()

    def execute(self) -> list[Step]:
        """Returns the planned steps that could not start."""
        deadline = time.monotonic() + self.options.limit
        unfinished = (State.PENDING, State.FAILED)
        wanted = [step for step in self.selected if self.options.again or step.setup or self.history.state(step) in unfinished]
        waiting = plan.with_setup(self.steps, self.history.order(wanted))
        running: list[Job] = []
        unshown: list[Job] = []
        passed: set[str] = set()
        failed: list[Job] = []
        while True:
            fitting = [step for step in waiting if time.monotonic() + self.estimate(step) <= deadline]
            if step := plan.next_step(fitting, [job.step for job in running], passed):
                waiting.remove(step)
                running.append(self.start(step))
                if not step.background:
                    unshown.append(running[-1])
                continue
            if not running:
                for job in failed:
                    show_test_failures(job.log)
                return waiting
            for job in wait_for_jobs(running, unshown):
                self.record(job)
                running.remove(job)
                if job.result == "passed":
                    passed.add(job.step.name)
                else:
                    failed.append(job)
                if job.step.background:
                    unshown.append(job)
            show_logs(unshown)

    def report(self, unstarted: list[Step]) -> int:
        states = {step: self.history.state(step) for step in self.selected}
        states |= {step: State.PENDING for step in unstarted if states.get(step) is State.PASSED}
        remaining = plan.with_setup(self.steps, [step for step, state in states.items() if state is not State.PASSED])
        states |= {step: State.FAILED for step in remaining if self.history.state(step) is State.FAILED}
        for step, state in states.items():
            if state is State.PENDING:
                print(f"pending  {step.name} (about {math.ceil(self.estimate(step) / 60)} min)")
            elif state is not State.PASSED and (failure := self.history.last_failure(step)):
                seed = f"TEST_SEED={failure.seed}, " if step.seeded else ""
                print(f"{state.value:8} {step.name} ({seed}{self.file(step, '*.log')})")
        counts = Counter(states.values())
        print("steps:", ", ".join(f"{state.value} {counts[state]}" for state in State if counts[state]))
        if counts[State.FLAKY]:
            print(f"A flaky step failed before it passed. Commit a fix, or delete its row from {self.results} if the machine was at fault.")
        return 1 if counts[State.FAILED] or counts[State.FLAKY] else 3 if counts[State.PENDING] else 0


def main() -> int:
    options = parse_options(sys.argv[1], sys.argv[2:])
    for number in (signal.SIGINT, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    os.umask(0o022)
    for name, value in list(os.environ.items()):
        if value and PATH_VARIABLES.fullmatch(name):
            os.environ[name] = os.path.realpath(value)
    # A git hook sets these, and they would direct the worktree's commands to the checkout.
    for name in ("GIT_DIR", "GIT_COMMON_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"):
        os.environ.pop(name, None)
    run = Run(sys.argv[1], options)
    if options.release and run.trial:
        raise UsageError(f"a trial does not count for a release: run without {', '.join(run.trial)}")
    if options.list:
        print(*(step.name for step in run.selected), sep="\n")
        return 0
    unstarted = []
    if not options.status:
        run.describe()
        sys.stdout.flush()
        run.prepare()
        unstarted = run.execute()
        print()
    run.describe()
    return run.report(unstarted)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (UsageError, OSError, subprocess.CalledProcessError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
