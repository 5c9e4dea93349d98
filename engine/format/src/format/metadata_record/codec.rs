//! Encodes and decodes the fields of a record, in the order that `generated/` gives. The encoding is flexible (KIP-482).
//!
//! The engine has its own types for these records because `thalweg-messages` needs the large `kafka-protocol` crate. Both
//! get their layouts from Kafka's schemas. No count from the input sizes an allocation.

use bytes::BytesMut;
use thalweg_protocol::wire::{self, Reader, WireError, Writer};
use uuid::Uuid;

use super::{EncodeError, FORMAT};
use crate::format::Malformed;

/// Kafka refuses longer strings in records.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The type of a field, or a structure of fields.
pub(super) trait Field: Sized {
    fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed>;

    /// `version` is at least [`version_needed`](Self::version_needed).
    fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError>;

    /// The lowest version that has every field that is set.
    fn version_needed(&self) -> u32 {
        0
    }
}

/// Implements [`Field`] for a structure: `[field since VERSION, ...]`, then `TAG field since VERSION unset VALUE;` for each
/// tagged field in ascending order. A field that is absent has its type's default, and `unset` is how Kafka stores `None`.
macro_rules! layout {
    ($name:ident:
        [$($field:ident $(since $since:literal)?),*]
        $($tag:literal $tagged:ident $(since $tag_since:literal)? $(unset $unset:literal)?;)*
    ) => {
        #[allow(unused_mut, unused_variables, reason = "most structures have no tagged fields")]
        impl Field for $name {
            fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed> {
                let mut value = Self {
                    $($field: match version {
                        $(..$since => Default::default(),)?
                        _ => Field::read(from, version)?,
                    },)*
                    $($tagged: Default::default(),)*
                };
                codec::read_tags(from, &mut |tag, content| {
                    $(if tag == $tag $(&& version >= $tag_since)? {
                        value.$tagged = Field::read(content, version)?;
                        $(value.$tagged.take_if(|stored| *stored == $unset);)?
                        return Ok(true);
                    })*
                    Ok(false)
                })?;
                Ok(value)
            }

            fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
                $(if true $(&& version >= $since)? {
                    self.$field.write(version, out)?;
                })*
                let mut tags = codec::Tags::default();
                $(if codec::is_set(&self.$tagged) $(&& self.$tagged != Some($unset))? {
                    tags.add($tag, &self.$tagged, version)?;
                })*
                tags.finish(out);
                Ok(())
            }

            fn version_needed(&self) -> u32 {
                let mut needed = 0;
                $($(if codec::is_set(&self.$field) { needed = needed.max($since); })?)*
                $($(if codec::is_set(&self.$tagged) { needed = needed.max($tag_since); })?)*
                needed
            }
        }
    };
}

/// Implements [`Body`](super::Body) for each record: `Type API_KEY in VERSIONS;`.
macro_rules! bodies {
    ($($name:ident $key:literal in $versions:expr;)*) => {
        $(impl Body for $name {
            const NAME: &'static str = stringify!($name);
            const API_KEY: u32 = $key;
            const VERSIONS: RangeInclusive<u32> = $versions;
        })*
    };
}

/// Implements [`Field`] for types of a fixed size, with their conversions from and to bytes.
macro_rules! fixed {
    ($($type:ty: $from_bytes:expr, $to_bytes:expr;)*) => {
        $(impl Field for $type {
            fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
                let mut bytes = [0; size_of::<Self>()];
                bytes.copy_from_slice(from.take(size_of::<Self>()).map_err(malformed)?);
                Ok($from_bytes(bytes))
            }

            fn write(&self, _: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
                out.extend_from_slice(&$to_bytes(*self));
                Ok(())
            }
        })*
    };
}

fixed! {
    bool: |bytes| bytes != [0], |value| [u8::from(value)];
    i8: i8::from_be_bytes, i8::to_be_bytes;
    i16: i16::from_be_bytes, i16::to_be_bytes;
    u16: u16::from_be_bytes, u16::to_be_bytes;
    i32: i32::from_be_bytes, i32::to_be_bytes;
    i64: i64::from_be_bytes, i64::to_be_bytes;
    f64: f64::from_be_bytes, f64::to_be_bytes;
    Uuid: Uuid::from_bytes, Uuid::into_bytes;
}

/// Implements [`Field`] for optional numbers. They occur only as tagged fields, which are left out if they are `None`.
macro_rules! optional {
    ($($type:ty),*) => {
        $(impl Field for Option<$type> {
            fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed> {
                Field::read(from, version).map(Some)
            }

            fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
                self.map_or(Ok(()), |number| number.write(version, out))
            }
        })*
    };
}

optional!(i8, i32);

impl Field for String {
    fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed> {
        Option::<Self>::read(from, version)?.ok_or_else(|| expected(from, "a string", "null"))
    }

    fn write(&self, _: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
        if self.len() > STRING_BYTES_MAX {
            return Err(EncodeError::TooLong { length: self.len() });
        }
        put_length(Some(self.len()), out)?;
        out.extend_from_slice(self.as_bytes());
        Ok(())
    }
}

impl Field for Option<String> {
    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let Some(bytes) = from.nullable_bytes().map_err(malformed)? else { return Ok(None) };
        let start = from.position() - bytes.len();
        let text = std::str::from_utf8(bytes).map_err(|error| {
            Malformed::byte(FORMAT, start + error.valid_up_to(), "UTF-8", error.to_string())
        })?;
        Ok(Some(text.to_owned()))
    }

    fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
        write_nullable(self.as_ref(), version, out)
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed> {
        Option::<Self>::read(from, version)?.ok_or_else(|| expected(from, "an array", "null"))
    }

    fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
        put_length(Some(self.len()), out)?;
        self.iter().try_for_each(|element| element.write(version, out))
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn read(from: &mut Reader<'_>, version: u32) -> Result<Self, Malformed> {
        let count = from.nullable_count().map_err(malformed)?;
        count.map(|count| (0..count).map(|_| T::read(from, version)).collect()).transpose()
    }

    fn write(&self, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
        write_nullable(self.as_ref(), version, out)
    }
}

fn write_nullable(value: Option<&impl Field>, version: u32, out: &mut BytesMut) -> Result<(), EncodeError> {
    match value {
        Some(value) => value.write(version, out),
        None => put_length(None, out),
    }
}

fn put_length(length: Option<usize>, out: &mut BytesMut) -> Result<(), EncodeError> {
    let too_long = |_: wire::EncodeError| EncodeError::TooLong { length: length.unwrap_or_default() };
    Writer::new(out, true).count(length).map_err(too_long)
}

pub(super) fn put_varint(value: u32, out: &mut BytesMut) {
    Writer::new(out, true).unsigned_varint(value);
}

pub(super) fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// Reads the content of a tagged field, and returns whether it knows the tag.
type ReadTag<'a> = dyn FnMut(u32, &mut Reader<'_>) -> Result<bool, Malformed> + 'a;

/// Reads the tagged fields at the end of a structure. Unknown ones are skipped, and a known one must have no bytes left.
pub(super) fn read_tags(from: &mut Reader<'_>, read: &mut ReadTag<'_>) -> Result<(), Malformed> {
    let mut read_whole = |tag, content: &mut Reader<'_>| match (read(tag, content)?, content.left()) {
        (true, left @ 1..) => {
            Err(expected(content, format!("the end of tagged field {tag}"), format!("{left} trailing bytes")))
        }
        _ => Ok(()),
    };
    let mut outcome = Ok(());
    let framing = from.tags(|tag, content| {
        if outcome.is_ok() {
            outcome = read_whole(tag, content);
        }
        Ok(())
    });
    outcome.and(framing.map_err(malformed))
}

/// The tagged fields at the end of a structure, added in ascending order.
#[derive(Default)]
pub(super) struct Tags {
    count: u32,
    bytes: BytesMut,
}

impl Tags {
    pub(super) fn add(&mut self, tag: u32, value: &impl Field, version: u32) -> Result<(), EncodeError> {
        let mut content = BytesMut::new();
        value.write(version, &mut content)?;
        let length = content.len();
        self.count += 1;
        put_varint(tag, &mut self.bytes);
        put_varint(u32::try_from(length).or(Err(EncodeError::TooLong { length }))?, &mut self.bytes);
        self.bytes.extend_from_slice(&content);
        Ok(())
    }

    pub(super) fn finish(self, out: &mut BytesMut) {
        put_varint(self.count, out);
        out.extend_from_slice(&self.bytes);
    }
}

pub(super) fn expected(at: &Reader<'_>, what: impl Into<String>, found: impl Into<String>) -> Malformed {
    Malformed::byte(FORMAT, at.position(), what, found)
}

pub(super) fn malformed(error: WireError) -> Malformed {
    match error {
        WireError::Truncated { position, needed, left } => {
            Malformed::byte(FORMAT, position, format!("{needed} bytes"), left.to_string())
        }
        WireError::Count { position, count, left } => {
            let found = format!("{left} bytes for {count} elements");
            Malformed::byte(FORMAT, position, "an array that fits in the record", found)
        }
        WireError::Varint { position, source } => {
            Malformed::byte(FORMAT, position, "a varint of 32 bits", source.to_string())
        }
        // The reader's methods that this file calls return no other error.
        other => Malformed::byte(FORMAT, 0, "a valid field", other.to_string()),
    }
}
