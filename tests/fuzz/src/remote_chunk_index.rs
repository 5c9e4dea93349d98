//! Fuzzes the chunk sizes in the manifest of a compressed remote segment.

pub fn run(data: &[u8]) {
    thalweg_tiered::layout::testing::check_chunk_sizes(data);
}
