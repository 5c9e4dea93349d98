//! Encodes, decodes and prints a structure by its table of fields. `values` is always in the order of `fields`.

use thalweg_protocol::wire::EncodeError;

use crate::output::Output;
use crate::value::{Input, Value};
use crate::{CodecError, json};

pub(crate) struct Field {
    /// The field name as Kafka's JSON converters spell it.
    name: &'static str,
    first_version: i16,
    last_version: i16,
    first_nullable_version: i16,
    tag: Option<u32>,
}

impl Field {
    pub(crate) const fn new(name: &'static str, first_version: i16, last_version: i16) -> Field {
        Field { name, first_version, last_version, first_nullable_version: 0, tag: None }
    }

    pub(crate) const fn nullable_from(self, version: i16) -> Field {
        Field { first_nullable_version: version, ..self }
    }

    pub(crate) const fn tagged(self, tag: u32) -> Field {
        Field { tag: Some(tag), ..self }
    }

    fn is_in(&self, version: i16) -> bool {
        self.first_version <= version && version <= self.last_version
    }

    /// A tagged field that has its default is left out.
    fn is_written(&self, version: i16, default_tags: u32) -> bool {
        self.is_in(version) && self.tag.is_none_or(|tag| default_tags & (1 << tag) == 0)
    }

    fn check_null(&self, value: &dyn Value, version: i16) -> Result<(), CodecError> {
        if version < self.first_nullable_version && value.is_null() {
            return Err(CodecError::Null { field: self.name, version });
        }
        Ok(())
    }
}

pub(crate) fn write(
    fields: &[Field],
    values: &[&dyn Value],
    default_tags: u32,
    output: &mut Output,
) -> Result<(), CodecError> {
    let version = output.version;
    let mut tagged = Vec::new();
    for (field, &value) in fields.iter().zip(values) {
        if field.is_written(version, default_tags) {
            field.check_null(value, version)?;
            match field.tag {
                Some(tag) => tagged.push((tag, value)),
                None => value.encode_value(output)?,
            }
        }
    }
    tagged.sort_unstable_by_key(|(tag, _)| *tag);
    output.writer().tag_count(tagged.len() as u32);
    tagged.into_iter().try_for_each(|(tag, value)| write_tag(tag, value, output))
}

fn write_tag(tag: u32, value: &dyn Value, output: &mut Output) -> Result<(), CodecError> {
    let mut content = Output::new(output.version, true);
    value.encode_tagged(&mut content)?;
    let length = content.len();
    output.writer().unsigned_varint(tag);
    output.writer().unsigned_varint(u32::try_from(length).or(Err(EncodeError::TooLong { length }))?);
    output.append(&content);
    Ok(())
}

pub(crate) fn read(
    fields: &[Field],
    values: &mut [&mut dyn Value],
    input: &mut Input<'_>,
) -> Result<(), CodecError> {
    let (source, version) = (input.source, input.version);
    input.tagged = false;
    for (field, value) in fields.iter().zip(values.iter_mut()) {
        if field.tag.is_none() && field.is_in(version) {
            value.decode_value(input)?;
            field.check_null(*value, version)?;
        }
    }
    let mut outcome = Ok(());
    input.reader.tags(|tag, content| {
        let known = fields.iter().position(|field| field.tag == Some(tag) && field.is_in(version));
        if let (Some(index), Ok(())) = (known, &outcome) {
            outcome = values[index].decode_value(&mut Input {
                source,
                reader: content.clone(),
                version,
                tagged: true,
            });
        }
        Ok(())
    })?;
    outcome
}

pub(crate) fn json(
    fields: &[Field],
    values: &[&dyn Value],
    default_tags: u32,
    version: i16,
    out: &mut String,
) {
    out.push('{');
    for (field, value) in fields.iter().zip(values) {
        if field.is_written(version, default_tags) {
            json::separate(out);
            json::string(field.name, out);
            out.push(':');
            value.json(version, out);
        }
    }
    out.push('}');
}
