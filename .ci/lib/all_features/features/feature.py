"""What the run needs from each feature."""

from abc import ABC, abstractmethod

from harness import PARTITIONS

from ..pauses import Progress
from ..schedule import Kind
from ..tasks import Task


class Feature(ABC):
    """A workload with its history. Its tasks are started several times, and continue the same history, also after the restore."""

    name: str
    # The faults that may stop this feature, besides those that may stop every feature.
    dependencies: tuple[Kind, ...] = ()

    def __init__(self, partitions: int = PARTITIONS) -> None:
        self.progress = Progress(partitions)

    def producers(self) -> list[Task]:
        """Returns the tasks that create work."""
        return []

    def consumers(self) -> list[Task]:
        """Returns the tasks that keep running after the producers have stopped, until `is_drained`."""
        return []

    def is_drained(self) -> bool:
        return True

    @abstractmethod
    def check(self) -> list[str]:
        """Reads the final state from the cluster, and describes the anomalies of the whole history. No task is running."""

    @abstractmethod
    def summary(self) -> str:
        """Returns the size of the history."""
