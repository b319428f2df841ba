//! The `kv-operator` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(kv_operator::main().code())
}
