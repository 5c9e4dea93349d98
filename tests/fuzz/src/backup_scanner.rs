//! Fuzzes the scan of a segment during a backup: its indexes and its result must not depend on the chunk size.

use thalweg_cli::backup::scanner::Scanner;

pub fn run(bytes: &[u8]) {
    let scan = |chunk_bytes: usize| {
        let mut scanner = Scanner::new(0);
        bytes.chunks(chunk_bytes).for_each(|chunk| scanner.push(chunk));
        scanner.finish()
    };
    assert_eq!(scan(7), scan(usize::MAX));
}
