# shellcheck shell=bash
# The base of every check in .ci/extended.d. A check starts in the repository's root, installs its tools, and calls `isolate`.
#
# `isolate` starts the script again without a network, so the lines before it run twice. The functions of this file allow that.
# Prefix any other download or build with `outside`.
# shellcheck source=.ci/lib/common.sh
source .ci/lib/common.sh
umask 022 # Some servers run as nobody.
export CAIRN_PROFILE='' PYTHONDONTWRITEBYTECODE=1
# A broker warns about unknown CAIRN_ variables, and a nested script needs its own scratch directory.
export -n CAIRN_BIN CAIRN_ARCHIVE CHECK_SCRATCH IS_ISOLATED
need curl curl jq jq python3 python3-venv

scenario=${1:-}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$(realpath -m "${TOOLS_DIR:-$target/tools}")
CHECK_SCRATCH=${CHECK_SCRATCH:-$(mktemp -d)}
work=$CHECK_SCRATCH/work
install -d "$CHECK_SCRATCH" "$work"
: >"$work/last-attempt.log"
started=()
declare -A pid

# outside COMMAND...: runs the command only before the isolation. Its files in $work remain, but its variables do not.
outside() { [ -n "${IS_ISOLATED:-}" ] || "$@"; }

# Stops the processes of `start`, the newest first. After a failure, prints the end of each log and keeps the files.
clean_up() {
  local status=$? index
  for ((index = ${#started[@]} - 1; index >= 0; index--)); do
    if [ "$status" -eq 0 ]; then stop "${started[index]}"; else stop "${started[index]}" KILL; fi
  done
  # Containers can write until their process namespace ends, so the outer script handles the files.
  [ -z "${IS_ISOLATED:-}" ] || return 0
  if [ "$status" -eq 0 ]; then
    rm -rf "$CHECK_SCRATCH"
  else
    tail -n 15 "$work"/*.log >&2 || true
    echo "the check's files are in $CHECK_SCRATCH" >&2
  fi
}
trap clean_up EXIT

# Lets other checks install their tools.
end_installation() { [ -z "${INSTALL_LOCK:-}" ] || flock --unlock "$INSTALL_LOCK"; }

# build_apart NAME: makes Cargo build in $target/NAME. A background step must hold no lock that other steps wait for, such as that of
# the test build.
build_apart() {
  end_installation
  export CARGO_TARGET_DIR=$target/$1
}

# Continues the check with its own loopback network, mounts, processes and /tmp. Nothing that it starts there can be reached from
# the host, or outlive the check.
isolate() {
  if [ -z "${IS_ISOLATED:-}" ]; then
    local namespaces=(--net --mount --pid --fork --kill-child --mount-proc)
    [ "$(id -u)" = 0 ] || namespaces+=(--map-root-user)
    need ip iproute2 unshare util-linux
    unshare "${namespaces[@]}" true || fail "this check creates namespaces: run it as root, in a virtual machine or a privileged container"
    end_installation
    IS_ISOLATED=1 CHECK_SCRATCH=$CHECK_SCRATCH CAIRN_BIN=${CAIRN_BIN:-} CAIRN_ARCHIVE=${CAIRN_ARCHIVE:-} \
      unshare "${namespaces[@]}" "$0" "$scenario"
    exit
  fi
  export no_proxy='*' CARGO_NET_OFFLINE=true
  ip link set lo up
  # Java resolves the host's name.
  printf '127.0.0.1 %s\n' localhost "$HOSTNAME" >"$CHECK_SCRATCH/hosts"
  mount --bind "$CHECK_SCRATCH/hosts" /etc/hosts
  replace_tmp
}

# The new /tmp is on the scratch directory's disk. It keeps the entries of the old one that the check needs, such as a checkout.
replace_tmp() {
  local entry
  install -d -m 1777 "$CHECK_SCRATCH/tmp"
  while read -r entry; do
    if [ -d "$entry" ]; then mkdir "$CHECK_SCRATCH$entry"; elif [ -f "$entry" ]; then touch "$CHECK_SCRATCH$entry"; else continue; fi
    mount --rbind "$entry" "$CHECK_SCRATCH$entry"
  done < <(
    printf '%s\n' "$(env)" "$(git count-objects -v)" "$work" "$target" "$tools" "$CAIRN_BIN" "$CAIRN_ARCHIVE" |
      grep -oP '(^|[=: ])\K/tmp/[^/:]+' | sort -u
  )
  mount --rbind "$CHECK_SCRATCH/tmp" /tmp
  export TMPDIR=/tmp
}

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

# install_once NAME COMMAND...: runs the command with an empty $tools/NAME, unless it has already succeeded with the same
# arguments. The contents of an argument that is a file count too.
install_once() {
  local argument stamp
  stamp=$(for argument in "${@:2}"; do if [ -f "$argument" ]; then cat "$argument"; else echo "$argument"; fi; done | sha256sum)
  ! grep -qsxF "$stamp" "$tools/$1/installed" || return 0
  rm -rf "${tools:?}/$1"
  "${@:2}"
  echo "$stamp" >"$tools/$1/installed"
}

# unpack NAME PACKAGE...: unpacks Debian packages and their missing dependencies into $tools/NAME, and sets $root to it.
# Unlike an installation, this starts no service.
unpack() {
  root=$tools/$1
  install_once "$1" download_packages "${@:2}"
}

download_packages() {
  local archive
  mkdir -p "$root/archives/partial"
  apt-get update -qq
  apt-get install -qq -y --download-only --reinstall --no-install-recommends -o Debug::NoLocking=true \
    -o "Dir::Cache::archives=$root/archives" "$@"
  for archive in "$root"/archives/*.deb; do dpkg -x "$archive" "$root"; done
}

# Moves $root to a path that every user can read, which $tools need not be. Call it after `isolate`.
share_root() {
  mkdir "$work/packages"
  mount --bind "$root" "$work/packages"
  root=$work/packages
}

# python_packages NAME REQUIREMENT...: installs Python packages into $tools/NAME, and sets $python to its interpreter.
python_packages() {
  python=$tools/$1/bin/python
  install_once "$1" create_venv "python$(<.python-version)" "$tools/$1" "${@:2}"
}

# create_venv INTERPRETER DIRECTORY REQUIREMENT...
create_venv() {
  "$1" -m venv "$2"
  "$python" -m pip install --quiet --disable-pip-version-check --no-compile "${@:3}"
}

# conda_packages NAME PACKAGE...: installs packages from conda-forge into $tools/NAME, and adds their programs to PATH.
conda_packages() {
  command -v micromamba >/dev/null || fail "this check installs ${*:2} with micromamba: install micromamba first"
  install_once "$1" micromamba create -y -q -p "$tools/$1" -c conda-forge "${@:2}"
  PATH=$tools/$1/bin:$PATH
}

# maven_packages NAME POM: copies the POM's dependencies into $tools/NAME.
maven_packages() {
  install_once "$1" mvn --quiet --batch-mode -f "$2" dependency:copy-dependencies -DoutputDirectory="$tools/$1" -DincludeScope=runtime
}

# Sets $bin to the directory of the programs. .ci/extended supplies them, and a check that runs directly makes a development build.
find_programs() {
  [ -n "${CAIRN_BIN:-}" ] || cargo build --locked
  bin=$(realpath "${CAIRN_BIN:-$target/debug}")
  CAIRN_BIN=$bin
}

# Sets $CAIRN_ARCHIVE to a result of deploy/build-archive.
find_archive() {
  [ -n "${CAIRN_ARCHIVE:-}" ] || .ci/extended.d/programs
  CAIRN_ARCHIVE=$(realpath "${CAIRN_ARCHIVE:-$target/programs/archive}")
}

# Copies the lines that belong to the scenario: every Nth line for a name that ends in KofN, and otherwise all.
select_part() {
  if [[ $scenario =~ ([0-9]+)of([0-9]+)$ ]]; then sed -n "${BASH_REMATCH[1]}~${BASH_REMATCH[2]}p"; else cat; fi
}

# require_listed SCENARIO...: fails unless .ci/extended.steps has these scenarios of the check.
require_listed() {
  local name
  for name in "$@"; do
    grep -qP "^${0##*/}/(\S+,)?\Q$name\E[, ]" .ci/extended.steps || fail "add the scenario ${0##*/}/$name to .ci/extended.steps"
  done
}

# build_tests PROGRAM: builds the Rust test program for `run_tests`.
build_tests() {
  local package=tests
  [ "$1" != sim ] || package=tests/sim
  outside link_tests "$1" "$work/tests"
  # As many threads as .cargo/config.toml sets.
  test_command=(env --chdir "$package" "RUST_TEST_THREADS=${RUST_TEST_THREADS:-5}" "$(readlink "$work/tests")")
}

# run_tests PATTERN [FLAG...]: runs the scenario's part of the tests whose names match the Perl pattern. The tests start
# the programs in $CAIRN_BIN, or else those of the test build.
run_tests() {
  local names
  mapfile -t names < <("${test_command[@]}" --list "${@:2}" | sed -n 's/: test$//p' | grep -P "$1" | select_part)
  [ "${#names[@]}" -gt 0 ] || fail "no test matches $1"
  CAIRN_BIN=${CAIRN_BIN:+$(realpath -m "$CAIRN_BIN")} "${test_command[@]}" --nocapture --exact "${@:2}" "${names[@]}"
}
