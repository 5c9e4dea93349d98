//! DescribeLogDirs, for the free space of a broker's disks.

use super::decode::Decoder;
use super::encode::Encoder;
use super::{DESCRIBE_LOG_DIRS, WireError};

#[derive(Debug, PartialEq, Eq)]
pub struct LogDir {
    pub path: String,
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// How many of the requested partitions it holds.
    pub replicas: usize,
}

/// `topics` has the name and the partitions of each.
pub fn request(correlation: i32, topics: &[(String, Vec<i32>)]) -> Vec<u8> {
    let mut e = Encoder::flexible_request(DESCRIBE_LOG_DIRS, correlation);
    e.structs(topics, |e, (name, partitions)| {
        e.compact_string(name);
        e.compact_count(partitions.len());
        partitions.iter().for_each(|partition| e.i32(*partition));
    });
    e.finish_flexible()
}

/// The directories whose size is known. A refusal has none.
pub fn response(d: &mut Decoder<'_>) -> Result<Vec<LogDir>, WireError> {
    d.tags()?;
    d.i32("throttle")?;
    d.i16("error")?;
    let dirs = d.structs("directories", |d| {
        d.i16("directory error")?;
        let path = d.compact_string("directory")?.to_string();
        let topics = d.structs("topics", |d| {
            d.compact_string("topic")?;
            d.structs("partitions", |d| d.take(4 + 8 + 8 + 1, "partition").map(drop))
        })?;
        let [total, free] =
            [d.i64("total bytes")?, d.i64("usable bytes")?].map(|bytes| u64::try_from(bytes).ok());
        let sizes = total.filter(|total| *total > 0).zip(free);
        let replicas = topics.iter().map(Vec::len).sum();
        Ok(sizes.map(|(total_bytes, free_bytes)| LogDir { path, total_bytes, free_bytes, replicas }))
    })?;
    Ok(dirs.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_directory_is_left_out_and_a_truncated_response_is_refused() {
        let dir = |total: i64, free: i64| {
            [&[0, 0, 3, b'/', b'a', 1][..], &total.to_be_bytes(), &free.to_be_bytes(), &[0]].concat()
        };
        let bytes = [vec![0, 0, 0, 0, 0, 0, 0, 3], dir(-1, -1), dir(100, 40)].concat();
        let expected = LogDir { path: "/a".into(), total_bytes: 100, free_bytes: 40, replicas: 0 };
        assert_eq!(response(&mut Decoder::new(&bytes)), Ok(vec![expected]));
        assert!((0..bytes.len()).all(|end| response(&mut Decoder::new(&bytes[..end])).is_err()));
    }
}
