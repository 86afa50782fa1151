"""The runner's files: the worktree and the results."""

import hashlib
import subprocess
from collections.abc import Sequence
from dataclasses import astuple, fields
from pathlib import Path

from .plan import DOCUMENTS, Result, Step, UsageError, documents_read, matches

TRACKED_RESULTS = ".ci/results.tsv"


def git(directory: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise UsageError(f"git {arguments[0]} failed in {directory}: {done.stderr.strip()}")
    return done.stdout.rstrip()


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def last_commit(checkout: Path) -> str | None:
    """Returns None for exported sources, and for a repository that git refuses to read."""
    try:
        return git(checkout, "rev-parse", "--verify", "HEAD") if (checkout / ".git").exists() else None
    except UsageError:
        return None


def tree_hashes(checkout: Path, commit: str, steps: Sequence[Step]) -> tuple[str, dict[str, str]]:
    """Returns the hash of the code, and for each step that of the code and the documents that it reads.

    The hashes omit the results, so that committing them keeps them valid.
    """
    entries = {entry.partition("\t")[2]: entry for entry in git(checkout, "ls-tree", "-r", "-z", commit).split("\0")}
    entries.pop(TRACKED_RESULTS, None)
    documents = {path: entries.pop(path) for path in list(entries) if matches(path, DOCUMENTS)}
    code = digest("\0".join(entries.values()).encode())
    read = {step.name: [documents[path] for path in documents_read(step, list(documents))] for step in steps}
    return code, {name: digest("\0".join([code, *each]).encode()) for name, each in read.items()}


def update_worktree(checkout: Path, commit: str, worktree: Path) -> None:
    """Writes only the files that differ, so Cargo rebuilds only what has changed. The caller holds the runner's lock.

    The worktree is a repository that borrows the checkout's objects. Unlike one from `git worktree`, it can be moved or deleted.
    """
    source = checkout / git(checkout, "rev-parse", "--git-common-dir")
    own = worktree / ".git"
    worktree.mkdir(exist_ok=True)
    for stale in [*own.glob("*.lock"), own / "shallow"]:
        stale.unlink(missing_ok=True)
    git(worktree, "init", "--quiet", "--template=")
    (own / "objects/info/alternates").write_text(f"{source / 'objects'}\n")
    if (source / "shallow").exists():
        (own / "shallow").write_bytes((source / "shallow").read_bytes())
    # The previous commit may no longer exist, so HEAD changes without git reading it.
    (own / "HEAD").write_text(f"{commit}\n")
    for command in ("reset --quiet --refresh", "reset --quiet --hard", "clean -ffdq --exclude=/target"):
        git(worktree, "--git-dir=.git", *command.split())


def read_results(path: Path) -> list[Result]:
    results = []
    for line in path.read_text().splitlines()[1:] if path.exists() else []:
        try:
            tree, compiler, step, result, seed, seconds, cpu_seconds = line.split("\t")
            results.append(Result(tree, compiler, step, result, seed, int(seconds), int(cpu_seconds)))
        except ValueError:
            raise UsageError(f"correct or delete this row of {path}: {line!r}") from None
    return results


def write_results(path: Path, results: Sequence[Result]) -> None:
    rows = [[field.name for field in fields(Result)], *map(astuple, results)]
    temporary = path.with_suffix(".new")
    temporary.write_text("".join("\t".join(map(str, row)) + "\n" for row in rows))
    temporary.replace(path)
