#![no_main]
#![allow(dead_code, reason = "the API tests use the rest of these modules")]

#[path = "../../../node/tests/dynamo/support/hostile.rs"]
mod hostile;
#[path = "../../../node/tests/dynamo/support/memory.rs"]
mod memory;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| hostile::run(bytes, 2 << 20));
