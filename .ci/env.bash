# shellcheck shell=bash
# Source this to build and run as `make` does: the same target directory, RocksDB and programs, so that nothing is compiled twice.

cresset_cache=${XDG_CACHE_HOME:-$HOME/.cache}/cresset
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cresset_cache/target}
export CRESSET_BIN=${CRESSET_BIN:-$CARGO_TARGET_DIR/debug}
