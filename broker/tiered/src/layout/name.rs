//! The keys of a segment's objects, and the custom metadata that may override them.

use bytes::Bytes;
use thalweg_engine::format::topic_id;
use thalweg_protocol::varint;

use super::bounds::CUSTOM_BYTES_MAX;
use crate::segment::RemoteSegment;

pub(super) const LOG: &str = ".log";
pub(super) const INDEXES: &str = ".indexes";
pub(super) const MANIFEST: &str = ".rsm-manifest";

/// The key of a segment's objects, without prefix and suffix.
pub(super) fn main_key(segment: &RemoteSegment) -> String {
    let id = &segment.id;
    let (topic, uuid) = (topic_id::format(id.partition.topic), topic_id::format(id.uuid));
    format!("{}-{topic}/{}/{:020}-{uuid}", id.topic, id.partition.index, segment.start_offset)
}

/// The plugin's custom metadata: a section of tagged fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Custom {
    /// The size of all three objects.
    pub(super) remote_size: Option<i64>,
    pub(super) prefix: Option<String>,
    pub(super) main_key: Option<String>,
}

impl Custom {
    /// None without a field.
    pub(super) fn encode(&self) -> Option<Bytes> {
        let size = self.remote_size.map(|size| {
            let mut field = Vec::new();
            varint::put_zigzag_long(&mut field, size);
            field
        });
        let string = |text: &String| {
            let mut field = Vec::new();
            varint::put_unsigned(&mut field, text.len() as u32 + 1);
            field.extend(text.as_bytes());
            field
        };
        let fields = [size, self.prefix.as_ref().map(string), self.main_key.as_ref().map(string)];
        let (count, mut out) = (fields.iter().flatten().count(), Vec::new());
        varint::put_unsigned(&mut out, count as u32);
        for (tag, field) in (0..).zip(fields) {
            let Some(field) = field else { continue };
            varint::put_unsigned(&mut out, tag);
            varint::put_unsigned(&mut out, field.len() as u32);
            out.extend(field);
        }
        (count > 0).then(|| out.into())
    }

    /// None if the bytes are not the plugin's. Like the plugin, it skips unknown tags.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Custom> {
        let mut custom = Custom::default();
        if bytes.is_empty() {
            return Some(custom);
        }
        if bytes.len() > CUSTOM_BYTES_MAX {
            return None;
        }
        for _ in 0..unsigned(&mut bytes)? {
            let (tag, size) = (unsigned(&mut bytes)?, unsigned(&mut bytes)?);
            let field = bytes.split_off(..size)?;
            match tag {
                0 => custom.remote_size = Some(varint::read_zigzag_long(field).ok()?.0),
                1 => custom.prefix = Some(string(field)?),
                2 => custom.main_key = Some(string(field)?),
                _ => {}
            }
        }
        bytes.is_empty().then_some(custom)
    }
}

fn unsigned(bytes: &mut &[u8]) -> Option<usize> {
    let (value, size) = varint::read_unsigned(bytes).ok()?;
    *bytes = bytes.get(size..)?;
    Some(value as usize)
}

fn string(mut field: &[u8]) -> Option<String> {
    (unsigned(&mut field)? == field.len() + 1).then_some(())?;
    String::from_utf8(field.to_vec()).ok()
}
