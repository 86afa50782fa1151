"""Writes the files of the page "Local development and CI" into a new directory. Needs pages.py on PYTHONPATH."""

import sys
from pathlib import Path

from pages import read_blocks


def main() -> None:
    directory = Path(sys.argv[1])
    directory.mkdir()
    for block in read_blocks("docs/start/local-and-ci.md"):
        if block.file_name:
            (directory / block.file_name).write_text(block.text)
        elif block.text.startswith("cargo add "):
            (directory / "cargo-dependencies.sh").write_text(block.text)


if __name__ == "__main__":
    main()
