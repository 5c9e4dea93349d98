//! Fuzzes the manifest of a remote segment: as it is, and as well-formed JSON with any numbers.

use thalweg_tiered::layout::testing;

pub fn run(data: &[u8]) {
    testing::check_manifest(data);
    let Some((chunk, file, index, is_encrypted)) = crate::parts::<(u32, u32, [u32; 2], bool)>(data) else {
        return;
    };
    let (overhead, encryption) = if is_encrypted { (28, r#"{"dataKey":"","aad":""}"#) } else { (0, "null") };
    let (chunk, file) = (u64::from(chunk >> (file % 32)), u64::from(file >> 1));
    let (stored, last) = (chunk + overhead, file.saturating_sub(1) % chunk.max(1) + 1 + overhead);
    let [first, second] = index.map(|size| size >> (size % 32));
    let json = format!(
        r#"{{"version":"1","compression":false,"encryption":{encryption},"chunkIndex":{{"type":"fixed",
        "originalChunkSize":{chunk},"originalFileSize":{file},"transformedChunkSize":{stored},"finalTransformedChunkSize":{last}}},
        "segmentIndexes":{{"offset":{{"position":0,"size":{first}}},"timestamp":{{"position":{first},"size":{second}}},
        "producerSnapshot":{{"position":0,"size":0}},"leaderEpoch":{{"position":0,"size":0}},"transaction":null}}}}"#
    );
    testing::check_manifest(json.as_bytes());
}
