# shellcheck shell=bash
# Sourced by the test scripts: where `make` builds, and where the programs under test are.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/cresset/target}
export CRESSET_BIN=${CRESSET_BIN:-$CARGO_TARGET_DIR/debug}
