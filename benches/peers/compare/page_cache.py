"""Makes a running cluster's records cold."""

import contextlib
import ctypes
import errno
import os
from pathlib import Path

from clusters import Cluster, run

# The system call has this number on x86-64 and ARM64.
PROCESS_MADVISE, MADV_PAGEOUT = 440, 21


def page_out_segments(pid: int) -> None:
    """Reclaims the pages of segments that a process has mapped, which POSIX_FADV_DONTNEED skips. Needs root."""
    libc, process = ctypes.CDLL(None, use_errno=True), os.pidfd_open(pid)
    try:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            if line.endswith(".log"):
                start, end = (int(address, 16) for address in line.split()[0].split("-"))
                vector = (ctypes.c_size_t * 2)(start, end - start)
                failed = libc.syscall(PROCESS_MADVISE, process, vector, ctypes.c_size_t(1), MADV_PAGEOUT, 0) < 0
                # ENOMEM means that the process has removed the map meanwhile.
                if failed and ctypes.get_errno() != errno.ENOMEM:
                    raise RuntimeError(f"cannot evict mapped segments, which needs root: {os.strerror(ctypes.get_errno())}")
    finally:
        os.close(process)


def drop_clean_pages(directory: Path, pattern: str) -> None:
    for path in directory.rglob(pattern):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def evict_files(directory: Path) -> None:
    """Drops the files from the page cache, except for pages that a process has mapped."""
    run("sync", "-f", directory)
    drop_clean_pages(directory, "*")


def evict_clean_segments(cluster: Cluster, broker: int) -> None:
    """Drops a running broker's segments from the page cache. Waits for no sync, so it can run during a measurement."""
    page_out_segments(cluster.pids[broker])
    drop_clean_pages(cluster.data_directory(broker), "*.log")


def evict(cluster: Cluster) -> None:
    """Drops the running brokers' files from the page cache."""
    for broker, pid in cluster.pids.items():
        run("sync", "-f", cluster.data_directory(broker))
        page_out_segments(pid)
        evict_files(cluster.data_directory(broker))
