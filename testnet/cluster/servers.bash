# shellcheck shell=bash
# Sourced by the tests in this directory: installs real servers, runs them on loopback, and stops them when the test ends.
#
#   $ROOT         the repository
#   $CRESSET_BIN  the programs under test, also on PATH
#   $WORK         a new directory; removed after a success, kept after a failure or with KEEP=1

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck source=.ci/env.bash
source "$ROOT/.ci/env.bash"
export PATH=$CRESSET_BIN:$PATH
SERVERS=${CRESSET_SERVERS:-$HOME/.cache/cresset/servers}
WORK=$(mktemp -d "${TMPDIR:-/tmp}/cresset-${0##*/}.XXXXXX")
# Servers that refuse to run as root must reach their directories.
chmod 755 "$WORK"
declare -A server_pids=()
exit_commands=()

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# from_debian PACKAGE...
from_debian() { "$ROOT/.ci/setup" "$@"; }

# from_conda NAME PACKAGE...: installs from conda-forge, once, and prints the prefix. Programs are in its bin/.
from_conda() {
  local prefix=$SERVERS/$1
  shift
  if [ "$(cat "$prefix/ready" 2>/dev/null)" != "$*" ]; then
    command -v micromamba >/dev/null || fail "micromamba is needed to install $* from conda-forge"
    rm -rf "$prefix"
    mkdir -p "$SERVERS"
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$@" >&2 || return
    echo "$*" > "$prefix/ready"
  fi
  echo "$prefix"
}

# from_pypi NAME PACKAGE...: installs from PyPI, once, and prints the environment's Python.
from_pypi() { "$ROOT/.ci/python-client" "$@"; }

# Prints a loopback port that is free and that no other test gets.
free_port() { cresset-testnet ports 1; }

# hubs_up OPTION...: founds and starts hubs with these options of `cresset-testnet up`. They stop when the test ends.
hubs_up() {
  on_exit cresset-testnet down --dir "$WORK/net" --keep
  cresset-testnet up --json --dir "$WORK/net" "$@" >"$WORK/net.json" 2>"$WORK/up.log" || fail "$(cat "$WORK/up.log")"
}

# hub_value COUNTRY FILTER: prints a part of a hub's description, such as `.urls.national`. Needs jq.
hub_value() { jq -er --arg country "$1" ".hubs[] | select(.country == \$country) | $2" "$WORK/net.json"; }

# hub COUNTRY ACTION...: an action of `cresset-testnet hub`, such as `kill`, `start` or `configure`.
hub() { cresset-testnet hub --dir "$WORK/net" "$@" >/dev/null; }

# cresset_at COUNTRY ARGUMENT...: runs `cresset` with a hub's configuration and token.
cresset_at() {
  local variables
  mapfile -t variables < <(hub_value "$1" '.environment | to_entries[] | "\(.key)=\(.value)"')
  env "${variables[@]}" cresset --config "$(hub_value "$1" .config)" "${@:2}"
}

# start NAME COMMAND...: runs a server in a process group of its own. Its output is appended to $WORK/NAME.log.
start() {
  local name=$1
  shift
  setsid "$@" </dev/null >>"$WORK/$name.log" 2>&1 &
  server_pids[$name]=$!
}

# start_unprivileged NAME COMMAND...: the same, as `nobody` if this is root. `unprivileged_dir` makes its directories.
start_unprivileged() {
  local name=$1
  shift
  if [ "$(id -u)" -eq 0 ]; then set -- setpriv --reuid nobody --regid nogroup --clear-groups env HOME="$WORK" "$@"; fi
  start "$name" "$@"
}

# unprivileged_dir DIRECTORY...: creates directories and hands them, with their contents, to the user of `start_unprivileged`.
unprivileged_dir() {
  mkdir -p "$@"
  [ "$(id -u)" -ne 0 ] || chown -R nobody:nogroup "$@"
}

# pid_of NAME
pid_of() { echo "${server_pids[$1]}"; }

# wait_for WHAT SECONDS COMMAND...: repeats a command until it succeeds, and ends the test at the deadline.
wait_for() {
  local what=$1 deadline=$((SECONDS + $2))
  shift 2
  until "$@" >"$WORK/wait_for.out" 2>&1; do
    ((SECONDS < deadline)) || fail "timed out waiting for $what: $(tail -n 5 "$WORK/wait_for.out")"
    sleep 0.2
  done
}

# listens PORT: for `wait_for`.
listens() { (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# stop NAME [SIGNAL]: signals the server's process group (default TERM), and kills what is left after 30 seconds.
stop() {
  local pid=${server_pids[$1]:-} deadline=$((SECONDS + 30))
  [ -n "$pid" ] || return 0
  unset "server_pids[$1]"
  kill -s "${2:-TERM}" -- "-$pid" 2>/dev/null || true
  kill -s CONT -- "-$pid" 2>/dev/null || true
  while kill -0 "$pid" 2>/dev/null && ((SECONDS < deadline)); do sleep 0.1; done
  kill -s KILL -- "-$pid" 2>/dev/null || true
  wait "$pid" 2>/dev/null || true
}

# on_exit COMMAND...: runs when the test ends, last first, before the servers stop. Use this instead of `trap`.
on_exit() { exit_commands=("$(printf '%q ' "$@")" "${exit_commands[@]}"); }

# make_certificate NAME: $WORK/NAME.pem and NAME.key for NAME.example and loopback, issued by $WORK/ca.pem.
make_certificate() {
  local request=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2)
  [ -e "$WORK/ca.pem" ] || "${request[@]}" -subj "/CN=Test authority" -keyout "$WORK/ca.key" -out "$WORK/ca.pem" 2>>"$WORK/openssl.log"
  "${request[@]}" -subj "/CN=$1.example" -CA "$WORK/ca.pem" -CAkey "$WORK/ca.key" -keyout "$WORK/$1.key" -out "$WORK/$1.pem" \
    -addext "basicConstraints=critical,CA:FALSE" -addext "subjectAltName=DNS:$1.example,IP:127.0.0.1" 2>>"$WORK/openssl.log"
}

# start_postgres NAME [SETTING=VALUE...]: one PostgreSQL server without replication. Sets POSTGRES_URL.
start_postgres() {
  local name=$1 port bin
  shift
  from_debian postgresql
  bin=$(postgres_bin)
  port=$(free_port)
  unprivileged_dir "$WORK/$name"
  # shellcheck disable=SC2016 # The inner shell expands these.
  start_unprivileged "$name" bash -c 'cd "$1" && "$0/initdb" -D data -U cresset -A trust -E UTF8 --no-sync && shift &&
    exec "$0/postgres" -D data "$@"' "$bin" "$WORK/$name" -h 127.0.0.1 -p "$port" -k "" --max_connections=400 "${@/#/--}"
  on_exit stop "$name" INT
  wait_for "PostgreSQL" 120 "$bin/pg_isready" -h 127.0.0.1 -p "$port" -U cresset -d postgres
  # shellcheck disable=SC2034 # For the caller.
  POSTGRES_URL=postgresql://cresset@127.0.0.1:$port/postgres
}

# Prints the directory of the newest installed PostgreSQL.
postgres_bin() { printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1; }

clean_up() {
  local status=$? command name
  for command in "${exit_commands[@]}"; do eval "$command" || true; done
  for name in "${!server_pids[@]}"; do stop "$name"; done
  if [ "$status" -eq 0 ] && [ -z "${KEEP:-}" ]; then rm -rf "$WORK"; else echo "logs and data are in $WORK" >&2; fi
  exit "$status"
}
trap clean_up EXIT
trap 'exit 130' INT TERM
