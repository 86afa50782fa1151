# shellcheck shell=bash disable=SC2154 # check.sh sets $tools and $work.
# Installs PostgreSQL, Kafka Connect and Debezium's connector. Source check.sh first.

# Puts the connector into $tools/debezium. Adds PostgreSQL's programs, `run-postgres` and `connect-distributed.sh` to PATH.
install_debezium() {
  maven_packages connect tests/interop/frameworks/connect/pom.xml
  maven_packages debezium tests/interop/manual/debezium/pom.xml

  # Kafka's Maven artifacts lack the scripts of its distribution.
  mkdir -p "$work/bin"
  cat >"$work/bin/connect-distributed.sh" <<EOF
#!/bin/sh
exec java -cp '$tools/connect/*' org.apache.kafka.connect.cli.ConnectDistributed "\$@"
EOF
  chmod +x "$work/bin/connect-distributed.sh"
  cp tests/interop/manual/run-postgres "$work/bin"

  # Debian keeps the server's programs off the PATH.
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || need initdb postgresql
  local postgres=(/usr/lib/postgresql/*/bin)
  PATH=$work/bin:${postgres[-1]}:$PATH
  export JAVA_TOOL_OPTIONS="-Xmx1g -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djava.io.tmpdir=$work"
}
