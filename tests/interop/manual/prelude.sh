# shellcheck shell=bash
# Precedes the commands that run_examples.py takes from the manual. It runs in private namespaces, so the default ports are
# free, and every process ends with the script.
set -euo pipefail
trap 'echo "failed with status $?: $BASH_COMMAND" >&2' ERR
ip link set lo up
# Java resolves the host's name.
hostname localhost
# An HTTP error must fail the example.
export CURL_HOME=$PWD
printf '%s\n' fail no-progress-meter >.curlrc

# Descriptor 3 is the progress report. All other output goes to a log, which is printed after a failure.
section() {
  echo "== $1"
  echo "$1 ($SECONDS s)" >&3
}

# expect COMMAND OUTPUT: the command must print these lines, and must fail if and only if they start with "error:".
expect() {
  local printed has_failed=false must_fail=false
  printed=$(eval "$1" 2>&1) || has_failed=true
  echo "$printed"
  [[ $2 != error:* ]] || must_fail=true
  [[ $has_failed == "$must_fail" && $'\n'$printed$'\n' == *$'\n'"$2"$'\n'* ]] && return
  printf 'expected from %s:\n%s\n' "$1" "$2" >&2
  exit 1
}

# wait_until COMMAND...: repeats the command until it succeeds. The caller limits the time of the whole script.
wait_until() {
  until "$@" >/dev/null 2>&1; do sleep 0.1; done
}

start_postgres() {
  run-postgres postgres-data >postgres.log 2>&1 &
  wait_until pg_isready --host localhost
}
