//! How each type of field is encoded, decoded and printed.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::{Reader, WireError};
use uuid::Uuid;

use crate::output::Output;
use crate::{CodecError, json};

/// The bytes that a message is decoded from. Decoded strings and byte fields share `source`.
pub struct Input<'a> {
    pub(crate) source: &'a Bytes,
    pub(crate) reader: Reader<'a>,
    pub(crate) version: i16,
    /// Whether the value to read is the whole content of a tagged field.
    pub(crate) tagged: bool,
}

/// A field's type. The provided methods are the null encoding of a structure.
pub trait Value {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError>;

    /// Decodes into `self`, which holds its default value.
    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError>;

    fn json(&self, version: i16, out: &mut String);

    fn is_null(&self) -> bool {
        false
    }

    /// Writes the value as the whole content of a tagged field.
    fn encode_tagged(&self, output: &mut Output) -> Result<(), CodecError> {
        self.encode_value(output)
    }

    fn null_encoding() -> NullEncoding
    where
        Self: Sized,
    {
        NullEncoding::Marker
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum NullEncoding {
    /// A length of -1, encoded as for strings.
    StringLength,
    /// A length of -1, encoded as for arrays and bytes.
    Count,
    /// A marker byte before a structure: 1 if the structure follows, and otherwise -1 (0 in a tagged field).
    Marker,
}

macro_rules! plain_values {
    ($($type:ident)*) => {$(
        impl Value for $type {
            fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
                output.writer().$type(*self);
                Ok(())
            }

            fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
                *self = input.reader.$type()?;
                Ok(())
            }

            fn json(&self, _: i16, out: &mut String) {
                out.push_str(&self.to_string());
            }
        }
    )*};
}

plain_values!(bool i8 i16 i32 i64);

impl Value for u16 {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        self.cast_signed().encode_value(output)
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        *self = input.reader.i16()?.cast_unsigned();
        Ok(())
    }

    fn json(&self, _: i16, out: &mut String) {
        out.push_str(&self.to_string());
    }
}

/// A floating-point field. It is compared by its bits, so that structures can be `Eq`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Float64(pub f64);

impl PartialEq for Float64 {
    fn eq(&self, other: &Float64) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float64 {}

impl Value for Float64 {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        self.0.to_bits().cast_signed().encode_value(output)
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        self.0 = f64::from_bits(input.reader.i64()?.cast_unsigned());
        Ok(())
    }

    fn json(&self, _: i16, out: &mut String) {
        json::float(self.0, out);
    }
}

impl Value for Uuid {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        output.writer().uuid(*self);
        Ok(())
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        *self = input.reader.uuid()?;
        Ok(())
    }

    fn json(&self, _: i16, out: &mut String) {
        json::uuid(*self, out);
    }
}

impl Value for StrBytes {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        // The compact encoding allows longer strings, but no decoder would accept them.
        if self.len() > i16::MAX as usize {
            return Err(CodecError::StringTooLong { bytes: self.len() });
        }
        Ok(output.writer().string(self)?)
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        let position = input.reader.position();
        let bytes = input.source.slice_ref(input.reader.string()?.as_bytes());
        *self = StrBytes::from_utf8(bytes).or(Err(WireError::Utf8 { position }))?;
        Ok(())
    }

    fn json(&self, _: i16, out: &mut String) {
        json::string(self, out);
    }

    fn null_encoding() -> NullEncoding {
        NullEncoding::StringLength
    }
}

impl Value for Bytes {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        output.writer().bytes_length(Some(self.len()))?;
        output.put_bytes(self);
        Ok(())
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        *self = input.source.slice_ref(input.reader.bytes()?);
        Ok(())
    }

    fn json(&self, _: i16, out: &mut String) {
        json::bytes(self, out);
    }

    fn null_encoding() -> NullEncoding {
        NullEncoding::Count
    }
}

impl<T: Value + Default> Value for Vec<T> {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        output.writer().count(Some(self.len()))?;
        for element in self {
            element.encode_value(output)?;
        }
        Ok(())
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        self.clear();
        // The vector grows as elements are decoded, and is not preallocated from the untrusted count.
        for _ in 0..input.reader.count()? {
            let mut element = T::default();
            element.decode_value(input)?;
            self.push(element);
        }
        Ok(())
    }

    fn json(&self, version: i16, out: &mut String) {
        out.push('[');
        for element in self {
            json::separate(out);
            element.json(version, out);
        }
        out.push(']');
    }

    fn null_encoding() -> NullEncoding {
        NullEncoding::Count
    }
}

impl<T: Value + Default> Value for Option<T> {
    fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
        write_nullable(self.as_ref().map(|value| value as _), T::null_encoding(), -1, output)
    }

    fn encode_tagged(&self, output: &mut Output) -> Result<(), CodecError> {
        write_nullable(self.as_ref().map(|value| value as _), T::null_encoding(), 0, output)
    }

    fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
        *self = None;
        if !skip_null(T::null_encoding(), input)? {
            self.insert(T::default()).decode_value(input)?;
        }
        Ok(())
    }

    fn json(&self, version: i16, out: &mut String) {
        match self {
            Some(value) => value.json(version, out),
            None => out.push_str("null"),
        }
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }
}

fn write_nullable(
    value: Option<&dyn Value>,
    encoding: NullEncoding,
    null_marker: i8,
    output: &mut Output,
) -> Result<(), CodecError> {
    match (value, encoding) {
        (None, NullEncoding::StringLength) => output.writer().nullable_string(None)?,
        (None, NullEncoding::Count) => output.writer().count(None)?,
        (None, NullEncoding::Marker) => output.writer().i8(null_marker),
        (Some(value), _) => {
            if encoding == NullEncoding::Marker {
                output.writer().i8(1);
            }
            value.encode_value(output)?;
        }
    }
    Ok(())
}

/// Whether a null comes next. If not, the reader is left where the value begins.
fn skip_null(encoding: NullEncoding, input: &mut Input<'_>) -> Result<bool, WireError> {
    let mut ahead = input.reader.clone();
    let is_null = match encoding {
        NullEncoding::StringLength => ahead.nullable_string()?.is_none(),
        NullEncoding::Count => ahead.nullable_count()?.is_none(),
        NullEncoding::Marker if input.tagged => ahead.unsigned_varint()? == 0,
        NullEncoding::Marker => ahead.i8()? < 0,
    };
    if is_null || encoding == NullEncoding::Marker {
        input.reader = ahead;
    }
    Ok(is_null)
}
