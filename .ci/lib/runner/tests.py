"""Tests the planner, and the whole runner with toy steps in a temporary repository."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from unittest.mock import patch

from . import files, jobs, plan

CI = Path(__file__).resolve().parents[2]
STEPS = "programs 1 setup\nquick 1 alone seeded needs=programs\nslow/a,b 10 alone needs=programs\n"
# A hanging step holds a lock in a child process, which shows when that process has ended.
SCRIPT = """#!/bin/sh
echo "$2" >>"$HOME/started"
echo "$2 reads $(cat source)"
[ "$2" != "$HANGING" ] || flock "$HOME/lock" sh -c 'echo hanging; sleep 600'
[ "$2" != "$BROKEN" ]
"""


class Planner(unittest.TestCase):
    def starts(self, text: str) -> list[str]:
        waiting = plan.parse_steps(text.replace("; ", "\n"))
        running: list[plan.Step] = []
        while step := plan.next_step(waiting, running, ()):
            waiting.remove(step)
            running.append(step)
        return [step.name for step in running]

    def test_three_steps_share_the_machine_unless_one_runs_alone(self) -> None:
        self.assertEqual(self.starts("a 1; b 1 alone; c 1; d 1; e 1"), ["a", "c", "d"])
        self.assertEqual(self.starts("a 1 alone; b 1; c 1 background"), ["a", "c"])

    def test_two_steps_run_in_the_background(self) -> None:
        self.assertEqual(self.starts("a/1,2,3 1 background; b 1"), ["a/1", "a/2", "b"])

    def test_step_waits_for_its_setup_and_its_predecessor(self) -> None:
        self.assertEqual(self.starts("a 1 setup; b 1 needs=a; c 1 after=b"), ["a"])
        _, blocked, later = plan.parse_steps("a 1 setup\nb 1 needs=a\nc 1 after=b")
        self.assertEqual(plan.next_step([blocked, later], [], ()), later)

    def test_failed_steps_go_first_and_then_the_cheapest(self) -> None:
        results = [plan.Result("old", "1", "c", "failed", "-", 1, 1), plan.Result("old", "1", "b", "passed", "-", 1, 1)]
        ordered = plan.History(dict.fromkeys("abc", "new"), "1", results).order(plan.parse_steps("a 1\nb 2\nc 3"))
        self.assertEqual([step.name for step in ordered], ["c", "b", "a"])

    def test_pass_with_another_compiler_does_not_count(self) -> None:
        history = plan.History({"a": "tree"}, "2", [plan.Result("tree", "1", "a", "passed", "-", 1, 1)])
        self.assertIs(history.state(plan.Step("a", 1)), plan.State.PENDING)

    def test_wrong_list_is_rejected(self) -> None:
        for text in ("a 1 lonely", "a 1 after=b", "a 1\nb 1 needs=a"):
            self.assertRaises(plan.UsageError, plan.parse_steps, text)

    def test_extended_list_has_every_check(self) -> None:
        steps = plan.parse_steps((CI / "extended.steps").read_text())
        self.assertEqual({step.name.partition("/")[0] for step in steps}, set(os.listdir(CI / "extended.d")))


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(patch.dict(os.environ, HOME=str(self.home), PATH=f"{self.home}:{os.environ['PATH']}", clear=True))
        self.checkout = self.home / "checkout"
        ci = self.checkout / ".ci"
        shutil.copytree(CI / "lib/runner", ci / "lib/runner")
        shutil.copy(CI / "lib/run_steps.py", ci / "lib")
        for path, text in {ci / "run": SCRIPT, ci / "extended": SCRIPT, self.home / "rustc": "#!/bin/sh\necho rustc 1.0"}.items():
            path.write_text(text)
            path.chmod(0o755)
        for name, text in {".ci/run.steps": STEPS, ".ci/extended.steps": STEPS, ".gitignore": "/target", "source": "one"}.items():
            (self.checkout / name).write_text(text)
        files.git(self.checkout, "init")
        self.commit()

    def commit(self) -> None:
        files.git(self.checkout, "add", ".")
        files.git(self.checkout, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "change")

    def start(self, arguments: str, **variables: str) -> subprocess.Popen[str]:
        (self.home / "started").write_text("")
        command = [sys.executable, "-B", ".ci/lib/run_steps.py", *arguments.split()]
        return subprocess.Popen(command, cwd=self.checkout, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def expect(self, arguments: str, code: int, started: str, **variables: str) -> str:
        process = self.start(arguments, **variables)
        output = process.communicate()[0]
        self.assertEqual((process.returncode, (self.home / "started").read_text().split()), (code, started.split()), output)
        return output

    def results(self) -> list[plan.Result]:
        return files.read_results(self.checkout / files.TRACKED_RESULTS)

    def test_killed_run_ends_its_step_and_resumes_there(self) -> None:
        with self.start("extended", HANGING="slow/a") as process:
            try:
                self.assertIn("hanging\n", process.stdout or [])
                self.assertIn("another run", self.expect("run", 2, ""))
                self.assertIn("passed 1, pending 2", self.expect("extended --status", 3, ""))
            finally:
                process.kill()
        subprocess.run(["flock", "--timeout", "60", self.home / "lock", "true"], check=True)
        self.expect("extended", 0, "programs slow/a slow/b")
        self.expect("extended", 0, "")

    def test_broken_step_fails_the_run_even_after_it_passes(self) -> None:
        self.expect("extended", 1, "programs quick slow/a slow/b", BROKEN="quick")
        self.assertIn("flaky    quick", self.expect("extended", 1, "programs quick"))
        self.expect("extended --status", 1, "")
        self.assertEqual(len({each.seed for each in self.results() if each.step == "quick"}), 1)
        self.assertEqual(len(list(self.checkout.glob("target/checks/logs/*/*/quick.*.log"))), 2)

    def test_run_ends_with_the_errors_of_failed_tests(self) -> None:
        (self.checkout / "source").write_text("\n---- a::b stdout ----\nError: why\nStack backtrace:\n0: main")
        self.commit()
        output = self.expect("run", 1, "programs quick slow/a slow/b", BROKEN="quick")
        self.assertIn("CPU-seconds)\n---- a::b stdout ----\nError: why\n\n== .ci/run", output)

    def test_failed_setup_blocks_its_steps_until_it_passes(self) -> None:
        self.expect("extended quick", 1, "programs", BROKEN="programs")
        self.expect("extended quick", 0, "programs quick")
        self.expect("extended quick --again", 1, "programs", BROKEN="programs")

    def test_shallow_clone_continues_the_extended_checks_but_repeats_the_gate(self) -> None:
        self.expect("run quick", 0, "programs quick")
        self.assertIn("pending  slow/b", self.expect("extended --for 9m", 3, "programs quick"))
        self.commit()
        files.git(self.home, "clone", "--depth=1", self.checkout.as_uri(), "clone")
        self.checkout = self.home / "clone"
        files.git(self.checkout, "checkout", "--detach")
        self.expect("extended", 0, "programs slow/a slow/b")
        self.expect("run quick", 0, "programs quick")

    def test_gate_in_ci_trusts_no_result(self) -> None:
        self.expect("run quick", 0, "programs quick")
        self.expect("run quick", 0, "")
        self.expect("run quick", 0, "programs quick", CI="true")

    def test_only_a_commit_changes_the_worktree_and_replaces_the_results(self) -> None:
        (self.checkout / "source").write_text("two")
        self.assertRegex(self.expect("extended quick", 0, "programs quick"), "(?s)NOT checked.*quick reads one")
        self.assertIn("quick reads two", self.expect("extended quick --in-place", 0, "programs quick"))
        unchanged = self.checkout / "target/checks/tree/.gitignore"
        os.utime(unchanged, (1, 1))
        self.commit()
        self.assertIn("quick reads two", self.expect("extended quick", 0, "programs quick"))
        self.assertEqual(unchanged.stat().st_mtime, 1)
        self.assertEqual(len(self.results()), 2)

    def test_changed_document_makes_only_its_readers_pending(self) -> None:
        (self.checkout / ".ci/extended.steps").write_text("code 1 alone\nreader 1 alone reads=docs/read*\n")
        (self.checkout / "docs").mkdir()
        for path, started in (("docs/read", "code reader"), ("docs/other", ""), ("README.md", ""), ("docs/read", "reader"), ("source", "code reader")):
            with (self.checkout / path).open("a") as file:
                file.write("more")
            self.commit()
            self.expect("extended", 0, started)
            self.assertEqual(len(self.results()), 2)
        (self.checkout / "docs/read").rename(self.checkout / "docs/moved")
        self.commit()
        self.assertIn("matches no document", self.expect("extended", 2, ""))

    def test_supplied_programs_do_not_count_for_a_release(self) -> None:
        self.expect("extended quick", 0, "quick", CAIRN_BIN=str(self.home))
        self.expect("extended quick", 0, "", CAIRN_BIN=str(self.home))
        (self.home / "cairn").touch()
        self.expect("extended quick", 0, "quick", CAIRN_BIN=str(self.home))
        self.expect("extended quick --release", 2, "", CAIRN_BIN=str(self.home))
        self.expect("extended quick --release", 0, "programs quick")

    def test_sources_without_a_repository_are_checked_in_place(self) -> None:
        shutil.rmtree(self.checkout / ".git")
        self.expect("run quick", 0, "programs quick")

    def test_hung_step_times_out(self) -> None:
        os.environ["HANGING"] = "a"
        job = jobs.Job(plan.Step("a", 1), "-", self.checkout / ".ci/run", self.home / "log")
        with patch("time.monotonic", return_value=time.monotonic() + jobs.TIMEOUT_SECONDS_MIN + 1):
            self.assertTrue(job.poll(is_foreground_busy=True))
        self.assertEqual(job.result, "timed-out")
