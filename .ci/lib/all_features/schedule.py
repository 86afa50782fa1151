"""Chooses the pairs of faults from a seed. Does no I/O."""

import itertools
import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from enum import StrEnum

from harness import BROKERS


class Kind(StrEnum):
    KILL = "killed broker"
    PAUSE = "frozen broker"
    CUT_OFF = "cut-off broker"
    REFUSING_LINK = "refusing link"
    SILENT_LINK = "silent link"
    STORE = "store outage"
    WORKER = "killed function worker"
    SEALER = "killed sealer"
    COPIERS = "killed mirror and link"


BROKER_FAULTS = (Kind.KILL, Kind.PAUSE, Kind.CUT_OFF)
LINK_FAULTS = (Kind.REFUSING_LINK, Kind.SILENT_LINK)
# Faults that the pause limit applies to last longer than the limit, so that a feature cannot pass by waiting for their end.
LONG_SECONDS = 15.0
SHORT_SECONDS = (4.0, 10.0)
# A plan numbers the brokers from the controller, which an election chooses. `Cycle.with_controller` gives their ids.
LINKS_OF_CONTROLLER = ((1, 2), (1, 3))
LINK_WITHOUT_CONTROLLER = (2, 3)


@dataclass(frozen=True)
class Fault:
    kind: Kind
    brokers: tuple[int, ...] = ()

    def __str__(self) -> str:
        return f"{self.kind} {'-'.join(map(str, self.brokers))}".strip()

    def with_controller(self, controller: int) -> Fault:
        return replace(self, brokers=tuple((number + controller - 2) % len(BROKERS) + 1 for number in self.brokers))


@dataclass(frozen=True)
class Cycle:
    """The second fault starts `delay` seconds after the first. Both end `duration` seconds after that."""

    first: Fault
    second: Fault
    delay: float
    duration: float

    def __str__(self) -> str:
        return f"{self.first} + {self.second}"

    def with_controller(self, controller: int) -> Cycle:
        return replace(self, first=self.first.with_controller(controller), second=self.second.with_controller(controller))

    def may_stop(self, dependencies: Collection[Kind]) -> bool:
        return may_stop([self.first.kind, self.second.kind], dependencies)


def may_stop(kinds: Collection[Kind], dependencies: Collection[Kind]) -> bool:
    """Whether these faults may stop a feature. Every feature depends on the brokers, and none on a single link."""
    cut_links = sum(kind in LINK_FAULTS for kind in kinds)
    return cut_links > 1 or any(kind in BROKER_FAULTS or kind in dependencies for kind in kinds)


def plan(seed: int, count: int) -> list[Cycle]:
    choices = random.Random(seed)
    rounds = (_round(choices) for _ in itertools.count())
    return list(itertools.islice(itertools.chain.from_iterable(rounds), count))


def _round(choices: random.Random) -> Iterator[Cycle]:
    """Yields five cycles, which contain every kind of fault."""
    # In the first two cycles, no other fault excuses a pause of queues, transactions or functions. The controller fences a broker
    # that cannot reach it. A cut between the other two brokers fences neither, so it keeps leaders and coordinators apart.
    links = [choices.choice(LINKS_OF_CONTROLLER), LINK_WITHOUT_CONTROLLER]
    choices.shuffle(links)
    tools = choices.sample([Kind.SEALER, Kind.COPIERS], 2)
    for kind, other in zip(choices.sample(LINK_FAULTS, 2), [Kind.STORE, tools.pop()], strict=True):
        yield _cycle(choices, Fault(other), Fault(kind, links.pop()))

    extra = choices.choice([*BROKER_FAULTS, *LINK_FAULTS, Kind.STORE])
    kinds = [*BROKER_FAULTS, Kind.WORKER, tools.pop(), extra]
    choices.shuffle(kinds)
    link = choices.choice([*LINKS_OF_CONTROLLER, LINK_WITHOUT_CONTROLLER])
    for index in range(0, len(kinds), 2):
        victims = choices.sample(BROKERS, 2)
        faults = [_aim(kind, victim, link) for kind, victim in zip(kinds[index : index + 2], victims, strict=True)]
        yield _cycle(choices, *faults)


def _aim(kind: Kind, victim: int, link: tuple[int, int]) -> Fault:
    if kind in BROKER_FAULTS:
        return Fault(kind, (victim,))
    return Fault(kind, link if kind in LINK_FAULTS else ())


def _cycle(choices: random.Random, first: Fault, second: Fault) -> Cycle:
    is_limited = not may_stop([first.kind, second.kind], dependencies=())
    duration = LONG_SECONDS if is_limited else choices.uniform(*SHORT_SECONDS)
    return Cycle(first, second, delay=choices.uniform(0, 2), duration=duration)
