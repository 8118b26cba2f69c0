# shellcheck shell=bash disable=SC2154 # the test sets `work`
# Verifies a release with the commands of the manual, for test-signing and test-release. Source it in the checkout's root.

checkout=$PWD

fail() {
  echo "FAILED: $1" >&2
  exit 1
}

manual_block() { # NAME: the code block with the marker `release=NAME`
  sed -n "/^\`\`\`sh release=$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$checkout"/docs/{install,contributing/release}.md | grep . ||
    fail "the manual has no block release=$1"
}

# Without -e, as in the reader's shell: the block itself must stop at a bad signature.
run_block() { # NAME DIRECTORY
  local commands path=$PATH
  commands=$(manual_block "$1") || exit

  # The block for Debian 12 must work with the system's own OpenSSL.
  [[ $1 != *-openssl ]] || path=$work/bin:$PATH
  (cd "$2" && PATH=$path bash -c "$commands")
}

# Sets `verifiers` to the manual's blocks that can run here.
find_verifiers() {
  local libraries openssl=openssl
  verifiers=(verify-python)

  .ci/prebuilt install openssl
  if libraries=$(.ci/prebuilt path openssl); then openssl=$libraries/../bin/openssl; fi
  openssl=${CRESSET_OPENSSL:-$openssl}
  if [[ $("$openssl" list -signature-algorithms) != *ML-DSA-87* ]]; then
    echo 'SKIPPED: verifying with OpenSSL, which must be 3.5 or newer; set CRESSET_OPENSSL'
    echo 'the test of release signatures needs OpenSSL 3.5' >>"${CRESSET_SKIPS:-/dev/null}"
    return
  fi

  mkdir "$work/bin"
  ln -s "$(realpath "$(command -v "$openssl")")" "$work/bin/openssl"
  verifiers+=(verify-openssl)
}

flip_bit() { # FILE
  local offset=$(($(stat -c %s "$1") / 2)) byte
  byte=$(od -An -tu1 -j $offset -N1 "$1")
  printf '%b' "\\x$(printf %02x $((byte ^ 1)))" | dd of="$1" bs=1 seek=$offset conv=notrunc status=none
}

must_verify() { # DIRECTORY
  local verifier
  for verifier in "${verifiers[@]}"; do
    run_block "$verifier" "$1" | grep -x 'Release verified' >/dev/null || fail "$verifier refuses the release"
  done
}

must_not_verify() { # DIRECTORY CHANGE
  local verifier said
  for verifier in "${verifiers[@]}"; do
    if said=$(run_block "$verifier" "$1" 2>&1) || [[ $said == *'Release verified'* ]]; then fail "$verifier accepts $2"; fi
  done
}

check_verification() { # DIRECTORY with a release, its public keys and the manual's Python environment
  local file
  must_verify "$1"

  for file in "$1"/cresset* "$1"/SHA256SUMS*; do
    flip_bit "$file"
    must_not_verify "$1" "a changed ${file##*/}"
    flip_bit "$file"
  done

  must_verify "$1"
  echo "ok: ${verifiers[*]}: the release verifies, and not after one changed byte in any of its files"
}
