# shellcheck shell=bash
# Sourced by the test scripts: where `make` builds, where the programs under test are, and which shard runs.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/cresset/target}
export CRESSET_BIN=${CRESSET_BIN:-$CARGO_TARGET_DIR/debug}

# nextest_partition NAME: prints nextest's option for CRESSET_SHARD, such as 2/3, and counts the other tests as skipped.
nextest_partition() {
  [ -z "${CRESSET_SHARD:-}" ] || echo "$1 outside shard $CRESSET_SHARD" >>"${CRESSET_SKIPS:-/dev/stderr}"
  echo "--partition=count:${CRESSET_SHARD:-1/1}"
}
