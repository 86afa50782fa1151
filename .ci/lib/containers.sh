# shellcheck shell=bash
# Adds to integration.sh what the checks of the deployment files share. They need root.
# shellcheck source=.ci/lib/integration.sh
source .ci/lib/integration.sh

# Isolates the check, and adds a bridge at 10.77.0.1 for its containers.
isolate_with_bridge() {
  [ "$(id -u)" = 0 ] || fail "this check runs programs as other users, and must run as root"
  isolate
  mount -t tmpfs tmpfs /run
  # A bridge without a fixed address changes it when ports come and go.
  ip link add bridge0 address 02:00:00:00:00:01 up type bridge
  ip address add 10.77.0.1/24 dev bridge0
  echo '127.0.0.1 localhost' | tee "$work/hosts" >"$work/outside-hosts"
  mount --bind "$work/outside-hosts" /etc/hosts
}

# Gives the containers IPv6 addresses instead of IPv4 addresses. Call it after `isolate_with_bridge`.
use_ipv6() {
  ip address add fd77::1/64 dev bridge0 nodad
  export CONTAINERS_USE_IPV6=1
}

# make_root DIRECTORY PROGRAM...: creates a root directory with the image's files, the programs and their shared libraries.
make_root() {
  local program
  install -d "$1/usr/local/bin"
  cp -r --no-preserve=mode deploy/image/etc "$1"
  for program in "${@:2}"; do
    install "$program" "$1/usr/local/bin"
    # The loader needs its cache to find a library outside the default directories, such as that of a newer GCC.
    { ldd "$program" || true; } | { ! grep -o '/[^ ]*' || echo /etc/ld.so.cache; } | xargs -r cp --dereference --parents -t "$1"
  done
}

# expect DESCRIPTION ACTUAL EXPECTED
expect() {
  [ "$2" = "$3" ] || fail "expected that $1, but got:"$'\n'"$2"$'\n'"instead of:"$'\n'"$3"
  echo "ok: $1 ($SECONDS s)"
}

# expect_failure TEXT COMMAND...: the command must fail, and print the text.
expect_failure() {
  local output
  ! output=$("${@:2}" 2>&1) || fail "${*:2} succeeded, but should fail with: $1"
  [[ $output == *"$1"* ]] || fail "${*:2} should fail with \"$1\", but printed: $output"
  echo "ok: rejected with \"$1\" ($SECONDS s)"
}

# has_printed NAME LINE: succeeds once a program of `start` has printed the line. Fails the check if the program has exited.
has_printed() {
  grep -qx "$2" "$work/$1.log" || { kill -0 "${pid[$1]}" || fail "$1 exited"; false; }
}

# start_load COMMAND...: runs `verify cluster` with this `cairn` command until `check_load`. The runs overlap, to leave no gap.
start_load() {
  rm -f "$work"/load-*
  start load repeat_load "$@"
}

repeat_load() {
  local child children=()
  until [ -e "$work/load-ends" ]; do
    "$@" --output json verify cluster --duration 15s --replication-factor 3 --partitions 3 --producers 2 --members 2 --rate 50 \
      >"$work/load-${#children[@]}.json" &
    children+=("$!")
    for _ in {1..12}; do [ -e "$work/load-ends" ] || sleep 1; done
    # On a slow machine, unfinished runs would otherwise pile up and slow it further.
    [ "${#children[@]}" -lt 2 ] || while kill -0 "${children[-2]}" 2>/dev/null; do sleep 1; done
  done
  for child in "${children[@]}"; do wait "$child" || return; done
}

check_load() {
  touch "$work/load-ends"
  wait "${pid[load]}" || { cat "$work"/load-*.json >&2; fail "a run of the load failed"; }
  pid[load]=
  jq -se 'length > 0 and all(.acknowledged > 0 and (.produce_errors + .consume_errors | length) == 0)' "$work"/load-*.json >/dev/null ||
    { cat "$work"/load-*.json >&2; fail "a client got an error"; }
  echo "ok: the load's $(jq -s 'map(.acknowledged) | add' "$work"/load-*.json) records arrived once and in order ($SECONDS s)"
}

# start_engine PROJECT_JSON [NODE...]: runs a Compose project or a stack, and waits until its containers are healthy.
start_engine() {
  : >"$work/engine.log"
  start engine python3 .ci/lib/containers/compose_engine.py "$work" "$@"
  wait_for "the containers are healthy" has_printed engine up
}

stop_engine() {
  stop engine
  remove_networks
}

remove_networks() {
  ip -all netns delete
  ip -oneline link show master bridge0 | grep -o 'veth[0-9]*' | xargs -r -n 1 ip link delete 2>/dev/null || true
}

# Replaces the containers one at a time.
update_containers() {
  kill -HUP "${pid[engine]}"
  WAIT_SECONDS=480 wait_for "each container stopped cleanly and became healthy again" has_printed engine updated
}

# inside COMMAND...: runs a client on the containers' network, where their names resolve and published ports do not exist.
inside() { "${enter_network[@]}" "$@"; }
# shellcheck disable=SC2016 # The inner shell expands the arguments.
enter_network=(nsenter --net=/run/netns/container-10 unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$work/hosts")

# expect_function_output NAME NUMBER COMMAND...: deploys a function from NAME-in to NAME-out unless it exists, and waits until a
# worker has doubled the number.
expect_function_output() {
  local name=$1 number=$2 command=("${@:3}")
  if ! "${command[@]}" function describe "$name" >/dev/null 2>&1; then
    "${command[@]}" topic create "$name-in"
    "${command[@]}" topic create "$name-out"
    "${command[@]}" function deploy "$name" --from "$name-in" --to "$name-out" --jq '. * 2'
  fi
  echo "$number" | "${command[@]}" produce "$name-in"
  wait_for "a worker runs the function $name" has_record "$name-out" $((number * 2)) "${command[@]}"
}

# Starts a broker outside the containers as the source of a link. Its topic `legacy` has the record `copied`, and
# $work/client.properties has the address of its Kafka listener.
start_link_source() {
  local command=("$bin/cairn" --broker 127.0.0.1:8095)
  start source "$bin/cairn-broker" --data-dir "$work/source" --insecure --listen-kafka 10.77.0.1:8092 \
    --listen-grpc 127.0.0.1:8095 --listen-http off --listen-internal off
  wait_for "the link's source has a topic" "${command[@]}" topic create legacy
  echo copied | "${command[@]}" produce legacy
  echo bootstrap.servers=10.77.0.1:8092 >"$work/client.properties"
}

# has_record TOPIC VALUE COMMAND...
has_record() { "${@:3}" consume "$1" --from beginning --exit-at-end | grep -x "$2"; }

install_librdkafka() { python_packages librdkafka confluent-kafka==2.16.2; }

# start_timed_writes LIBRDKAFKA_SETTINGS_JSON COMMAND...: writes with librdkafka and this `cairn` command, on the containers'
# network, until `check_timed_writes`.
start_timed_writes() {
  timed_cairn=("${@:2}")
  inside "${timed_cairn[@]}" topic create timed --partitions 6 --replication-factor 3
  start writes "${enter_network[@]}" "$python" .ci/lib/containers/timed_writes.py timed "$@"
  wait_for "both clients write" has_printed writes writing
}

has_preferred_leaders() {
  inside "${timed_cairn[@]}" --output json topic describe timed | jq -e '.partition_details | all(.leader == .replicas[0])'
}

# Reports each client's slowest write, which must be under SLOWEST_WRITE_MS (default: 2000).
check_timed_writes() {
  local result limit=${SLOWEST_WRITE_MS:-2000}
  wait_for "every broker leads again" has_preferred_leaders
  sleep 5
  stop writes
  result=$(grep '^\[{' "$work/writes.log") || fail "a timed write failed"
  jq -r '.[] | "slowest of \(.writes) writes with \(.client): \(.slowest_ms) ms, sent at \(.at) UTC"' <<<"$result"
  expect "every write took less than $limit ms" "$(jq "all(.slowest_ms < $limit)" <<<"$result")" true
}

# Sets $kcat to the command of a Kafka client.
unpack_kcat() {
  unpack kcat kcat
  # shellcheck disable=SC2034 # The checks use it.
  kcat=(timeout 60 env "LD_LIBRARY_PATH=$root/usr/lib/$(uname -m)-linux-gnu" "$root/usr/bin/kcat")
}
