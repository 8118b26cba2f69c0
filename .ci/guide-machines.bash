# What the blocks of a guide find: machines that are folders, each with a software token of its own, and hubs in the background.
# Sourced by .ci/guides. docs/contributing/manual.md lists what guides may use.

set -eEuo pipefail
. "$ROOT/.ci/env.bash"
export PATH=$CRESSET_BIN:$PATH
module=${CRESSET_SOFTHSM:-/usr/lib/softhsm/libsofthsm2.so}
[ -f "$module" ] || { echo "the guides use SoftHSM 2 (apt install softhsm2)"; exit 1; }
mkdir "$SCRATCH/exchange" "$SCRATCH/here"
desk_port=$(cresset-testnet ports 1)
exec 3>&1 # the log, also while a block's output goes into `printed`
cp "${CRESSET_EARLIER:-$ROOT/deploy/config}/cresset.toml" "$SCRATCH/example.toml"

# With CRESSET_EARLIER, the programs in that folder found the consortium and enrol its hubs. Then all but hub-ee upgrade.
earlier=${CRESSET_EARLIER:-}

begin() {
  guide=$1 started=$SECONDS
  if [[ -n $earlier && $guide != found-a-consortium.md && $guide != join.md ]]; then upgrade_hubs; fi
}

upgrade_hubs() {
  local place
  earlier=
  for place in hub-at hub-fr hub-lu hub-pt; do
    machine $place
    stop_hub
    start_hub
  done
}

programs() { # the folder with the programs of this machine
  if [[ -n $earlier || (-n ${CRESSET_EARLIER:-} && $home == */hub-ee) ]]; then echo "$CRESSET_EARLIER"; else echo "$CRESSET_BIN"; fi
}

end() { echo "== $guide: $((SECONDS - started)) s"; }

run_block() { # GUIDE LINE MACHINE...: at each machine; where we are if none is named
  local place
  for place in "${@:3}"; do
    machine "$place"
    as_here "$1.$2" "$3" >"$SCRATCH/here/$1"
    run_here "$1"
  done
  if [ $# -eq 2 ]; then
    as_here "$1.$2" "" >"$SCRATCH/here/$1"
    run_here "$1"
  fi
}

run_here() { # GUIDE
  if [ -f "$SCRATCH/printed" ]; then mv "$SCRATCH/printed" "$SCRATCH/before"; fi
  source "$SCRATCH/here/$1" >"$SCRATCH/printed" 2>&1
  cat "$SCRATCH/printed"
}

fails_block() { # GUIDE LINE: where we are, and the last command must fail
  as_here "$1.$2" "" >"$SCRATCH/here/$1"
  if source "$SCRATCH/here/$1" >"$SCRATCH/printed" 2>&1; then
    echo "docs/guides/$1:$2: this block must fail, and does not"
    exit 1
  fi
  cat "$SCRATCH/printed"
}

shown_block() { # GUIDE LINE: the last block printed exactly this; `...` stands for anything, a time for any time
  [ -z "$earlier" ] || return 0 # the manual shows what this release prints
  if ! python3 - "$SCRATCH/blocks/$1.$2" "$SCRATCH/printed" <<'END'; then
import re, sys
shown, printed = (open(name).read().strip() for name in sys.argv[1:])
time = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"
expected = ".*?".join(time.join(map(re.escape, re.split(time, part))) for part in shown.split("..."))
sys.exit(not re.fullmatch(expected, printed, re.DOTALL))
END
    if [ -d "$SCRATCH/shown" ]; then
      cp "$SCRATCH/printed" "$SCRATCH/shown/$1.$2"
      return
    fi
    echo "docs/guides/$1:$2: the block before printed something else than what is shown here"
    exit 1
  fi
}

write_block() { # FILE GUIDE LINE MACHINE...
  local place
  for place in "${@:4}"; do
    machine "$place"
    as_here "$2.$3" "$4" >"$1"
  done
}

# The text of a block as this machine needs it. It is written for the first of several machines: that one's name, and the country that the
# name ends with (in capitals), become this one's.
as_here() { # BLOCK FIRST
  local here first=$2 changes=()
  here=$(basename "$PWD")
  if [ -n "$first" ] && [ "$first" != "$here" ]; then
    changes+=(-e "s/\b$first\b/$here/g")
    if [[ $first == hub-* ]]; then changes+=(-e "s/\b$(country "$first")\b/$(country "$here")/g"); fi
  fi
  # Clients name the hub whose national side they call; a hub itself opens its own.
  local hub
  for hub in "$SCRATCH"/hub-*/; do
    if [ -d "$hub" ]; then changes+=(-e "s/\b$(basename "$hub")\.example:8443/127.0.0.1:$(cut -d' ' -f3 "$hub/ports")/g"); fi
  done
  sed "${changes[@]}" -e "s#/usr/lib/softhsm/libsofthsm2.so#$module#" -e "s/[a-z0-9.-]*:7443/127.0.0.1:$port/g" \
    -e "s/0\.0\.0\.0:8443/127.0.0.1:$national_port/g" -e "s/[a-z0-9.-]*:7480/127.0.0.1:$desk_port/g" \
    -e 's/{ source = "prompt" }/{ source = "file", path = "pin" }/' "$SCRATCH/blocks/$1"
}

country() { tr '[:lower:]' '[:upper:]' <<<"${1#hub-}"; }

# The innermost frame that is a guide's own text: functions of this file fail on behalf of the line that called them.
failed() { # COMMAND
  local frame
  # `yes` in a process substitution always ends with a broken pipe.
  [ "$1" != "yes yes" ] || exit 0
  cat "$SCRATCH/printed" >&3 || true
  [ ! -f hub.log ] || tail -n 20 hub.log >&3
  for ((frame = 1; frame < ${#BASH_SOURCE[@]}; frame++)); do
    if [[ ${BASH_SOURCE[frame]} == "$SCRATCH"/here/* ]]; then
      echo "docs/guides/$(basename "${BASH_SOURCE[frame]}"):${BASH_LINENO[frame - 1]}: failed at $(basename "$PWD"): $1" >&3
      break
    fi
  done
  exit 1
}
trap 'failed "$BASH_COMMAND"' ERR

machine() { # NAME: go there; the first time it gets a folder, an empty token and free ports
  home=$SCRATCH/$1
  if [ ! -d "$home" ]; then
    mkdir -m 700 "$home"
    ln -s ../exchange "$home/exchange"
    (umask 077 && printf guide-pin >"$home/pin")
    mkdir "$home/tokens"
    printf 'directories.tokendir = %s/tokens\nlog.level = ERROR\n' "$home" >"$home/token.conf"
    cresset-testnet ports 3 >"$home/ports"
  fi
  read -r port metrics_port national_port <"$home/ports"
  export SOFTHSM2_CONF=$home/token.conf
  cd "$home"
}

# What analysts have on their machines: a Python with the client that their guide needs.
python() { "$PYTHON" "$@"; }

# The programs, with the answers that a person would type.
cresset-pki() {
  case "$1 ${2:-}" in
    "init "* | "token init") "$(programs)/cresset-pki" "$@" --so-pin-file pin --pin-file pin ;;
    "found "*)
      local role
      for role in $(sed -n 's/^officers = //p' "$2" | tr -d '[]",') issuing root; do
        (umask 077 && mkdir -p "consortium/$role" && printf 'pin-%s' "$role" >"consortium/$role/pin")
      done
      "$(programs)/cresset-pki" "$@" --so-pin-file pin --pin-file pin
      ;;
    "invite "*) "$(programs)/cresset-pki" "$@" | sed -n "/^cresset1:/w $SCRATCH/${2%.example}.invitation" ;;
    "continue "*)
      local file
      for file in "$SCRATCH"/*.code; do
        if [ -f "$file" ]; then set -- "$@" --code "$(cat "$file")"; fi
      done
      "$(programs)/cresset-pki" "$@" < <(yes yes)
      ;;
    "token doctor") "$(programs)/cresset-pki" "$@" --pin-file pin ;;
    "ceremony sign" | "roster sign" | "roster endorse" | "issuing certify") "$(programs)/cresset-pki" "$@" --yes ;;
    *) "$(programs)/cresset-pki" "$@" ;;
  esac
}
cresset() {
  if [ "$1 ${2:-}" = "hub join" ]; then
    start_join "${@:4}"
    return
  fi
  if [ "$1 ${2:-} ${3:-}" = "hub enrol request" ]; then set -- "$@" --so-pin-file pin; fi
  if [ "$1 ${2:-}" = "roster consent" ]; then second_operator "$@"; fi
  if [ "$1 ${2:-} ${3:-}" = "review plan approve" ] || [[ $* == "inbox approve --cause second-person:"* ]]; then
    as_somebody_else "$@"
    return
  fi
  "$(programs)/cresset" --config "$home/cresset.toml" "$@"
}

prepare_applicant() { # COUNTRY: a hub before it joins, and the officers' copies of its act
  local officer
  cresset-pki ceremony id ../officer-1/consortium.id | sed -n 3,6p >consortium.id
  for officer in ../officer-*/; do echo "$1 designates a hub." >"$officer/$(basename "$home").pdf"; done
  configure_hub
  sed -i "s/^token = .*/$(grep '^token = ' "$ROOT/deploy/config/cresset.toml")/" cresset.toml
}

start_join() { # OPTION...: `hub join` waits in the background, and its code is left where the officers' `continue` finds it
  "$(programs)/cresset" --config "$home/cresset.toml" hub join "$(cat "$home.invitation")" "$@" --so-pin-file pin <<<yes >join.log 2>&1 &
  echo $! >join.pid
  eventually 60 grep -qE "^(Waiting|Next|error):" join.log
  cat join.log
  sed -n 's/^Your code: //p' join.log | grep . >"$home.code"
}

finish_join() {
  rm "$home.code"
  wait "$(cat join.pid)"
  cat join.log
}

second_operator() { # who says the same first, and is told to wait: exit code 3
  as_somebody_else "$@" || [ $? -eq 3 ]
}

as_somebody_else() { # another Unix user (so guides run as root)
  setpriv --reuid 65534 --inh-caps=+dac_override --ambient-caps=+dac_override cresset --config "$home/cresset.toml" "$@"
}

configure_hub() { # the example that `cresset hub init` writes, and what an editor does to it; beforehand, so that nothing lands outside
  sed -e "s#/usr/lib/softhsm/libsofthsm2.so#$module#" -e 's/{ label = "cresset" }/{ label = "'"$(basename "$home")"'" }/' \
    -e "s#^pin = .*#pin = { source = \"file\", path = \"$home/pin\" }#" -e "s#\"/var/lib/cresset\([\"/]\)#\"$home/data\1#" \
    -e "s|^# listen = \[.*|listen = [\"127.0.0.1:$port\"]|" -e "s|^# listen = \"127.0.0.1:9464.*|listen = \"127.0.0.1:$metrics_port\"|" \
    -e "s|^# socket = .*|socket = \"$home/api.sock\"|" "$SCRATCH/example.toml" >cresset.toml
}

start_hub() { # what `systemctl start cresset` does
  "$(programs)/cresset" --config "$home/cresset.toml" run >>hub.log 2>&1 &
  echo $! >hub.pid
  eventually 60 hub_answers
}

stop_hub() { # what `systemctl stop cresset` does
  kill "$(cat hub.pid)"
  wait "$(cat hub.pid)" || true
}

hub_answers() { cresset status >/dev/null 2>&1; }

audit_hubs() { # HUB...: both verifiers pass what these hubs export
  local place bundles=() period
  # The hubs go on logging between the exports, so a later bundle has leaves that an earlier one lacks. The audited period
  # therefore ends before the first export, and after everything that the guide did.
  period=(--until "$(date +%s)")
  sleep 1
  for place in "$@"; do
    machine "$place"
    cresset audit export "$home/audited.tar" || [ $? -eq 3 ]
    bundles+=("$home/audited.tar")
  done
  cresset-audit replay "${bundles[@]}" --consortium "$SCRATCH/officer-1/consortium.id" "${period[@]}" --require signed-only
  "$ROOT/.ci/verifier-python" -m cresset_verify "${bundles[@]}" --consortium "$SCRATCH/officer-1/consortium.id" "${period[@]}" ||
    [ $? -eq 10 ]
}

refused() { # COMMAND...: it must fail; `! COMMAND` would end no run
  if "$@"; then return 1; fi
}

eventually() { # SECONDS COMMAND...: until it succeeds; a busy machine gets two minutes more
  local deadline=$((SECONDS + $1 + 120))
  shift
  until "$@"; do
    if ((SECONDS >= deadline)); then return 1; fi
    sleep 0.2
  done
}
