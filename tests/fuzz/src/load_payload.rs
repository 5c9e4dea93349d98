//! Parses the input as the load generator's `--record-size` and as its `--payload-file`.

use thalweg_loadgen_traffic::payload::{Delimiter, PayloadFile, Sizes};

pub fn run(bytes: &[u8]) {
    if let Ok(sizes) = String::from_utf8_lossy(bytes).parse::<Sizes>() {
        assert!((sizes.min()..=sizes.max()).contains(&sizes.draw(bytes.len() as u64)));
    }
    let first_byte = bytes.first().map(|byte| Delimiter::Bytes(vec![*byte]));
    for delimiter in [None, first_byte] {
        if let Ok(file) = PayloadFile::split(bytes.to_vec(), delimiter.as_ref()) {
            assert!(file.sizes().zip(0..).all(|(size, number)| size > 0 && file.value(number).len() == size));
            if let Ok(keyed) = file.with_keys(b"\t") {
                assert!(keyed.key(0).is_some_and(|key| !key.contains(&b'\t')) && !keyed.value(0).is_empty());
            }
        }
    }
}
