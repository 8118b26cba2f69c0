# shellcheck shell=bash
# Sourced by the test scripts: named steps with their seconds, and one list of skips for a whole run.

# shellcheck source=.ci/env.bash
. .ci/env.bash
export CRESSET_TEST_DATA=${CRESSET_TEST_DATA:-$(cd .. && pwd)/shared}

failed=() times=()
owns_skips=
if [ -z "${CRESSET_SKIPS:-}" ]; then
  CRESSET_SKIPS=$(mktemp)
  export CRESSET_SKIPS
  owns_skips=yes
fi

# step NAME COMMAND...: a failure is remembered, and later steps still run.
step() {
  local name=$1 start=$SECONDS status=0 outcome=ok
  shift
  echo "== $name"
  "$@" || { status=1 outcome=FAILED; failed+=("$name"); }
  echo "== $name: $outcome, $((SECONDS - start)) s"
  times+=("$(printf '%6d s  %-6s  %s' $((SECONDS - start)) $outcome "$name")")
  return $status
}

# Ends the script with a table of its steps. The outermost script also lists the skips.
finish() {
  if [ -n "$owns_skips" ]; then
    echo "skipped: $(sort -u "$CRESSET_SKIPS" | wc -l)"
    sort -u "$CRESSET_SKIPS" | sed 's/^/  /'
    rm -f "$CRESSET_SKIPS"
  fi
  [ ${#times[@]} -le 1 ] || printf '%s\n' "${times[@]}"
  echo "${0##*/}: $SECONDS s"
  [ ${#failed[@]} -eq 0 ] && exit 0
  echo "failed: ${failed[*]}"
  exit 1
}
