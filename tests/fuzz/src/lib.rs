//! Fuzz targets for everything that parses untrusted bytes. Each is a module whose `run` takes any bytes, and
//! panics if it finds a bug. `scripts/dev/fuzz` runs them under libFuzzer, which needs a separate build and takes
//! hours. The ordinary tests run each target on corrupted samples.

use arbitrary::{Arbitrary, Unstructured};

macro_rules! targets {
    ($($name:ident),* $(,)?) => {
        $(mod $name;)*
        /// Every target by its name.
        pub const TARGETS: &[(&str, fn(&[u8]))] = &[$((stringify!($name), $name::run)),*];
    };
}

targets! {
    acl,
    authentication,
    aws_profile,
    backup_scanner,
    balancer_message,
    batch,
    checkpoint,
    checkpoint_files,
    cold_request,
    commit,
    compressed_stream,
    control_message,
    dump_log,
    etcd_response,
    fetch_request,
    frame,
    generated_message,
    group_record,
    group_request,
    index,
    java_properties,
    load_payload,
    load_response,
    message_set,
    metadata_log,
    metadata_record,
    old_format,
    produce_request,
    recovery,
    remote_chunk_index,
    remote_custom_metadata,
    remote_log_metadata,
    remote_manifest,
    reset_plan,
    s3_response,
    snapshot,
    subscription,
    transaction_record,
    verify,
    wire,
}

/// Interprets the input as structured values, for a target that needs several.
fn parts<'a, T: Arbitrary<'a>>(data: &'a [u8]) -> Option<T> {
    T::arbitrary_take_rest(Unstructured::new(data)).ok()
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::path::{Path, PathBuf};

    use super::*;

    const ROUNDS: u64 = 400;
    const INPUT_BYTES_MAX: usize = 2048;

    /// SplitMix64.
    struct Random(u64);

    impl Random {
        fn below(&mut self, bound: usize) -> usize {
            self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut x = self.0;
            x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            (x ^ (x >> 31)) as usize % bound.max(1)
        }
    }

    /// Sample files of the formats that are parsed, both Kafka's and Thalweg's.
    fn samples() -> Vec<Vec<u8>> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut found = vec![std::fs::read(root.join("config/server.properties")).unwrap()];
        let mut folders = vec![
            root.join("engine/tests/fixtures"),
            root.join("broker/kraft/tests/fixtures"),
            root.join("broker/tiered/tests/fixtures"),
        ];
        while let Some(folder) = folders.pop() {
            let mut entries: Vec<PathBuf> =
                std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
            entries.sort();
            for path in entries {
                match path.is_dir() {
                    true => folders.push(path),
                    false => found.push(std::fs::read(path).unwrap()),
                }
            }
        }
        found.retain(|sample| !sample.is_empty());
        found
    }

    /// A slice of a sample with a few bytes changed. It is prefixed with random bytes, which some targets use
    /// to select a mode.
    fn input(samples: &[Vec<u8>], random: &mut Random) -> Vec<u8> {
        let sample = &samples[random.below(samples.len())];
        let start = if random.below(2) == 0 { 0 } else { random.below(sample.len()) };
        let end = (start + 1 + random.below(INPUT_BYTES_MAX)).min(sample.len());
        let mut input: Vec<u8> = (0..random.below(4)).map(|_| random.below(256) as u8).collect();
        input.extend(&sample[start..end]);
        for _ in 0..random.below(6) {
            let at = random.below(input.len());
            input[at] = [0, 1, 0x7f, 0xff, random.below(256) as u8][random.below(5)];
        }
        input
    }

    #[test]
    fn no_target_fails_on_damaged_samples() {
        let samples = samples();
        let first: u64 =
            std::env::var("THALWEG_FIRST_SEED").map_or(0, |seed| seed.parse().expect("it is a number"));
        for (name, run) in TARGETS {
            for seed in first..first + ROUNDS {
                let input = input(&samples, &mut Random(seed));
                let done = catch_unwind(AssertUnwindSafe(|| run(&input)));
                assert!(done.is_ok(), "{name}, seed {seed}: {}", input.escape_ascii());
            }
        }
    }

    #[test]
    fn a_target_that_panics_is_noticed() {
        let run: fn(&[u8]) = |data| assert!(data.len() > 9000);
        assert!(catch_unwind(|| run(&input(&samples(), &mut Random(1)))).is_err());
    }
}
