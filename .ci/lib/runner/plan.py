"""Decides which steps a run needs, and which of them starts next. Does no I/O."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from fnmatch import fnmatchcase

# Most steps wait more than they compute. Background steps only compute, so more of them would just take more memory.
SLOTS = 3
BACKGROUND_SLOTS = 2
FLAGS = ("alone", "background", "setup", "seeded")
LISTS = ("needs", "after", "reads")
# A change of these files affects only the steps that read them. In a pattern, `*` also matches slashes.
DOCUMENTS = ("docs/*", "*.md", "tests/ledger.csv")


class UsageError(Exception):
    """A problem that the user must correct before a run can start."""


@dataclass(frozen=True)
class Step:
    name: str
    seconds: int
    # No other step runs beside this one, except in the background.
    alone: bool = False
    # Runs at the lowest priority beside any step, and shows its output only after a failure.
    background: bool = False
    # Leaves files on this machine. Every run that needs them repeats the step, which must be quick the second time.
    setup: bool = False
    # Gets a TEST_SEED: that of its last failure, or else a random one. Not for tests that try many seeds unless they get one.
    seeded: bool = False
    # The setup steps that must pass first.
    needs: tuple[str, ...] = ()
    # The steps that start first, if the run has them.
    after: tuple[str, ...] = ()
    # Patterns for the `DOCUMENTS` that the step's result depends on. It always depends on all other files.
    reads: tuple[str, ...] = ()


@dataclass(frozen=True)
class Result:
    tree: str
    compiler: str
    step: str
    result: str
    seed: str
    seconds: int
    cpu_seconds: int

    @property
    def has_passed(self) -> bool:
        return self.result == "passed"


class State(Enum):
    PASSED = "passed"
    PENDING = "pending"
    FAILED = "failed"
    FLAKY = "flaky"


def parse_steps(text: str) -> list[Step]:
    """A step may refer only to others in the list, and need only setup steps."""
    steps = []
    for line in text.splitlines():
        if not line.strip() or line.startswith("#"):
            continue
        names, minutes, *words = line.split()
        values = {key: tuple(value.split(",")) for key, _, value in (word.partition("=") for word in words)}
        if unknown := set(values) - {*FLAGS, *LISTS}:
            raise UsageError(f"the step {names} has the unknown attribute {min(unknown)}")
        flags = {flag: flag in values for flag in FLAGS}
        needs, after, reads = (values.get(key, ()) for key in LISTS)
        check, slash, scenarios = names.partition("/")
        for scenario in scenarios.split(","):
            name = check + slash + scenario
            steps.append(Step(name, int(minutes) * 60, needs=needs, after=after, reads=reads, **flags))
    for step in steps:
        missing = set(step.needs) - {each.name for each in steps if each.setup} | set(step.after) - {each.name for each in steps}
        if missing:
            raise UsageError(f"the step {step.name} cannot wait for {min(missing)}: correct the list")
    return steps


def matches(path: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(path, pattern) for pattern in patterns)


def documents_read(step: Step, documents: Sequence[str]) -> list[str]:
    """Rejects a pattern without a match, which would otherwise hide the changes of a renamed page."""
    for pattern in step.reads:
        if not any(fnmatchcase(path, pattern) for path in documents):
            raise UsageError(f"the step {step.name} reads {pattern}, which matches no document: correct the list")
    return [path for path in documents if matches(path, step.reads)]


def select(steps: Sequence[Step], names: Sequence[str]) -> list[Step]:
    """A check's name selects all its scenarios. No name selects all steps but those for setup."""
    aliases = {step: {step.name, step.name.partition("/")[0]} for step in steps}
    if unknown := set(names).difference(*aliases.values()):
        raise UsageError(f"the last commit has no step {min(unknown)}: --list prints the names")
    return [step for step in steps if (aliases[step] & set(names) if names else not step.setup)]


def with_setup(steps: Sequence[Step], wanted: Sequence[Step]) -> list[Step]:
    """Inserts each setup step before the first step that needs it."""
    ordered = []
    for step in wanted:
        ordered += [*with_setup(steps, [each for each in steps if each.name in step.needs]), step]
    return list(dict.fromkeys(ordered))


@dataclass
class History:
    """The known results, oldest first. Those of another tree affect only the order, the estimates and the seeds."""

    # The hash of the files that each step depends on, by the step's name.
    trees: Mapping[str, str]
    compiler: str
    results: list[Result]

    def of(self, step: Step) -> list[Result]:
        return [each for each in self.results if each.step == step.name]

    def state(self, step: Step) -> State:
        results = [each for each in self.of(step) if each.tree == self.trees[step.name]]
        if results and not results[-1].has_passed:
            return State.FAILED
        # A download that succeeds at the second attempt says nothing about the product.
        if not step.setup and not all(each.has_passed for each in results):
            return State.FLAKY
        return State.PASSED if any(each.compiler == self.compiler for each in results) else State.PENDING

    def last_failure(self, step: Step) -> Result | None:
        return next((each for each in reversed(self.of(step)) if not each.has_passed), None)

    def estimate(self, step: Step) -> int:
        """The last duration of a setup step is useless, because it depends on the files that the step found."""
        return next((each.seconds for each in reversed(self.of(step)) if each.has_passed and not step.setup), step.seconds)

    def order(self, steps: Sequence[Step]) -> list[Step]:
        return sorted(steps, key=lambda step: (self.last_failure(step) is None, self.estimate(step)))


def next_step(waiting: Sequence[Step], running: Sequence[Step], passed: Collection[str]) -> Step | None:
    """Returns the first waiting step that may start now."""
    # A step whose setup has failed or does not fit will never start, so it must not delay others. Setup steps precede their users.
    possible = {*passed, *(step.name for step in running)}
    viable = {}
    for step in waiting:
        if possible.issuperset(step.needs):
            possible.add(step.name)
            viable[step.name] = step
    busy = [step for step in running if not step.background]
    for step in viable.values():
        can_share = len(busy) < SLOTS and not any(each.alone for each in [step, *busy])
        is_ready = all(name in passed for name in step.needs) and not any(name in viable for name in step.after)
        has_room = len(running) - len(busy) < BACKGROUND_SLOTS if step.background else not busy or can_share
        if is_ready and has_room:
            return step
    return None
