# shellcheck shell=bash
# Sourced by the test scripts: named steps with their seconds, and one list of skips for a whole run.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/cresset/target}
export CRESSET_BIN=${CRESSET_BIN:-$CARGO_TARGET_DIR/release}
export CRESSET_TEST_DATA=${CRESSET_TEST_DATA:-$(cd .. && pwd)/shared}

failed=()
owns_skips=
if [ -z "${CRESSET_SKIPS:-}" ]; then
  CRESSET_SKIPS=$(mktemp)
  export CRESSET_SKIPS
  owns_skips=yes
fi

# step NAME COMMAND...: a failure is remembered, and later steps still run.
step() {
  local name=$1 start=$SECONDS
  shift
  echo "== $name"
  if "$@"; then
    echo "== $name: ok, $((SECONDS - start)) s"
  else
    echo "== $name: FAILED, $((SECONDS - start)) s"
    failed+=("$name")
    return 1
  fi
}

# Ends the script. The outermost script lists the skips.
finish() {
  if [ -n "$owns_skips" ]; then
    echo "skipped: $(sort -u "$CRESSET_SKIPS" | wc -l)"
    sort -u "$CRESSET_SKIPS" | sed 's/^/  /'
    rm -f "$CRESSET_SKIPS"
  fi
  echo "${0##*/}: $SECONDS s"
  [ ${#failed[@]} -eq 0 ] && exit 0
  echo "failed: ${failed[*]}"
  exit 1
}
