# Defines the locations and the functions that scripts share. Source this file; do not run it.

RINGKV_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# Downloads and build output live outside the clone, so that several clones share them.
RINGKV_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/ringkv
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RINGKV_CACHE/target}
export RINGKV_ROOT RINGKV_CACHE CARGO_TARGET_DIR

# build_programs_under_test [PROGRAM...]: builds the shipped programs and those that are named.
#
# It selects the build of the programs that tests run, and sets RINGKV_BIN to its directory.
# RINGKV_PROFILE is `dev`, which reuses the build of the Rust tests, or `release`, which is shipped.
# If RINGKV_BIN is already set, nothing is built.
build_programs_under_test() {
  export RINGKV_PROFILE=${RINGKV_PROFILE:-dev}
  local directory
  case $RINGKV_PROFILE in
    dev) directory=debug ;;
    release) directory=release ;;
    *) echo "RINGKV_PROFILE must be dev or release." >&2; exit 64 ;;
  esac
  [ -n "${RINGKV_BIN:-}" ] || "$RINGKV_ROOT/scripts/build" "$RINGKV_PROFILE" kv-node kv-operator kv-pipeline "$@"
  export RINGKV_BIN=${RINGKV_BIN:-$CARGO_TARGET_DIR/$directory}
}
