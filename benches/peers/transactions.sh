#!/usr/bin/env bash
# Compares transactions and KIP-848 groups on three Cairn brokers, which sync, and three Apache Kafka brokers, which do not. Prints a
# Markdown table with the medians of interleaved rounds. Progress goes to standard error.
#
#   benches/peers/transactions.sh [SECONDS] [ROUNDS] [ROW…]     rows: rate visibility join
#   SYSTEMS=Cairn benches/peers/transactions.sh …               Cairn alone
#
#   rate        One producer commits transactions of one 100-byte record back to back, with the Java client and with librdkafka.
#   visibility  The time from calling commit, with the record already acknowledged, until a read_committed consumer has it (Java).
#   join        A Java consumer joins a stable group of MEMBERS (100) that has two partitions for each member. Each partition gets
#               four records a second, and has paused if its consumer gets none for a second. The brokers set the heartbeat
#               interval, which dominates the result: by default it is 1 s on Cairn and 5 s on Kafka.
#
# Clients have their default settings, apart from transactional.id, isolation.level, group.id and group.protocol. Topics have three
# replicas and min.insync.replicas=2. A client runs for CLIENT_WARM_UP_SECONDS (3) before the SECONDS (5) that count. Kafka first runs
# transactions until it stops getting faster, for at most KAFKA_WARM_UP_SECONDS (90).
#
# The clients come from `tests/interop/install`. CAIRN_BIN names the directory with cairn and cairn-broker (target/release). The data
# goes below CAIRN_BENCH_DIR (target).
set -euo pipefail
cd "$(dirname "$0")/../.."
fail() { echo "$1" >&2; exit 1; }

seconds=${1:-5}
rounds=${2:-3}
shift $(($# < 2 ? $# : 2))
rows=${*:-rate visibility join}
for row in $rows; do [[ $row =~ ^(rate|visibility|join)$ ]] || fail "unknown row \"$row\": choose from rate visibility join"; done
case ${SYSTEMS:-both} in
  both) systems=(Cairn Kafka) ;;
  Cairn) systems=(Cairn) ;;
  *) fail "SYSTEMS must be Cairn or both" ;;
esac
KAFKA=tests/interop/kafka/launcher.py
members=${MEMBERS:-100}
client_warm_up=${CLIENT_WARM_UP_SECONDS:-3}
kafka_warm_up=${KAFKA_WARM_UP_SECONDS:-90}
bin=${CAIRN_BIN:-${CARGO_TARGET_DIR:-target}/release}
interop=${CARGO_TARGET_DIR:-target}/interop
programs=benches/peers/transactions
[[ -x $bin/cairn && -x $bin/cairn-broker ]] || fail "$bin lacks cairn or cairn-broker: build them, or set CAIRN_BIN"
[[ -x $interop/venv/bin/python && -d $interop/java/lib ]] || fail "the clients are missing: run tests/interop/install"
scratch=$(realpath "$(mktemp -d "${CAIRN_BENCH_DIR:-target}/transactions.XXXXXX")")
unset "${!CAIRN_@}"
export CAIRN_PROFILE='' LC_ALL=C
class_path=$(printf '%s:' "$interop"/java/lib/{kafka-clients,slf4j-api,slf4j-simple}-*.jar)$scratch/classes
declare -A address=([Cairn]='127.0.0.1:19702,127.0.0.1:19712,127.0.0.1:19722')
kafka_port=19742
pids=()

finish() {
  [ "${#systems[@]}" -eq 1 ] || KAFKA_PEER_DIR=$scratch/kafka "$KAFKA" stop || true
  { kill -9 "${pids[@]}"; wait; } 2>/dev/null || true
  rm -rf "$scratch"
}
trap finish EXIT

cairn() { "$bin/cairn" --broker 127.0.0.1:19701 "$@" >/dev/null; }

java_client() { java -Xms1g -Xmx1g -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$class_path" "$@"; }

start_Cairn() {
  local number base voters=1@127.0.0.1:19703,2@127.0.0.1:19713,3@127.0.0.1:19723
  for number in 1 2 3; do
    base=$((19700 + (number - 1) * 10))
    "$bin/cairn-broker" --data-dir "$scratch/data-$number" --broker-id "$number" --quorum "$voters" \
      --listen-grpc 127.0.0.1:$((base + 1)) --listen-kafka 127.0.0.1:$((base + 2)) --listen-internal 127.0.0.1:$((base + 3)) \
      --listen-http off >"$scratch/log-$number" 2>&1 &
    pids+=($!)
  done
  cairn cluster health --wait 1m || fail "Cairn's brokers did not start: $(tail "$scratch"/log-*)"
}

start_Kafka() {
  export KAFKA_PEER_DIR=$scratch/kafka
  address[Kafka]=$("$KAFKA" start --brokers 3 --port "$kafka_port" | tail -n 1)
}

create_topic() { # system, topic, partitions
  local arguments=(--partitions "$3" --replication-factor 3 --config min.insync.replicas=2)
  if [ "$1" = Cairn ]; then
    cairn topic create "$2" "${arguments[@]}" --config durability=fsync
  else
    "$KAFKA" tool topics --bootstrap-server "${address[Kafka]}" --create --topic "$2" "${arguments[@]}" >/dev/null
  fi
}

# librdkafka uses the older transaction protocol, so it takes part. It has its own topic, because it may leave a transaction open.
warm_up_kafka() {
  echo "Kafka's warm-up (at $SECONDS s):" >&2
  create_topic Kafka warm-up 3
  "$interop/venv/bin/python" "$programs/librdkafka_rate.py" "${address[Kafka]}" warm-up 0 86400 &
  pids+=($!)
  java_client Transactions warm-up "${address[Kafka]}" transactions "$kafka_warm_up" >"$scratch/warm-up"
  kill "${pids[-1]}"
  wait "${pids[-1]}" || true
  unset 'pids[-1]'
}

# Runs a client and records the figures that it prints, as lines of a name and a value.
measure() { # system, command…
  local name value
  sync -f "$scratch"
  "${@:2}" >"$scratch/client.out" || fail "the client failed on $1"
  while read -r name value; do
    printf '  %-5s %-16s %10.2f\n' "$1" "$name" "$value" >&2
    echo "$value" >>"$scratch/figures/$1-$name"
  done <"$scratch/client.out"
}

round_rate() { # system
  local arguments=("${address[$1]}" transactions "$client_warm_up" "$seconds")
  measure "$1" java_client Transactions rate "${arguments[@]}"
  measure "$1" "$interop/venv/bin/python" "$programs/librdkafka_rate.py" "${arguments[@]}"
}
round_visibility() { measure "$1" java_client Transactions visibility "${address[$1]}" transactions "$client_warm_up" "$seconds"; }
round_join() { measure "$1" java_client GroupJoin "${address[$1]}" group "$members"; }

# Prints the median and the range of the numbers on standard input.
median() { # format of a number
  sort -g | awk -v f="$1" '{ a[NR] = $1 } END { printf f " (" f " to " f ")", (a[int((NR + 1) / 2)] + a[int(NR / 2) + 1]) / 2, a[1], a[NR] }'
}

# Prints a table row with each system's median, and the median of the rounds' ratios.
compare() { # title, figure, format of a number
  local system cells=("$1")
  for system in "${systems[@]}"; do cells+=("$(median "$3" <"$scratch/figures/$system-$2")"); done
  [ "${#systems[@]}" -eq 1 ] || cells+=("$(paste "$scratch"/figures/{Cairn,Kafka}-"$2" | awk '{ print $1 / $2 }' | median %.2f)")
  table_row "${cells[@]}"
}

# Prints a table row with each system's sum over all rounds.
total() { # title, figure
  local system cells=("$1, all rounds")
  for system in "${systems[@]}"; do cells+=("$(awk '{ sum += $1 } END { print sum }' "$scratch/figures/$system-$2")"); done
  [ "${#systems[@]}" -eq 1 ] || cells+=("")
  table_row "${cells[@]}"
}

table_row() { printf '| %s ' "$@"; echo '|'; }

summary_rate() {
  compare "transactions per second, Java client" java-rate %.0f
  compare "transactions per second, librdkafka" librdkafka-rate %.0f
}
summary_visibility() {
  compare "commit to visible, p50, ms" visible-p50 %.2f
  compare "commit to visible, p99, ms" visible-p99 %.2f
  total "commits timed" visible-samples
}
summary_join() {
  compare "joining a group of $members, time to the assignment, ms" join-time %.0f
  total "partitions that moved" join-moved
  total "other partitions that were revoked" join-revoked
  total "other partitions that paused" join-paused
  compare "longest gap between their records, ms" join-gap %.0f
  compare "longest gap before the join, ms" join-gap-before %.0f
}

mkdir "$scratch"/{classes,figures}
javac -Xlint:all -Werror -cp "$class_path" -d "$scratch/classes" "$programs"/*.java
for system in "${systems[@]}"; do
  "start_$system"
  create_topic "$system" transactions 3
done
[ "${#systems[@]}" -eq 1 ] || warm_up_kafka

for row in $rows; do
  # The group's many partitions must not burden the earlier rows.
  [ "$row" != join ] || for system in "${systems[@]}"; do create_topic "$system" group $((2 * (members + 1))); done
  for round in $(seq "$rounds"); do
    echo "$row, round $round (at $SECONDS s):" >&2
    for turn in "${!systems[@]}"; do "round_$row" "${systems[(turn + round - 1) % ${#systems[@]}]}"; done
  done
done

if [ "${#systems[@]}" -eq 1 ]; then
  printf '| median (range) of %s rounds | Cairn, synced |\n|---|---|\n' "$rounds"
else
  printf '| median (range) of %s rounds | Cairn, synced | Kafka, not synced | Cairn ÷ Kafka |\n|---|---|---|---|\n' "$rounds"
fi
for row in $rows; do "summary_$row"; done
[ "${#systems[@]}" -eq 1 ] || printf '\n%s\n' "$(cat "$scratch/warm-up")"
echo "finished in $SECONDS s" >&2
