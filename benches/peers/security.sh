#!/usr/bin/env bash
# Measures Cairn with security enabled, with Kafka's producer-perf and consumer-perf over TLS and SCRAM-SHA-512.
#
#   benches/peers/security.sh [RECORDS] [ROUNDS] [ROW…]     rows: throughput quotas
#
#   throughput  Cairn beside Apache Kafka. Both have the same certificate and 10,000 ACLs, and the user is not a superuser. Kafka
#               does not sync, so Cairn runs with durability=async and also with its default, fsync. Each round gives one ratio.
#   quotas      The rate of a producer and a consumer that exceed their byte quotas on Cairn, divided by the quota.
#
# CAIRN_BIN names the directory with cairn and cairn-broker (target/release). The data goes below CAIRN_BENCH_DIR (target).
# QUOTA_MIB (10) is the quota in MiB/s, and QUOTA_SECONDS (32) is how long each client runs at it.
set -euo pipefail
cd "$(dirname "$0")/../.."
KAFKA=tests/interop/kafka/launcher.py
records=${1:-500000}
rounds=${2:-3}
shift $(($# < 2 ? $# : 2))
rows=${*:-throughput quotas}
bin=${CAIRN_BIN:-${CARGO_TARGET_DIR:-target}/release}
scratch=$(realpath "$(mktemp -d "${CAIRN_BENCH_DIR:-target}/security.XXXXXX")")
unset "${!CAIRN_@}"
export CAIRN_PROFILE='' LC_ALL=C
clients=$scratch/security/clients
password=only-for-this-benchmark
quota_mib=${QUOTA_MIB:-10}
quota_seconds=${QUOTA_SECONDS:-32}
grpc_address=127.0.0.1:19635
kafka_internal=127.0.0.1:19640
declare -A address=([Cairn]=127.0.0.1:19632 [Kafka]=127.0.0.1:19642) pid

export KAFKA_PEER_DIR=$scratch/kafka

finish() {
  "$KAFKA" stop || true
  [ -z "${pid[Cairn]:-}" ] || kill "${pid[Cairn]}" || true
  wait
  rm -rf "$scratch"
}
trap finish EXIT

fail() { echo "$1" >&2; exit 1; }

cairn() {
  "$bin/cairn" --broker "$grpc_address" --ca-file "$clients/ca.pem" --username admin --password-file "$clients/admin.password" \
    "$@" >/dev/null
}

# Runs one of Kafka's tools as a superuser and prints its output.
administer() { # broker, tool, arguments…
  local connection=(--bootstrap-server "$kafka_internal")
  [ "$1" = Kafka ] || connection=(--bootstrap-server "${address[Cairn]}" --command-config "$clients/java.properties")
  "$KAFKA" tool "$2" "${connection[@]}" "${@:3}"
}

start_cairn() {
  "$bin/cairn" security init "$scratch/security" --hosts localhost >/dev/null
  "$bin/cairn-broker" --data-dir "$scratch/data" --security-dir "$scratch/security/broker-1" --listen-grpc "$grpc_address" \
    --listen-kafka "${address[Cairn]}" --listen-internal off --listen-http off --group-initial-rebalance-delay-ms 0 \
    >"$scratch/log" 2>&1 &
  pid[Cairn]=$!
  for _ in $(seq 300); do cairn topic list 2>/dev/null && return; sleep 0.1; done
  fail "Cairn's broker did not start: $(cat "$scratch/log")"
}

# Kafka's internal listeners have no authentication, so the anonymous user is its superuser.
start_kafka() {
  local listeners=PLAINTEXT://$kafka_internal,SECURE://${address[Kafka]} port=${kafka_internal#*:}
  cat "$scratch"/security/broker-1/server.{key,pem} >"$scratch/keystore.pem"
  "$KAFKA" start --port "$port" --set "listeners=$listeners,CONTROLLER://127.0.0.1:$((port + 1))" \
    --set "advertised.listeners=$listeners" \
    --set listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL \
    --set ssl.keystore.type=PEM --set "ssl.keystore.location=$scratch/keystore.pem" --set sasl.enabled.mechanisms=SCRAM-SHA-512 \
    --set 'listener.name.secure.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;' \
    --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer --set super.users=User:ANONYMOUS \
    --set log.segment.delete.delay.ms=0 >/dev/null
  pid[Kafka]=$("$KAFKA" pids | cut -d ' ' -f 2)
}

# Creates the user `bench`, who may use the topics and groups whose names begin with `bench-`.
create_user() { # broker
  administer "$1" configs --alter --entity-type users --entity-name bench --add-config "SCRAM-SHA-512=[password=$password]" >/dev/null
  administer "$1" acls --add --allow-principal User:bench --producer --consumer --topic bench- --group bench- \
    --resource-pattern-type prefixed >/dev/null
}

# Adds 10,000 ACLs: ten principals, including the user, may read and write 250 literal topics and 250 prefixes.
create_acls() { # broker
  local pattern arguments count
  for pattern in literal prefixed; do
    mapfile -t arguments < <(seq -f "--topic=bench-$pattern-%.0f" 250; seq -f '--allow-principal=User:team-%.0f' 9)
    administer "$1" acls --add --allow-principal User:bench --operation Read --operation Write "${arguments[@]}" \
      --resource-pattern-type "$pattern" >/dev/null
  done
  count=$(administer "$1" acls --list | grep -c principal=)
  [ "$count" -ge 10000 ] || fail "$1 lists only $count ACLs"
}

# Each of the two clients prints its rate in MiB/s, and fails unless it has moved every record.
produce() { # broker, topic, records
  "$KAFKA" tool producer-perf --topic "$2" --num-records "$3" --record-size 1024 --throughput -1 \
    --command-config "$scratch/bench.properties" --command-property bootstrap.servers="${address[$1]}" acks=all |
    tee "$scratch/producer.out" | tail -n 1 | sed -n "s/^$3 records sent.*(\([0-9.]*\) MB\/sec).*/\1/p" | grep . ||
    fail "producer-perf failed on $1"
}
consume() { # broker, topic, records
  # Column 5 is the number of records, and column 9 the rate without the time to join the group.
  "$KAFKA" tool consumer-perf --bootstrap-server "${address[$1]}" --topic "$2" --group "$2-$SRANDOM" --num-records "$3" \
    --timeout 60000 --command-config "$scratch/bench.properties" |
    tail -n 1 | awk -F ', *' -v records="$3" '$5 >= records { print $9 }' | grep . || fail "consumer-perf failed on $1"
}

cpu_ticks() { awk '{ print $14 + $15 }' "/proc/${pid[$1]}/stat"; }

measure() { # broker, produce | consume, topic, name
  local before rate cpu
  sync -f "$scratch"
  before=$(cpu_ticks "$1")
  rate=$("$2" "$1" "$3" "$records")
  cpu=$(awk "BEGIN { print ($(cpu_ticks "$1") - $before) / $(getconf CLK_TCK) / ($records * 1024 / 1e9) }")
  printf '  %-24s %8.1f MiB/s %6.2f CPU s/GB\n' "$4" "$rate" "$cpu"
  echo "$rate $cpu" >>"$scratch/figures/$4"
}

round_Kafka() { # topic
  administer Kafka topics --create --topic "$1" --partitions 16 >/dev/null
  measure Kafka produce "$1" "Kafka produce"
  measure Kafka consume "$1" "Kafka consume"
  administer Kafka topics --delete --topic "$1"
}

round_Cairn() { # topic
  cairn topic create "$1" --partitions 16 --config durability=async
  measure Cairn produce "$1" "Cairn produce, async"
  measure Cairn consume "$1" "Cairn consume"
  cairn topic delete "$1" --yes
  cairn topic create "$1-synced" --partitions 16 --config durability=fsync
  measure Cairn produce "$1-synced" "Cairn produce, fsync"
  cairn topic delete "$1-synced" --yes
}

# Prints the median and the range of the rounds' ratios.
compare() { # Cairn's figure, Kafka's figure
  local column titles=([1]=throughput [2]="CPU per GB")
  for column in 1 2; do
    paste "$scratch/figures/$1" "$scratch/figures/$2" | awk -v c="$column" '{ print $c / $(c + 2) }' | sort -g |
      awk -v title="$1, ${titles[column]}" '{ r[NR] = $1 } END {
        printf "%-34s %.2f x Kafka (%.2f to %.2f)\n", title, (r[int((NR + 1) / 2)] + r[int(NR / 2) + 1]) / 2, r[1], r[NR] }'
  done
}

row_throughput() {
  local round broker order
  start_kafka
  create_user Kafka
  for broker in Kafka Cairn; do create_acls "$broker"; done
  mkdir "$scratch/figures"
  echo "warm-up, not counted:"
  records=$((2 * records)) round_Kafka bench-warm-up
  rm "$scratch"/figures/*
  for round in $(seq "$rounds"); do
    echo "round $round:"
    if ((round % 2)); then order=(Cairn Kafka); else order=(Kafka Cairn); fi
    for broker in "${order[@]}"; do "round_$broker" "bench-$round"; done
  done
  "$KAFKA" stop
  compare "Cairn produce, async" "Kafka produce"
  compare "Cairn produce, fsync" "Kafka produce"
  compare "Cairn consume" "Kafka consume"
}

# The rates include the burst that a quota allows at the start, and the time that the producer takes to connect.
row_quotas() {
  local client rate count=$((quota_mib * 1024 * quota_seconds))
  cairn topic create bench-quota --partitions 4
  cairn quota set --user bench "producer_byte_rate=${quota_mib}MiB" "consumer_byte_rate=${quota_mib}MiB"
  for client in produce consume; do
    rate=$("$client" Cairn bench-quota "$count")
    awk -v title="Cairn $client, over its quota" -v rate="$rate" -v quota="$quota_mib" -v mib=$((count / 1024)) \
      'BEGIN { printf "%-34s %.3f x quota (%.2f of %d MiB/s for %.0f s)\n", title, rate / quota, rate, quota, mib / rate }'
  done
  # producer-perf reports every 5 s. Its first report contains the burst and the connection, and its last is the total.
  grep 'records sent' "$scratch/producer.out" | sed '1d; $d' | awk -v quota="$quota_mib" '{ mib += $1 / 1024; seconds += $1 / $4 } END {
    if (NR) printf "%-34s %.3f x quota (for %.0f s)\n", "Cairn produce, after the first 5 s", mib / seconds / quota, seconds }'
  administer Cairn configs --alter --entity-type users --entity-name bench \
    --delete-config producer_byte_rate,consumer_byte_rate >/dev/null
}

start_cairn
create_user Cairn
sed -E "s/username=\"[^\"]*\"/username=\"bench\"/; s/password=\"[^\"]*\"/password=\"$password\"/" "$clients/java.properties" \
  >"$scratch/bench.properties"
for row in $rows; do "row_$row"; done
echo "finished in $SECONDS s"
