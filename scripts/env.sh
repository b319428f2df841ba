# Defines the locations and the functions that scripts share. Source this file; do not run it.

RINGKV_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# Downloads and build output live outside the clone, so that several clones share them.
RINGKV_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/ringkv
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RINGKV_CACHE/target}
export RINGKV_ROOT RINGKV_CACHE CARGO_TARGET_DIR

# Selects the build of the programs that tests run, and sets RINGKV_BIN to its directory.
# RINGKV_PROFILE is `dev`, which reuses the build of the Rust tests, or `release`, which is shipped.
# If RINGKV_BIN is already set, nothing is built.
build_programs_under_test() {
  export RINGKV_PROFILE=${RINGKV_PROFILE:-dev}
  local directory
  case $RINGKV_PROFILE in
    # Unoptimized code needs more stack than the default of 2 MiB per thread.
    dev) directory=debug && export RUST_MIN_STACK=16777216 ;;
    release) directory=release ;;
    *) echo "RINGKV_PROFILE must be dev or release." >&2; exit 64 ;;
  esac
  [ -n "${RINGKV_BIN:-}" ] || "$RINGKV_ROOT/scripts/build" "test-$RINGKV_PROFILE"
  export RINGKV_BIN=${RINGKV_BIN:-$CARGO_TARGET_DIR/$directory}
}
