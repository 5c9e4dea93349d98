//! Parses the input as a properties file: each setting must parse to the same value after it is written as
//! Java would write it.

use thalweg_engine_core::format::java_properties::{decode, escape};

pub fn run(bytes: &[u8]) {
    for property in decode(bytes).unwrap_or_default() {
        let mut file = String::from("key=");
        escape(&property.value, &mut file);
        let read = decode(file.as_bytes()).unwrap_or_default();
        assert_eq!(read[0].value, property.value);
    }
}
