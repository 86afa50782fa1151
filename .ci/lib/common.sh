# shellcheck shell=bash
# Shared by the gate and the extended checks.
set -euo pipefail

fail() { echo "error: $1" >&2; exit 1; }

# need COMMAND PACKAGE [COMMAND PACKAGE]...: installs the Debian package of each missing command.
need() {
  local packages=() as_root=()
  while [ "$#" -gt 0 ]; do
    command -v "$1" >/dev/null || packages+=("$2")
    shift 2
  done
  [ "${#packages[@]}" -gt 0 ] || return 0
  [ "$(id -u)" = 0 ] || as_root=(sudo --non-interactive)
  { "${as_root[@]}" apt-get update -qq && "${as_root[@]}" apt-get install -y -qq "${packages[@]}"; } ||
    fail "install these packages, or run as root: ${packages[*]}"
}

# link_tests PROGRAM LINK: builds a Rust test program and links to it. Running it through Cargo would lock the build directory.
link_tests() {
  local program
  program=$(cargo test --workspace --locked --no-run --test "$1" --message-format json-render-diagnostics |
    sed -n 's|.*"executable":"\([^"]*/'"$1"'-[0-9a-f]*\)".*|\1|p')
  [ -x "$program" ] || fail "Cargo did not report the path of the tests $1"
  ln -sf "$program" "$2"
}

# The gate leaves the tests with these prefixes to `.ci/extended nemesis`.
# shellcheck disable=SC2034
long_faults=(
  nemesis::{cut_,one_,a_,disks_are_full,all_brokers_are_restarted,the_controller}
  nemesis::{transactions_survive_cuts,functions_survive_kills}
)
