"""Records when a feature makes progress, and measures its pauses. All times are those of `time.monotonic`."""

import itertools
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from .schedule import Cycle, Kind

PAUSE_SECONDS_MAX = 10.0


class Progress:
    """The times of a feature's successes in each of its partitions. A feature pauses while any one of them does."""

    def __init__(self, partitions: int) -> None:
        self.times: list[list[float]] = [[] for _ in range(partitions)]

    def record(self, partition: int = 0) -> None:
        self.times[partition].append(time.monotonic())

    def stalled_partitions(self, since: float) -> list[int]:
        return [partition for partition, times in enumerate(self.times) if not times or times[-1] <= since]

    def longest_pause(self, start: float, end: float) -> float:
        return max(_longest_gap(times, start, end) for times in self.times)


def _longest_gap(times: Iterable[float], start: float, end: float) -> float:
    points = [start, *sorted(moment for moment in times if start < moment < end), end]
    return max(later - earlier for earlier, later in itertools.pairwise(points))


@dataclass(frozen=True)
class Pause:
    """A feature's longest pause from the start of a cycle until the recovery after it."""

    feature: str
    dependencies: Collection[Kind]
    cycle: Cycle
    seconds: float

    def is_limited(self) -> bool:
        return not self.cycle.may_stop(self.dependencies)

    def exceeds_limit(self) -> bool:
        return self.is_limited() and self.seconds > PAUSE_SECONDS_MAX


def table(pauses: Collection[Pause]) -> str:
    """Lists each feature's longest pause, and its longest one under faults that must not stop it."""
    rows = [["feature", "longest pause", f"under faults that it does not depend on (limit: {PAUSE_SECONDS_MAX:.0f} s)"]]
    for feature in dict.fromkeys(pause.feature for pause in pauses):
        own = [pause for pause in pauses if pause.feature == feature]
        rows.append([feature, _describe_longest(own), _describe_longest(filter(Pause.is_limited, own))])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("   ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def _describe_longest(pauses: Iterable[Pause]) -> str:
    longest = max(pauses, key=lambda pause: pause.seconds, default=None)
    return "not measured" if longest is None else f"{longest.seconds:4.1f} s  {longest.cycle}"
