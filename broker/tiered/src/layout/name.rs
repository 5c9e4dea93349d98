//! The keys of a segment's objects, and the custom metadata that may override them.

use bytes::Bytes;
use thalweg_engine_core::format::topic_id;
use thalweg_protocol::varint;
use thalweg_protocol::wire::{Reader, WireError};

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

/// Whether `key` ends like a [`main_key`]. Other programs' objects do not.
pub(super) fn is_main_key(key: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut parts = key.rsplit('/');
    let file = parts.next().and_then(|file| file.split_once('-'));
    file.is_some_and(|(start, uuid)| start.len() == 20 && is_number(start) && uuid.len() == 22)
        && parts.next().is_some_and(is_number)
        && parts.next().is_some()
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
    pub(super) fn decode(bytes: &[u8]) -> Option<Custom> {
        let (mut custom, mut reader) = (Custom::default(), Reader::new(bytes, true));
        let read = reader.tags(|tag, field| {
            match tag {
                0 => {
                    let (position, size) =
                        (field.position(), varint::read_zigzag_long(field.take(field.left())?));
                    custom.remote_size =
                        Some(size.map_err(|source| WireError::Varint { position, source })?.0);
                }
                1 => custom.prefix = Some(field.string()?.to_owned()),
                2 => custom.main_key = Some(field.string()?.to_owned()),
                _ => {}
            }
            Ok(())
        });
        let is_valid = read.is_ok() && reader.left() == 0 && bytes.len() <= CUSTOM_BYTES_MAX;
        (is_valid || bytes.is_empty()).then_some(custom)
    }
}
