"""Runs the examples of the README and the manual, one after another on the README's broker.

With --clients, it includes the pages that need other languages, and then repeats the page for Kafka clients on a secure cluster.
"""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from pages import ROOT, build_pages, read_blocks, script

KAFKA_PAGE = "docs/build/connect-a-kafka-client.md"
DEBEZIUM_PAGE = "docs/build/change-data-capture.md"
DEBEZIUM_SECTION = "Capture the changes"
PAGES_WITH_CLIENTS = (KAFKA_PAGE, DEBEZIUM_PAGE, "docs/build/transactions.md", "docs/build/grpc.md")
# Only the first block of these sections runs. Other blocks need further hosts or a fault, or run `cairn doctor`, which fails
# after the dead letter of an earlier example.
OTHER_SECTIONS = (
    ("docs/reference/topic-settings.md", "Large records"),
    ("docs/operate/tamper-evidence.md", "introduction"),
    ("docs/operate/apply.md", "introduction"),
    ("docs/operate/sizing.md", "Scaling"),
    ("docs/operate/sizing.md", "Memory"),
    ("docs/operate/lost-quorum.md", "introduction"),
    ("docs/operate/monitoring.md", "introduction"),
)
SECURE_SECTION = "Connect securely"
NAMESPACES = ["unshare", "--map-root-user", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
TIMEOUT_SECONDS = 300
TIMEOUT_WITH_CLIENTS_SECONDS = 900
LOG_TAIL_LINES = 40


def plain_script(has_clients: bool) -> str:
    pages = [page for page in ["README.md", "docs/start/concepts.md", *build_pages()] if has_clients or page not in PAGES_WITH_CLIENTS]
    blocks = [block for page in pages for block in read_blocks(page) if block.section != SECURE_SECTION]
    blocks += [next(block for block in read_blocks(page) if block.section == section) for page, section in OTHER_SECTIONS]
    return f"cairn-broker > broker.log 2>&1 &\nwait_until curl -f localhost:9644/readyz\n{script(blocks)}"


def secure_script() -> str:
    """The secure section comes first, and its files replace those of the same name in the other sections."""
    blocks = read_blocks(KAFKA_PAGE) + [block for block in read_blocks(DEBEZIUM_PAGE) if block.section == DEBEZIUM_SECTION]
    start, *secure = (block for block in blocks if block.section == SECURE_SECTION)
    replaced = {block.file_name for block in secure if block.file_name}
    others = [block for block in blocks if block.section != SECURE_SECTION and block.file_name not in replaced]
    return f"{start.text.strip()} > cluster.log 2>&1 &\nwait_until grep 'is ready' cluster.log\n{script(secure + others)}"


def run(name: str, commands: str, arguments: argparse.Namespace) -> bool:
    print(f"-- {name}", flush=True)
    with tempfile.TemporaryDirectory(prefix="cairn-manual-") as scratch:
        directory = Path(scratch)
        programs = directory / "bin"
        programs.mkdir()
        (programs / "cairn").symlink_to(arguments.cairn.resolve())
        (programs / "cairn-broker").symlink_to(arguments.broker.resolve())
        (directory / "proto").symlink_to(ROOT / "proto")
        timeout = TIMEOUT_SECONDS
        if arguments.clients:
            timeout = TIMEOUT_WITH_CLIENTS_SECONDS
            commands = f"cp -rs {shlex.quote(str(arguments.clients.resolve()))}/. .\nstart_postgres\n{commands}"
        prelude = (Path(__file__).parent / "prelude.sh").read_text()
        (directory / "examples.sh").write_text(f"exec 3>&1 >> examples.log 2>&1\n{prelude}{commands}")
        environment = {key: value for key, value in os.environ.items() if not key.startswith("CAIRN_")}
        environment |= {"PATH": f"{programs}:{os.environ['PATH']}", "XDG_CONFIG_HOME": scratch, "no_proxy": "localhost,127.0.0.1"}
        command = ["timeout", "--verbose", "--signal=KILL", str(timeout), *NAMESPACES, "bash", "examples.sh"]
        if subprocess.run(command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, check=False).returncode == 0:
            return True
        for log in sorted(directory.glob("*.log"), key=lambda path: path.name == "examples.log"):
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:], sep="\n", flush=True)
        return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", type=Path, required=True, help="the program cairn-broker")
    parser.add_argument("--cairn", type=Path, required=True, help="the program cairn")
    parser.add_argument("--clients", type=Path, help="a directory with what the pages tell their reader to install")
    arguments = parser.parse_args()
    scripts = {"the README's broker": plain_script(arguments.clients is not None)}
    if arguments.clients:
        scripts["a secure cluster"] = secure_script()
    failed = [name for name, commands in scripts.items() if not run(name, commands, arguments)]
    if failed:
        sys.exit(f"FAILED: the examples on {' and on '.join(failed)}")


if __name__ == "__main__":
    main()
