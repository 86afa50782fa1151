# shellcheck shell=bash
# Runs one scenario of a check of tables (.ci/lib/table_checks). The logs stay in target/CHECK/SCENARIO.
# shellcheck source=.ci/lib/containers.sh
source .ci/lib/containers.sh
# shellcheck source=.ci/lib/stores.sh
source .ci/lib/stores.sh

run_scenario() {
  local check=${0##*/} known logs
  install_stores
  install_table_readers
  find_programs
  isolate_with_bridge
  export PYTHONPATH=.ci/lib:tests/interop/frameworks:tests/interop/manual
  read -ra known < <("$python" -m table_checks "$check")
  require_listed "${known[@]}"
  logs=$target/$check/${scenario:?choose from ${known[*]}}
  rm -rf "$logs"
  mkdir -p "$logs"
  echo "TEST_SEED=${TEST_SEED:=$SRANDOM}"
  "$python" -m table_checks "$check" "$scenario" --programs "$bin" --scratch "$work" --logs "$logs" --tools "$tools" --seed "$TEST_SEED"
}
