# shellcheck shell=bash
# The jobs of CI. `.ci/run`, `make test-system` and the hosted workflows all read this table; `.ci/run-jobs` carries it out.

# shellcheck source=.ci/turn.bash
. .ci/turn.bash

job_names=()
declare -A job_stage=() job_turn=() job_packages=() job_command=()

# job NAME STAGE TURN PACKAGES COMMAND
#
# STAGE   source    needs no build, and runs first
#         tests     runs Rust tests, alone, because Cargo locks the target directory
#         compiler  keeps the processors busy, and so runs with a low priority beside the hubs
#         hubs      runs the built programs, and often waits for them
# TURN    `always`, or the turns of the rotation in which it runs, with commas between them
# shellcheck disable=SC2034 # read by the scripts that source this file
job() {
  job_names+=("$1")
  job_stage[$1]=$2 job_turn[$1]=$3 job_packages[$1]=$4 job_command[$1]=$5
}

# It shares no factor with the number of long scenarios, so that each of those gets a turn.
rotation_length=9

# Prints the jobs that this commit runs.
jobs_in_turn() {
  local name turn
  for name in "${job_names[@]}"; do
    for turn in ${job_turn[$name]//,/ }; do
      if [ "$turn" = always ] || is_turn "$turn" $rotation_length; then
        echo "$name"
        break
      fi
    done
  done
}

# Other sources than Debian's often provide these two, and their packages then conflict.
npm=$(command -v npm >/dev/null || echo npm)
qemu=$(command -v qemu-storage-daemon >/dev/null || echo qemu-system-common)
clients="python3-aiosmtpd gpg gpg-agent curl"
servers="$clients postgresql squid"
site="mkdocs python3-pymdownx"
token_packages=$(testnet/cluster/tokens --packages)
both_verifiers="CRESSET_VERIFIER_PYTHON=\$PWD/.ci/verifier-python"

job lint            source   always "$npm"                  "./.ci/lint"
job deny            source   always ""                      "./.ci/deny"
job tooling         source   always "$site"                 "./.ci/test-tooling"
job test            tests    always "$clients"              "make --no-print-directory test"
job slow-tests      tests    always "$servers"              "./.ci/test-slow"
job stress-tests    tests    7      ""                      "$both_verifiers ./.ci/rust-tests stress"
job postgres-store  tests    always "postgresql"            "./.ci/test-postgres"
job clippy          compiler always ""                      "make --no-print-directory clippy"
job rustdoc         compiler 0      ""                      "make --no-print-directory docs"
job fuzz-check      compiler 1      ""                      "make --no-print-directory fuzz-check"
job long-scenarios  hubs     2,6    "$servers"              "./.ci/scenarios long"
job guides          hubs     always "$servers jq"           "./.ci/guides"
job console         hubs     3      "$npm chromium"         "./.ci/test-console"
job torture         hubs     4      "$qemu e2fsprogs"       "./.ci/torture"
job postgres-hub    hubs     5      "postgresql jq"         "DEMO=0 testnet/cluster/postgres"
job tokens          hubs     8      "$token_packages"       "testnet/cluster/tokens"
job documents       hubs     2,5    ""                      "python3 -B testnet/clients/hostile_documents.py"
job lake            hubs     1      ""                      "./.ci/test-lake"
job simulator       hubs     8      ""                      "./.ci/simulate"
job short-scenarios hubs     always "$servers"              "$both_verifiers ./.ci/scenarios short"
job model           hubs     always "postgresql"            "./.ci/test-model"
job canaries        hubs     always "$clients"              "./.ci/test-canaries"
job interfaces      hubs     always ""                      "./.ci/bench-interfaces --check"
job pilot           hubs     always ""                      "./.ci/verifier-python -B testnet/clients/pilot_day.py"
job oracle          hubs     always "bind9 unbound"         "./.ci/oracle && python3 -B testnet/clients/resolvers_agree.py"
job scenarios       hubs     always "$servers suricata"     "$both_verifiers ./.ci/scenarios always"
