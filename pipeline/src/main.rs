//! The `kv-pipeline` program.

fn main() -> std::process::ExitCode {
    kv_pipeline::cli::main()
}
