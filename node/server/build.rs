//! Lets the programs find a shared RocksDB library that is outside the system's directories, such
//! as the one that `scripts/rocksdb` installs from conda-forge.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if let Ok(directory) = env::var("ROCKSDB_LIB_DIR")
        && env::var_os("ROCKSDB_STATIC").is_none()
    {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}");
    }
}
