#!/usr/bin/env bash
# Compares three Cairn brokers, which sync, with three Apache Kafka brokers, which do not. Topics have three replicas and producers
# use acks=all. Runs Kafka's producer-perf on both, interleaved, then kills the leader (`kill -9`) under a librdkafka producer.
#
#   KAFKA=PATH/TO/kafka benches/peers/cluster.sh [RECORDS] [ROUNDS] [ROW…]     rows: produce failover
#
# PYTHON is an interpreter that has confluent-kafka: `tests/interop/install` creates one.
set -euo pipefail
cd "$(dirname "$0")/../.."
source benches/peers/side_by_side.sh
records=${1:-1000000}
rounds=${2:-3}
shift $(($# < 2 ? $# : 2))
rows=${*:-produce failover}
bytes=$((records * 1024))
PYTHON=${PYTHON:-${CARGO_TARGET_DIR:-target}/interop/venv/bin/python}
cairn_addresses=127.0.0.1:19502,127.0.0.1:19512,127.0.0.1:19522

start_broker() { # number
  local base=$((19500 + ($1 - 1) * 10)) voters=1@127.0.0.1:19503,2@127.0.0.1:19513,3@127.0.0.1:19523
  env -u CAIRN_BENCH_DIR "$broker_program" --data-dir "$scratch/data-$1" --broker-id "$1" --quorum "$voters" \
    --listen-grpc 127.0.0.1:$((base + 1)) --listen-kafka 127.0.0.1:$((base + 2)) --listen-internal 127.0.0.1:$((base + 3)) \
    --listen-http off >>"$scratch/log-$1" 2>&1 &
  disown $! # the shell must not report it when it is killed
  broker_pids[$1]=$!
  echo $! >"$scratch/pid-$1"
}

# Total CPU ticks of all Kafka brokers or all Cairn brokers.
cluster_ticks() { # Kafka | Cairn
  local pid sum=0
  if [ "$1" = Kafka ]; then pids=$("$KAFKA" stat | awk 'NR > 1 { print $2 }'); else pids=$(cat "$scratch"/pid-*); fi
  for pid in $pids; do sum=$((sum + $(cpu_ticks "$pid"))); done
  echo "$sum"
}

address_of() { if [ "$1" = Kafka ]; then echo "$kafka_address"; else echo "$cairn_addresses"; fi; }

topics() { "$KAFKA" tool topics --bootstrap-server "$(address_of "$1")" "${@:2}" >/dev/null; }

produce() { # broker, topic
  local before rate after
  topics "$1" --create --topic "$2" --partitions 12 --replication-factor 3
  settle_disk
  before=$(cluster_ticks "$1")
  rate=$("$KAFKA" tool producer-perf --topic "$2" --num-records "$records" --record-size 1024 --throughput -1 \
    --command-property bootstrap.servers="$(address_of "$1")" acks=all | tail -n 1 | sed -n 's/.*(\([0-9.]*\) MB\/sec).*/\1/p')
  after=$(cluster_ticks "$1")
  keep "$1, three replicas, rate" "$rate" MiB/s
  keep "$1, three replicas, CPU" "$(per_gigabyte $((after - before)) "$bytes")" s/GB
  topics "$1" --delete --topic "$2"
}

row_produce() {
  local round
  for round in $(seq "$rounds"); do produce Kafka "wide-$round"; produce Cairn "wide-$round"; measure_disk "$bytes"; done
}
summary_produce() {
  compare "producer-perf, three replicas, throughput" "Cairn, three replicas, rate" "Kafka, three replicas, rate" ">= 2"
  compare "all brokers' CPU per GB" "Cairn, three replicas, CPU" "Kafka, three replicas, CPU" "<= 0.25"
  # The three brokers share one disk, and each writes small batches twice.
  keep "disk, a sixth of its rate" "$(median "disk, rate" | awk '{ print $1 / 6 }')" MiB/s
  compare "a sixth of the disk's rate" "disk, a sixth of its rate" "Kafka, three replicas, rate" "-"
}

failover() { # broker, topic
  local kill leader waited
  topics "$1" --create --topic "$2" --partitions 1 --replication-factor 3
  if [ "$1" = Kafka ]; then kill="$KAFKA kill {} KILL"; else kill="kill -9 \$(cat $scratch/pid-{})"; fi
  read -r leader waited < <("$PYTHON" benches/peers/next_acknowledgement.py "$(address_of "$1")" "$2" "$kill")
  keep "$1, next acknowledgement" "$waited" s
  if [ "$1" = Kafka ]; then "$KAFKA" resume "$leader"; else start_broker "$leader"; fi
  sleep 5
  topics "$1" --delete --topic "$2"
}

row_failover() {
  local round
  for round in $(seq "$rounds"); do failover Kafka "one-$round"; failover Cairn "one-$round"; done
}
summary_failover() {
  compare "leader killed, librdkafka's next acknowledgement" "Cairn, next acknowledgement" "Kafka, next acknowledgement" "<= 1 s"
}

kafka_address=$("$KAFKA" start --brokers 3 --port "${KAFKA_PORT:-19092}" | tail -n 1)
for number in 1 2 3; do start_broker "$number"; done
for _ in $(seq 100); do "$cairn" --broker 127.0.0.1:19501 cluster status >/dev/null 2>&1 && break; sleep 0.1; done
echo "warm-up, not counted:"
produce Kafka warm-up
: >"$scratch/report"
for row in $rows; do echo "$row:"; "row_$row"; done
for row in $rows; do "summary_$row"; done
