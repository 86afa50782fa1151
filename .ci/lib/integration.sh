# shellcheck shell=bash
# Shared code of the checks in .ci/extended.d that run a monitoring system against a local cluster.
#
# CAIRN_BIN names a directory with cairn-broker and cairn; without it they are built.
# TOOLS_DIR names a world-readable directory that keeps the downloaded programs between runs.
set -euo pipefail
command -v curl >/dev/null || need curl curl
command -v jq >/dev/null || need jq jq
command -v python3 >/dev/null || need python3 python3-venv

work=$(mktemp -d -p "${OUTER_WORK:-${TMPDIR:-/tmp}}")
chmod 755 "$work" # Some servers run as nobody.
tools=${TOOLS_DIR:-$work/tools}
started=()
declare -A pid
export no_proxy=127.0.0.1${no_proxy:+,$no_proxy}

# Stops the processes of `start`, the newest first. After a failure, prints the end of each log.
clean_up() {
  local status=$? index
  [ "$status" -eq 0 ] || tail -n 15 "$work"/*.log >&2 || true
  for ((index = ${#started[@]} - 1; index >= 0; index--)); do stop "${started[index]}"; done
  # After `isolate`, containers can write until their process namespace ends, so the outer script removes the files.
  [ -n "${OUTER_WORK:-}" ] || rm -rf "$work"
}
trap clean_up EXIT

fail() { echo "error: $1" >&2; exit 1; }

# start NAME COMMAND...: runs a program in the background, with its output in $work/NAME.log.
start() {
  "${@:2}" >>"$work/$1.log" 2>&1 &
  pid[$1]=$!
  started+=("$1")
}

# stop NAME [SIGNAL]: signals a program and waits for it to exit.
stop() {
  [ -n "${pid[$1]:-}" ] || return 0
  { kill "-${2:-TERM}" "${pid[$1]}" && wait "${pid[$1]}"; } 2>/dev/null || true
  pid[$1]=
}

# wait_for DESCRIPTION COMMAND...: repeats the command until it succeeds, for at most WAIT_SECONDS (default: 180).
wait_for() {
  local deadline=$((SECONDS + ${WAIT_SECONDS:-180}))
  until "${@:2}" >"$work/last-attempt.log" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting until $1"
    sleep 1
  done
  echo "ok: $1 ($SECONDS s)"
}

# unpack NAME PACKAGE...: unpacks Debian packages and their missing dependencies into $tools/NAME, and sets $root to it.
# Unlike an installation, this starts no service.
unpack() {
  local archive
  root=$tools/$1
  [ ! -e "$root/unpacked" ] || return 0
  mkdir -p "$root/archives/partial"
  apt-get update -qq
  apt-get install -qq -y --download-only --reinstall --no-install-recommends -o Debug::NoLocking=true \
    -o "Dir::Cache::archives=$root/archives" "${@:2}"
  for archive in "$root"/archives/*.deb; do dpkg -x "$archive" "$root"; done
  touch "$root/unpacked"
}

# python_packages NAME REQUIREMENT...: installs Python packages into $tools/NAME, and sets $python to its interpreter.
python_packages() {
  python=$tools/$1/bin/python
  [ ! -e "$tools/$1/installed" ] || return 0
  python3 -m venv "$tools/$1"
  "$python" -m pip install --quiet --disable-pip-version-check --no-compile "${@:2}"
  touch "$tools/$1/installed"
}

# conda_packages NAME PACKAGE...: installs packages from conda-forge into $tools/NAME, and adds their programs to PATH.
conda_packages() {
  PATH=$tools/$1/bin:$PATH
  [ ! -e "$tools/$1/installed" ] || return 0
  command -v micromamba >/dev/null || fail "this check installs ${*:2} with micromamba: install micromamba first"
  micromamba create -y -q -p "$tools/$1" -c conda-forge "${@:2}"
  touch "$tools/$1/installed"
}

# The checks use the ports from $base_port to $base_port + 49, which are below the ephemeral range.
base_port=$((12000 + RANDOM % 320 * 50))
grpc_address() { echo "127.0.0.1:$((base_port + $1))"; }
http_address() { echo "127.0.0.1:$((base_port + 10 + $1))"; }
internal_address() { echo "127.0.0.1:$((base_port + 20 + $1))"; }
canary_address=127.0.0.1:$((base_port + 30))
brokers=$(grpc_address 1),$(grpc_address 2),$(grpc_address 3)

cairn() { "$bin/cairn" --broker "$brokers" "$@"; }

# start_broker ID: starts or restarts the program broker-ID. It listens for Kafka clients if $kafka_listener has an address.
start_broker() {
  start "broker-$1" "$bin/cairn-broker" --broker-id "$1" --data-dir "$work/data-$1" --listen-kafka "${kafka_listener:-off}" \
    --listen-grpc "$(grpc_address "$1")" --listen-http "$(http_address "$1")" --listen-internal "$(internal_address "$1")" \
    --quorum "1@$(internal_address 1),2@$(internal_address 2),3@$(internal_address 3)"
}

# Sets $bin to the directory of the programs.
find_programs() {
  if [ -z "${CAIRN_BIN:-}" ]; then
    cargo build --locked -p cairn-broker -p cairn-cli
    CAIRN_BIN=${CARGO_TARGET_DIR:-target}/debug
  fi
  bin=$(realpath "$CAIRN_BIN")
  unset CAIRN_BIN
}

# Starts three brokers. The topic `orders` gets 30 records in three partitions, and the group `billing` has 27 left to read.
# `cairn cluster up` does not fit here, because it restarts a killed broker.
start_cluster() {
  local id
  find_programs
  for id in 1 2 3; do start_broker "$id"; done
  for id in 1 2 3; do wait_for "broker $id is ready" curl -fsS "http://$(http_address "$id")/readyz"; done
  cairn cluster health --wait 3m >/dev/null
  cairn topic create orders --partitions 3 --replication-factor 3
  for id in 0 1 2; do seq 10 | cairn produce orders --partition "$id"; done
  cairn group reset-offsets billing --topic orders --to 1 >/dev/null
}

# The metrics of queues have no series without a queue.
create_queue() { cairn consume orders --queue workers --count 1 >/dev/null; }

start_canary() {
  start canary "$bin/cairn" --broker "$brokers" canary --listen "$canary_address"
}

# cairn_request_errors_total has no series before the first error.
cause_request_error() {
  ! cairn topic create orders 2>/dev/null || fail "a topic was created twice"
}
