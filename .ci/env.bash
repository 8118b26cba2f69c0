# shellcheck shell=bash
# Source this to build and run as `make test` does: the same target directory, libraries and programs, so that nothing is compiled twice.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/cresset/target}
export CRESSET_BIN=${CRESSET_BIN:-$CARGO_TARGET_DIR/debug}
# Tests start thousands of processes, and each would first collect CPU jitter. The kernel seeds them instead.
export AWS_LC_SYS_NO_JITTER_ENTROPY=1

cresset_ci=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[[ :$PATH: == *":$cresset_ci/bin:"* ]] || export PATH=$cresset_ci/bin:/usr/lib/ccache:$PATH
if cresset_rocksdb=$("$cresset_ci/prebuilt" path rocksdb); then export ROCKSDB_LIB_DIR=$cresset_rocksdb; fi
if cresset_jemalloc=$("$cresset_ci/prebuilt" path jemalloc); then export JEMALLOC_OVERRIDE=$cresset_jemalloc/libjemalloc_pic.a; fi
unset cresset_ci cresset_rocksdb cresset_jemalloc
