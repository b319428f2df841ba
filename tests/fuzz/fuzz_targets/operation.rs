#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // A case with parts of megabytes takes seconds, so only a few cases have them.
    let part_bytes_max = if bytes.ends_with(&[0xa5]) {
        2 << 20
    } else {
        32 << 10
    };
    kv_fuzz_targets::operations::run(bytes, part_bytes_max);
});
