# Sets the locations that all scripts share. Source this file; do not run it.

RINGKV_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# Downloads and build output live outside the clone, so that several clones share them.
RINGKV_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/ringkv
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RINGKV_CACHE/target}
export RINGKV_ROOT RINGKV_CACHE CARGO_TARGET_DIR
