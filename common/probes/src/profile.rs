//! The properties of a program that depend on its Cargo profile.

/// Whether the program is unoptimized. Only the profile `release` omits debug assertions.
const IS_UNOPTIMIZED: bool = cfg!(debug_assertions);

/// The text of `--version`. The scripts that refuse an unoptimized program look for its suffix.
pub const VERSION: &str = if IS_UNOPTIMIZED {
    concat!(
        env!("CARGO_PKG_VERSION"),
        " (unoptimized build, many times slower than a release)"
    )
} else {
    env!("CARGO_PKG_VERSION")
};

/// The warning that an unoptimized program shows at its start and in the console.
pub const WARNING: Option<&str> = if IS_UNOPTIMIZED {
    Some(
        "This is an unoptimized build, which is many times slower than a release. \
         To get an optimized one, pass RELEASE=1 to make.",
    )
} else {
    None
};

/// The stack size of threads that process requests, in bytes. Unoptimized code needs more than
/// Rust's default of 2 MiB.
pub const STACK_BYTES: usize = if IS_UNOPTIMIZED { 16 << 20 } else { 2 << 20 };

/// Logs [`WARNING`] if the program is unoptimized.
pub fn log_warning() {
    if let Some(warning) = WARNING {
        tracing::warn!("{warning}");
    }
}
