//! Fuzzes the custom metadata of a remote segment, which may override the keys of its objects.

pub fn run(data: &[u8]) {
    thalweg_tiered::layout::testing::check_custom_metadata(data);
}
