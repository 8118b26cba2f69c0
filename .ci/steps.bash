# shellcheck shell=bash
# Sourced by the test scripts: named steps with their seconds, and one list of skips for a whole run.

# shellcheck source=.ci/env.bash
. .ci/env.bash
export CRESSET_TEST_DATA=${CRESSET_TEST_DATA:-$(cd .. && pwd)/shared}

failed=() times=() beside=() failure_excerpts=()
owns_skips=
if [ -z "${CRESSET_SKIPS:-}" ]; then
  CRESSET_SKIPS=$(mktemp)
  export CRESSET_SKIPS
  owns_skips=yes
fi

# step NAME COMMAND...: a failure is remembered, and later steps still run.
step() {
  local start=$SECONDS status=0 skips
  skips=$(mktemp)
  echo "== $1"
  CRESSET_SKIPS=$skips "${@:2}" || status=$?
  record_step "$1" $status $((SECONDS - start)) "$skips"
}

# step_beside NAME COMMAND...: the same in the background, for a step that mostly waits. `finish` prints its output.
step_beside() {
  local log
  log=$(mktemp)
  : >"$log.skips"
  (
    start=$SECONDS status=0
    CRESSET_SKIPS=$log.skips "${@:2}" >"$log" 2>&1 </dev/null || status=$?
    echo $status $((SECONDS - start)) >"$log.result"
  ) &
  beside+=("$! $log $1")
}

record_step() { # NAME STATUS SECONDS FILE_OF_SKIPS
  local outcome=ok
  [ ! -s "$4" ] || outcome="$(sort -u "$4" | wc -l) skipped"
  cat "$4" >>"$CRESSET_SKIPS"
  rm -f "$4"
  [ "$2" -eq 0 ] || { outcome=FAILED; failed+=("$1"); }
  echo "== $1: $outcome, $3 s"
  times+=("$(printf '%6d s  %-10s  %s' "$3" "$outcome" "$1")")
  [ "$2" -eq 0 ]
}

# Hosts keep only the end of a long log, so `finish` repeats where a step in the background failed: the lines up to its
# first FAILED, or else its last lines.
excerpt_failure() { # NAME LOG
  echo "== where $1 failed"
  sed '/FAILED/q' "$2" | tail -n 30 | cut -c 1-300
}

wait_for_steps() {
  local one pid log name status seconds
  for one in "${beside[@]}"; do
    read -r pid log name <<<"$one"
    # Bash forgets the status of an ended child when a later child gets its process id, so a file has it. A killed step has no file.
    [ -s "$log.result" ] || wait "$pid" || true
    status=1 seconds=0
    [ ! -s "$log.result" ] || read -r status seconds <"$log.result"
    echo "== $name (beside the other steps)"
    cat "$log"
    record_step "$name" "$status" "$seconds" "$log.skips" || failure_excerpts+=("$(excerpt_failure "$name" "$log")")
    rm -f "$log" "$log.result"
  done
  beside=()
}

# Ends the script with a table of its steps. The outermost script also lists the skips.
finish() {
  wait_for_steps
  [ ${#failure_excerpts[@]} -eq 0 ] || printf '%s\n' "${failure_excerpts[@]}"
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
