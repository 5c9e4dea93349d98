//! Jute, ZooKeeper's encoding: big-endian numbers, and length-prefixed strings and buffers with -1 for null.

use thalweg_node_store::StoreError;

/// Encodes values in jute format.
#[derive(Default)]
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(super) fn bool(&mut self, value: bool) -> &mut Writer {
        self.0.push(u8::from(value));
        self
    }

    pub(super) fn int(&mut self, value: i32) -> &mut Writer {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub(super) fn long(&mut self, value: i64) -> &mut Writer {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub(super) fn buffer(&mut self, value: &[u8]) -> &mut Writer {
        // The length cannot overflow on the wire: a request that exceeds the frame limit is rejected before it is sent.
        self.int(i32::try_from(value.len()).unwrap_or(i32::MAX));
        self.0.extend_from_slice(value);
        self
    }

    /// Writes a node's data. Empty data is written as null, which Kafka distinguishes from an empty buffer.
    pub(super) fn content(&mut self, value: &[u8]) -> &mut Writer {
        if value.is_empty() { self.int(-1) } else { self.buffer(value) }
    }

    pub(super) fn text(&mut self, value: &str) -> &mut Writer {
        self.buffer(value.as_bytes())
    }
}

/// Decodes values in jute format from the front of a slice.
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], StoreError> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(StoreError::Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(StoreError::Malformed)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(super) fn bool(&mut self) -> Result<bool, StoreError> {
        self.array::<1>().map(|[byte]| byte != 0)
    }

    pub(super) fn int(&mut self) -> Result<i32, StoreError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Result<i64, StoreError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a length-prefixed buffer. Null is read as empty.
    pub(super) fn buffer(&mut self) -> Result<&'a [u8], StoreError> {
        let len = usize::try_from(self.int()?).unwrap_or(0);
        self.take(len)
    }

    pub(super) fn text(&mut self) -> Result<String, StoreError> {
        let bytes = self.buffer()?;
        std::str::from_utf8(bytes).map(str::to_owned).map_err(|_not_utf8| StoreError::Malformed)
    }

    /// Reads a vector of strings. The count is not trusted beyond the bytes that are present.
    pub(super) fn texts(&mut self) -> Result<Vec<String>, StoreError> {
        let count = self.int()?.max(0);
        (0..count).map(|_| self.text()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_lengths_are_not_trusted() {
        let mut writer = Writer::default();
        writer.bool(true).int(-7).long(1 << 40).text("a/ü").int(-1).int(2).text("x").text("");
        let bytes = writer.into_bytes();
        let mut reader = Reader::new(&bytes);
        assert_eq!((reader.bool(), reader.int(), reader.long()), (Ok(true), Ok(-7), Ok(1 << 40)));
        assert_eq!((reader.text().unwrap().as_str(), reader.buffer()), ("a/ü", Ok(&b""[..])));
        assert_eq!(reader.texts().unwrap(), ["x", ""]);
        assert!(reader.rest().is_empty());
        for cut in 0..bytes.len() {
            let mut reader = Reader::new(&bytes[cut..]);
            while reader.texts().is_ok() && !reader.rest().is_empty() {}
        }
        let mut writer = Writer::default();
        writer.content(b"").content(b"{}");
        assert_eq!(writer.into_bytes(), [&[0xff; 4][..], &[0, 0, 0, 2], b"{}"].concat());
        assert_eq!(Reader::new(&i32::MAX.to_be_bytes()).texts(), Err(StoreError::Malformed));
    }
}
