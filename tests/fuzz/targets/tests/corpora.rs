//! Runs the fuzz targets on every corpus file and on thousands of seeded mutations of them. No
//! input may cause a panic, violate an invariant, or exceed the time and memory limits.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kv_fuzz_targets::{TARGETS, Target};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The number of mutated inputs per target.
const MUTANTS_PER_TARGET: usize = 4000;
/// The maximum length of a mutated input in bytes.
const LEN_MAX: usize = 16 * 1024;
/// The CPU time limit per input. Ordinary inputs take microseconds.
const CPU_MAX: Duration = Duration::from_secs(2);
/// The address space limit in bytes. An allocation sized by an untrusted length aborts the process.
const MEMORY_MAX: u64 = 2 << 30;
/// The maximum total size of all corpora in bytes.
const CORPORA_MAX: u64 = 300 * 1024;

/// Returns the corpus directory. It is resolved at run time, because checkouts can share binaries.
fn corpora() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    PathBuf::from(manifest).join("../corpus")
}

/// Returns a target's corpus sorted by file name, so that every run generates the same inputs.
fn corpus(target: &Target) -> BTreeMap<String, Vec<u8>> {
    let folder = corpora().join(target.name);
    let listed = std::fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    listed
        .map(|entry| {
            let path = entry.expect("a readable folder").path();
            let name = path
                .file_name()
                .expect("a name")
                .to_string_lossy()
                .into_owned();
            let bytes = std::fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            (name, bytes)
        })
        .collect()
}

fn cpu_time() -> Duration {
    let spent = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        spent.tv_sec.unsigned_abs(),
        u32::try_from(spent.tv_nsec).unwrap_or(0),
    )
}

fn run(target: &Target, input: &[u8], from: &str) {
    let begin = cpu_time();
    let caught = std::panic::catch_unwind(|| target.run(input));
    let took = cpu_time() - begin;
    assert!(
        caught.is_ok(),
        "{}: an input derived from {from} panics: {}",
        target.name,
        escaped(input)
    );
    assert!(
        took < CPU_MAX,
        "{}: an input derived from {from} takes {took:?}: {}",
        target.name,
        escaped(input)
    );
}

fn escaped(input: &[u8]) -> String {
    input.escape_ascii().to_string()
}

/// Applies one random mutation: changes a bit or byte, truncates, repeats a slice, or inserts
/// random bytes or a slice of another input.
fn mutate(input: &mut Vec<u8>, other: &[u8], random: &mut ChaCha8Rng) {
    let at = |len: usize, random: &mut ChaCha8Rng| random.random_range(0..=len);
    match random.random_range(0..8) {
        0 if !input.is_empty() => {
            let offset = random.random_range(0..input.len());
            input[offset] ^= 1 << random.random_range(0..8);
        }
        1 if !input.is_empty() => {
            let offset = random.random_range(0..input.len());
            input[offset] = *[0, 1, 0x7f, 0x80, 0xff, b'"', b'(', b'{', b' ']
                .get(random.random_range(0..9))
                .unwrap_or(&0);
        }
        2 => input.truncate(at(input.len(), random)),
        3 => drop(input.drain(..at(input.len(), random))),
        4 => {
            let (a, b) = (at(input.len(), random), at(input.len(), random));
            let piece = input[a.min(b)..a.max(b)].to_vec();
            let offset = at(input.len(), random);
            input.splice(offset..offset, piece);
        }
        // Many copies of a short slice reveal superlinear costs.
        6 => {
            let offset = at(input.len(), random);
            let end = input.len().min(offset + random.random_range(1..24));
            let copies = input[offset..end].repeat(random.random_range(2..400));
            input.splice(offset..offset, copies);
        }
        5 => {
            let (a, b) = (at(other.len(), random), at(other.len(), random));
            let offset = at(input.len(), random);
            let end = at(input.len(), random).max(offset);
            input.splice(offset..end, other[a.min(b)..a.max(b)].to_vec());
        }
        _ => {
            let piece: Vec<u8> = (0..random.random_range(1..9))
                .map(|_| random.random())
                .collect();
            let offset = at(input.len(), random);
            input.splice(offset..offset, piece);
        }
    }
    input.truncate(LEN_MAX);
}

#[test]
fn corpora_and_mutated_inputs_pass() {
    let before = getrlimit(Resource::As);
    let bound = Rlimit {
        current: Some(MEMORY_MAX),
        ..before
    };
    setrlimit(Resource::As, bound).expect("the limit can be lowered");
    for (number, target) in TARGETS.iter().enumerate() {
        let files = corpus(target);
        assert!(
            files.len() >= 3,
            "{}: the corpus has only {} files",
            target.name,
            files.len()
        );
        for (name, bytes) in &files {
            run(target, bytes, name);
        }
        let files: Vec<(&String, &Vec<u8>)> = files.iter().collect();
        let mut random = ChaCha8Rng::seed_from_u64(number as u64);
        for count in 0..MUTANTS_PER_TARGET {
            let (name, bytes) = files[count % files.len()];
            let mut input = bytes.clone();
            for _ in 0..random.random_range(1..5) {
                let other = files[random.random_range(0..files.len())].1;
                mutate(&mut input, other, &mut random);
            }
            run(target, &input, name);
        }
    }
}

#[test]
fn corpora_are_small_and_match_fuzz_targets() {
    let mut bytes = 0;
    for folder in std::fs::read_dir(corpora()).expect("corpora") {
        let folder = folder.expect("a folder");
        let name = folder.file_name().to_string_lossy().into_owned();
        assert!(
            name == "operation" || TARGETS.iter().any(|target| target.name == name),
            "no target {name}"
        );
        for file in std::fs::read_dir(folder.path()).expect("a corpus") {
            bytes += file.and_then(|file| file.metadata()).expect("a file").len();
        }
    }
    assert!(bytes < CORPORA_MAX, "the corpora have {bytes} bytes");
    let manifest = corpora().join("../Cargo.toml");
    let manifest = std::fs::read_to_string(manifest).expect("a manifest");
    for target in TARGETS {
        let path = format!("path = \"fuzz_targets/{}.rs\"", target.name);
        assert!(
            manifest.contains(&path),
            "{} has no fuzz target",
            target.name
        );
    }
}
