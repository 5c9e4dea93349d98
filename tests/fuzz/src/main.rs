//! libFuzzer around one target, the one that `THALWEG_FUZZ` names. `scripts/dev/fuzz` builds and runs it.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use thalweg_fuzz::TARGETS;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let wanted = std::env::var("THALWEG_FUZZ").unwrap_or_default();
    let found = TARGETS.iter().find(|(name, _)| *name == wanted);
    found.unwrap_or_else(|| panic!("THALWEG_FUZZ={wanted} is no target")).1
});

fuzz_target!(|data: &[u8]| TARGET(data));
