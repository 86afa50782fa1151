"""Mounts an ext4 file system with the limits of a cloud volume, until a signal ends this program. Needs root and the generator.

The content is kept in memory. If the program is killed, `umount DIRECTORY` releases everything.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from clusters import FLOOD, STOP_SIGNALS, run, stop_on_signals

SIZE = 16 << 30
# The most dirty pages that the page cache holds for one volume. With the kernel's default, a short run would hardly reach the disk.
DIRTY_BYTES = 128 << 20
SECTOR_BYTES = 512


@dataclass(frozen=True)
class Limits:
    """A basic cloud volume, with a bandwidth that two cores can fill three times."""

    bytes_per_second: float = 50e6
    operations_per_second: float = 3000
    delay_seconds: float = 0.0007
    # The device's read_ahead_kb. None keeps the kernel's default.
    read_ahead_kib: int | None = None


@dataclass(frozen=True)
class Traffic:
    """What a block device has completed."""

    read_bytes: int
    written_bytes: int
    operations: int

    def __sub__(self, earlier: Traffic) -> Traffic:
        return Traffic(self.read_bytes - earlier.read_bytes, self.written_bytes - earlier.written_bytes, self.operations - earlier.operations)


@dataclass(frozen=True)
class Volume:
    """A mounted volume."""

    directory: Path
    # The loop device's directory in /sys/block.
    device: Path
    limits: Limits
    server: subprocess.Popen[bytes]

    def traffic(self) -> Traffic:
        fields = [int(field) for field in (self.device / "stat").read_text().split()]
        # The kernel counts each flush also as a write.
        reads, read_sectors, writes, written_sectors, flushes = (fields[index] for index in (0, 2, 4, 6, 15))
        return Traffic(read_sectors * SECTOR_BYTES, written_sectors * SECTOR_BYTES, reads + writes - flushes)

    def busy_seconds(self) -> float:
        """The time that the traffic so far needs at the limits."""
        traffic = self.traffic()
        return max((traffic.read_bytes + traffic.written_bytes) / self.limits.bytes_per_second, traffic.operations / self.limits.operations_per_second)

    def set_limited(self, is_limited: bool) -> None:
        limits = self.limits
        line = f"{limits.bytes_per_second} {limits.operations_per_second} {limits.delay_seconds}" if is_limited else ""
        assert self.server.stdin is not None
        # A server that has died shows in the I/O errors of its volume.
        with contextlib.suppress(BrokenPipeError):
            self.server.stdin.write(f"{line}\n".encode())


@contextlib.contextmanager
def unlimited(volumes: list[Volume]) -> Iterator[None]:
    for volume in volumes:
        volume.set_limited(False)
    try:
        yield
    finally:
        for volume in volumes:
            volume.set_limited(True)


def trim(volumes: list[Volume]) -> None:
    """Frees the memory of deleted files."""
    with unlimited(volumes):
        for volume in volumes:
            run("sync", "-f", volume.directory)
            run("fstrim", volume.directory)


@contextlib.contextmanager
def signals_deferred() -> Iterator[None]:
    """Child processes inherit the mask, so a signal to the process group ends none of them."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def unmount(directory: Path) -> None:
    """If the file system is busy, the kernel releases it when its last user ends."""
    try:
        run("umount", directory)
    except RuntimeError:
        run("umount", "--lazy", directory)


def release(server: subprocess.Popen[bytes]) -> None:
    """The server ends by itself once the loop device has closed its file."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        server.communicate(timeout=10)


def attach(directory: Path, limits: Limits, cleanup: contextlib.ExitStack) -> Volume:
    # `setup` gives up the file and the device once the file system holds them, so that unmounting it releases both.
    with contextlib.ExitStack() as setup:
        file = setup.enter_context(tempfile.NamedTemporaryFile(prefix="volume-", dir=directory.parent)).name
        server = subprocess.Popen([FLOOD, "volume", file, str(SIZE)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        cleanup.callback(release, server)
        if server.stdout is None or not server.stdout.readline():
            raise RuntimeError(f"flood volume could not mount {file}")
        setup.callback(run, "umount", "--lazy", file)
        node = Path(run("losetup", "--find", "--show", "--direct-io=on", file).strip())
        setup.callback(run, "losetup", "--detach", node)
        # Lazy initialization would write during the measurements.
        run("mkfs.ext4", "-q", "-N", "200000", "-E", "lazy_itable_init=0,lazy_journal_init=0", node)
        run("mount", node, directory)
        cleanup.callback(unmount, directory)

    volume = Volume(directory, Path("/sys/block", node.name), limits, server)
    if (volume.device / "loop/dio").read_text() != "1\n":
        raise RuntimeError(f"{node} does not use direct I/O, so the page cache would hide the volume's limits")
    # These settings outlast the attachment. `max_bytes` is another view of `max_ratio`.
    for name in ("queue/read_ahead_kb", "queue/max_sectors_kb", "bdi/strict_limit", "bdi/max_ratio"):
        cleanup.callback((volume.device / name).write_text, (volume.device / name).read_text())
    for name, value in {"queue/max_sectors_kb": 256, "bdi/strict_limit": 1, "bdi/max_bytes": DIRTY_BYTES}.items():
        (volume.device / name).write_text(str(value))
    if limits.read_ahead_kib is not None:
        (volume.device / "queue/read_ahead_kb").write_text(str(limits.read_ahead_kib))
    volume.set_limited(True)
    cleanup.callback(volume.set_limited, False)
    return volume


@contextlib.contextmanager
def mounted(directory: Path, limits: Limits) -> Iterator[Volume]:
    if os.geteuid() != 0:
        raise RuntimeError("a volume needs root")
    directory.mkdir(parents=True, exist_ok=True)
    cleanup = contextlib.ExitStack()
    try:
        with signals_deferred():
            volume = attach(directory, limits, cleanup)
        yield volume
    finally:
        with signals_deferred():
            cleanup.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--megabytes", type=float, default=Limits.bytes_per_second / 1e6, help="per second (%(default)s)")
    parser.add_argument("--operations", type=float, default=Limits.operations_per_second, help="per second (%(default)s)")
    parser.add_argument("--delay-ms", type=float, default=Limits.delay_seconds * 1e3, help="of each operation (%(default)s)")
    options = parser.parse_args()
    if options.megabytes < 1 or options.operations < 1 or options.delay_ms < 0:
        parser.error("a rate must be at least 1, and the delay at least 0")
    limits = Limits(options.megabytes * 1e6, options.operations, options.delay_ms / 1e3)
    stop_on_signals()
    with contextlib.suppress(KeyboardInterrupt), mounted(options.directory.resolve(), limits) as volume:
        print(volume.device, flush=True)
        volume.server.wait()


if __name__ == "__main__":
    main()
