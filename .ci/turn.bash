# shellcheck shell=bash
# Sourced by the scripts that rotate their checks.

if [[ ! ${CRESSET_TURN:-0} =~ ^(0|[1-9][0-9]*|all)$ ]]; then
  echo "error: CRESSET_TURN must be a number or 'all', not '$CRESSET_TURN'" >&2
  exit 2
fi

current_turn() {
  echo "${CRESSET_TURN:-$(git rev-list --count HEAD 2>/dev/null || echo 0)}"
}

# is_turn INDEX COUNT: whether this commit runs that one of COUNT entries. The same commit gets the same one, so that a failure can
# be repeated.
is_turn() {
  local turn
  turn=$(current_turn)
  [ "$turn" = all ] || [ $((turn % $2)) -eq "$1" ]
}
