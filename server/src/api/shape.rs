//! Walks a request's bytes along its shape before `kafka-protocol` decodes it.
//!
//! That crate reserves memory for as many elements as an array's count claims; a count from the wire must
//! never size an allocation. The walk proves that every element is there, so the counts that the decoder will
//! read are bounded by the bytes received. Shapes follow Kafka's message definitions
//! (`clients/src/main/resources/common/message`). The elements of a request are bounded in all, since a small
//! one may take much memory decoded, and more in its response. It deliberately does not look at values: that is
//! the decoder's and the handler's work.

use thalweg_protocol::wire::{Reader, WireError};

use super::RequestError;
use crate::bounds::{REPEATED_NAME_BYTES_MAX, REQUEST_ELEMENTS_MAX};

/// The fields of a message or of an array's element, in wire order.
pub type Shape = [Field];

/// One field and the versions that have it.
pub struct Field {
    first: i16,
    last: i16,
    kind: Kind,
}

/// What a field occupies.
enum Kind {
    Fixed(usize),
    Str,
    Bytes,
    /// A struct that may be null.
    Optional(&'static Shape),
    Array(&'static Shape),
    /// An array of a plain type: its elements have no tagged fields of their own.
    Plain(&'static Field),
}

/// A field of `bytes` bytes: int8 1, bool 1, int16 2, int32 4, int64 8, uuid 16.
pub(crate) const fn fixed(bytes: usize) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Fixed(bytes) }
}

/// A string, nullable or not; compact in a flexible version.
pub(crate) const fn string() -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Str }
}

/// Bytes, nullable or not; compact in a flexible version.
pub(crate) const fn bytes() -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Bytes }
}

/// A struct that may be null: a byte below 0 where it is.
pub(crate) const fn optional(fields: &'static Shape) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Optional(fields) }
}

/// An array of structs, nullable or not; compact in a flexible version, and each element
/// then ends in tagged fields.
pub(crate) const fn array(element: &'static Shape) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Array(element) }
}

/// An array of int32, string or another plain type.
pub(crate) const fn plain_array(element: &'static Field) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Plain(element) }
}

impl Field {
    /// Present from version `first` on.
    pub(crate) const fn since(self, first: i16) -> Field {
        Field { first, last: self.last, kind: self.kind }
    }

    /// Present up to version `last`.
    pub(crate) const fn until(self, last: i16) -> Field {
        Field { first: self.first, last, kind: self.kind }
    }
}

/// Why a body is not decoded.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the request has more than {REQUEST_ELEMENTS_MAX} array elements in total")]
    Elements,
    #[error(
        "the request has more than {REPEATED_NAME_BYTES_MAX} bytes of names, counting each name once per element \
         listed under it"
    )]
    Names,
}

/// A walk along a body.
struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    /// Elements that may still come.
    elements_left: usize,
    /// What is left of [`REPEATED_NAME_BYTES_MAX`].
    name_bytes_left: usize,
}

/// Proves that `body` holds every element that its array counts announce, and no more
/// than [`REQUEST_ELEMENTS_MAX`], tagged fields included; and that its names keep to [`REPEATED_NAME_BYTES_MAX`].
///
/// # Errors
/// [`RequestError::Malformed`] naming what was short, or too much. Bytes after the last field are
/// let through, as Kafka does.
pub fn check(shape: &Shape, body: &[u8], version: i16, flexible: bool) -> Result<(), RequestError> {
    let mut walk = Walk {
        reader: Reader::new(body, flexible),
        version,
        elements_left: REQUEST_ELEMENTS_MAX,
        name_bytes_left: REPEATED_NAME_BYTES_MAX,
    };
    walk.fields(shape, None).map(drop).map_err(|fault| RequestError::Malformed(fault.to_string()))
}

/// For requests that are read by hand: whether their names keep to [`REPEATED_NAME_BYTES_MAX`]. `bytes` has each name once for every
/// element below it.
///
/// # Errors
/// [`RequestError::Malformed`].
pub(crate) fn check_repeated_names(bytes: usize) -> Result<(), RequestError> {
    if bytes > REPEATED_NAME_BYTES_MAX {
        Err(RequestError::Malformed(Fault::Names.to_string()))
    } else {
        Ok(())
    }
}

/// Each step returns the bytes of the strings that it has passed. `above` is those of the elements that it is inside of.
impl Walk<'_> {
    /// `above` is None for the request itself: its own strings, such as a group's name, are looked up once.
    fn fields(&mut self, shape: &Shape, above: Option<usize>) -> Result<usize, Fault> {
        let (version, mut own) = (self.version, 0);
        for field in shape.iter().filter(|field| field.first <= version && version <= field.last) {
            own += self.field(field, above.map_or(0, |above| above + own))?;
        }
        let mut tags = 0;
        self.reader.tags(|_, _| {
            tags += 1;
            Ok(())
        })?;
        self.count(tags)?;
        Ok(own)
    }

    fn field(&mut self, field: &Field, above: usize) -> Result<usize, Fault> {
        match field.kind {
            Kind::Fixed(bytes) => Ok(self.reader.take(bytes).map(|_| 0)?),
            Kind::Str => Ok(self.reader.nullable_string()?.map_or(0, str::len)),
            Kind::Bytes => Ok(self.reader.nullable_bytes().map(|_| 0)?),
            Kind::Optional(fields) => match self.reader.i8()? {
                ..0 => Ok(0),
                _ => self.fields(fields, Some(above)),
            },
            Kind::Array(element) => self.elements(above, |walk| walk.fields(element, Some(above))),
            Kind::Plain(element) => self.elements(above, |walk| walk.field(element, above)),
        }
    }

    /// The reader refuses a count beyond the bytes that are left.
    fn elements(
        &mut self,
        above: usize,
        mut element: impl FnMut(&mut Self) -> Result<usize, Fault>,
    ) -> Result<usize, Fault> {
        let count = self.reader.nullable_count()?.unwrap_or(0);
        self.count(count)?;
        self.name_bytes_left =
            self.name_bytes_left.checked_sub(above.saturating_mul(count)).ok_or(Fault::Names)?;
        (0..count).map(|_| element(self)).sum()
    }

    fn count(&mut self, elements: usize) -> Result<(), Fault> {
        self.elements_left = self.elements_left.checked_sub(elements).ok_or(Fault::Elements)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: &Shape = &[fixed(4), fixed(4).since(4), fixed(8)];
    const LIST_OFFSETS: &Shape = &[fixed(4), fixed(1).since(2), array(&[string(), array(PARTITION)])];

    #[test]
    fn whole_requests_pass_in_both_encodings() {
        let old = [&[0, 0, 0, 1][..], &[0], &[0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1], &[7; 12]].concat();
        assert!(check(LIST_OFFSETS, &old, 2, false).is_ok());
        let flexible = [&[0, 0, 0, 1][..], &[0], &[2, 2, b'a', 2], &[7; 16], &[0, 0, 0]].concat();
        assert!(check(LIST_OFFSETS, &flexible, 6, true).is_ok());
        assert!(check(LIST_OFFSETS, &flexible[..flexible.len() - 1], 6, true).is_err());
    }

    #[test]
    fn a_count_with_nothing_behind_it_is_refused_before_the_decoder_sees_it() {
        let claims = [&[0, 0, 0, 1][..], &[0], &[0x7f, 0xff, 0xff, 0xff, 0, 0]].concat();
        assert!(matches!(
            check(LIST_OFFSETS, &claims, 2, false),
            Err(RequestError::Malformed(what)) if what.contains("2147483647 elements")
        ));
        let varint = [&[0, 0, 0, 1][..], &[0], &[0xff, 0xff, 0xff, 0xff, 0x0f, 0]].concat();
        assert!(check(LIST_OFFSETS, &varint, 6, true).is_err());
        let endless = [&[0, 0, 0, 1][..], &[0], &[0xff; 9]].concat();
        assert!(check(LIST_OFFSETS, &endless, 6, true).is_err());
    }

    #[test]
    fn elements_are_bounded_over_all_arrays_of_a_request() {
        const LISTS: &Shape = &[array(&[plain_array(&fixed(1))])];
        let half = REQUEST_ELEMENTS_MAX / 2;
        let list =
            |count: usize| [&i32::try_from(count).unwrap().to_be_bytes()[..], &vec![0; count]].concat();
        let lists = |counts: [usize; 2]| [&[0, 0, 0, 2][..], &list(counts[0]), &list(counts[1])].concat();
        assert!(check(LISTS, &lists([half, half - 2]), 0, false).is_ok());
        assert!(matches!(
            check(LISTS, &lists([half, half - 1]), 0, false),
            Err(RequestError::Malformed(what)) if what.contains("elements")
        ));
    }

    #[test]
    fn every_prefix_of_a_request_is_refused_without_a_panic() {
        let flexible = [&[0, 0, 0, 1][..], &[0], &[2, 2, b'a', 2], &[7; 16], &[0, 0, 0]].concat();
        for end in 0..flexible.len() {
            assert!(check(LIST_OFFSETS, &flexible[..end], 6, true).is_err(), "{end} bytes passed");
        }
    }

    #[test]
    fn a_long_name_has_no_long_list_below_it() {
        const TOPICS: &Shape = &[string(), array(&[string(), plain_array(&fixed(1))])];
        let name = |bytes: u16| [&bytes.to_be_bytes()[..], &vec![b'x'; bytes.into()]].concat();
        let is_taken = |group, topic, count: u32| {
            let body = [
                name(group),
                vec![0, 0, 0, 1],
                name(topic),
                count.to_be_bytes().to_vec(),
                vec![0; count as usize],
            ];
            check(TOPICS, &body.concat(), 0, false).is_ok()
        };
        assert!(is_taken(32_767, 249, 99_999) && is_taken(1, 32_767, 1000));
        assert!(!is_taken(1, 32_767, 2000));
    }

    #[test]
    fn tagged_fields_count_as_elements() {
        // 2^17 empty ones.
        let body = [&[0x80, 0x80, 0x08][..], &[0; 2 << 17]].concat();
        assert!(check(&[], &body, 0, true).unwrap_err().to_string().contains("elements"));
    }
}
