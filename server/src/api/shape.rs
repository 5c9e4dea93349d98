//! Checks a request's bytes against its shape (its field layout) before `kafka-protocol` decodes it.
//!
//! That crate allocates for as many elements as an array's count claims, but a count from the wire must never
//! size an allocation. This check proves that every element is present, so the counts that the decoder reads
//! are bounded by the bytes received. The shapes are generated from Kafka's schemas
//! (`thalweg_messages::shape`). The total number of elements is bounded too, since a small
//! element may take much memory when decoded, and more in its response. Values are not checked here: that is
//! up to the decoder and the handler.

use std::ops::Range;

use thalweg_messages::shape::{Field, Kind, Shape, of_request};
use thalweg_protocol::wire::{Reader, WireError};
use thalweg_runtime::{EventLoop, Turns};

use super::{Api, RequestError};
use crate::bounds::{DECODED_BYTES_PER_TURN, REPEATED_NAME_BYTES_MAX, REQUEST_ELEMENTS_MAX};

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

/// The state of one scan over a request body.
struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    /// The remaining part of [`REQUEST_ELEMENTS_MAX`].
    elements_left: usize,
    /// The remaining part of [`REPEATED_NAME_BYTES_MAX`].
    name_bytes_left: usize,
    invalid_strings: Vec<InvalidString>,
}

/// The place of a string that is not UTF-8, in its body.
pub(super) struct InvalidString {
    pub length_at: usize,
    pub text: Range<usize>,
}

/// Checks that `body` holds every element that its array counts announce, that it has at most
/// `REQUEST_ELEMENTS_MAX` elements including tagged fields, and that its names stay within
/// `REPEATED_NAME_BYTES_MAX`.
///
/// # Errors
/// [`RequestError::Malformed`], naming the truncated field or the exceeded limit. Trailing bytes are ignored,
/// as in Kafka.
pub fn check(api: &Api, body: &[u8], version: i16) -> Result<(), RequestError> {
    walk(of(api)?, body, version, api.is_flexible(version))
}

fn of(api: &Api) -> Result<&'static Shape, RequestError> {
    of_request(api.key).ok_or_else(|| RequestError::Malformed(format!("{} has no shape", api.name)))
}

fn walk(shape: &Shape, body: &[u8], version: i16, flexible: bool) -> Result<(), RequestError> {
    check_strings(&scan(shape, body, version, flexible).map_err(malformed)?)
}

fn malformed(fault: Fault) -> RequestError {
    RequestError::Malformed(fault.to_string())
}

fn check_strings(invalid: &[InvalidString]) -> Result<(), RequestError> {
    match invalid.first() {
        Some(invalid) => Err(malformed(WireError::Utf8 { position: invalid.text.start }.into())),
        None => Ok(()),
    }
}

/// The strings of a body that are not UTF-8, except those in tagged fields. None if the body has another fault.
pub(super) fn invalid_strings(
    shape: &Shape,
    body: &[u8],
    version: i16,
    flexible: bool,
) -> Option<Vec<InvalidString>> {
    scan(shape, body, version, flexible).ok()
}

fn scan(shape: &Shape, body: &[u8], version: i16, flexible: bool) -> Result<Vec<InvalidString>, Fault> {
    let mut walk = Walk::new(body, version, flexible);
    walk.fields(shape, None)?;
    Ok(walk.invalid_strings)
}

/// The place of a request's first array in its body.
pub(super) struct SplitArray {
    /// The array with its count.
    pub whole: Range<usize>,
    /// Runs of elements, each with their number.
    pub parts: Vec<(usize, Range<usize>)>,
    /// If the array has exactly one element, the first array in that.
    pub inner: Option<Box<SplitArray>>,
}

/// Like [`check`], and yields between the elements of the request's own arrays, and within an array's only element. Returns the
/// request's first array, split after every [`DECODED_BYTES_PER_TURN`].
///
/// # Errors
/// The same as for `check`.
pub(super) async fn check_in_turns(
    event_loop: &impl EventLoop,
    api: &Api,
    body: &[u8],
    version: i16,
) -> Result<Option<SplitArray>, RequestError> {
    let mut walk = Walk::new(body, version, api.is_flexible(version));
    let (_, first) = walk.fields_in_turns(event_loop, of(api)?, None).await.map_err(malformed)?;
    check_strings(&walk.invalid_strings).map(|()| first)
}

/// Whether [`invalid_strings`] finds any.
pub(super) async fn has_invalid_strings(
    event_loop: &impl EventLoop,
    shape: &Shape,
    body: &[u8],
    version: i16,
    flexible: bool,
) -> bool {
    let mut walk = Walk::new(body, version, flexible);
    walk.fields_in_turns(event_loop, shape, None).await.is_ok() && !walk.invalid_strings.is_empty()
}

/// Checks the names of a request that is decoded by hand against [`REPEATED_NAME_BYTES_MAX`]. `bytes` counts
/// each name once for every element nested under it.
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

/// Each method returns the bytes of the strings that it has scanned. `above` is the bytes of the strings in
/// the enclosing elements.
impl Walk<'_> {
    fn new(body: &[u8], version: i16, flexible: bool) -> Walk<'_> {
        Walk {
            reader: Reader::new(body, flexible),
            version,
            elements_left: REQUEST_ELEMENTS_MAX,
            name_bytes_left: REPEATED_NAME_BYTES_MAX,
            invalid_strings: Vec::new(),
        }
    }

    /// `above` is None for the request itself: its own strings, such as a group's name, are looked up once.
    fn fields(&mut self, shape: &Shape, above: Option<usize>) -> Result<usize, Fault> {
        let (version, mut own) = (self.version, 0);
        for field in shape.iter().filter(|field| field.first <= version && version <= field.last) {
            own += self.field(field, above.map_or(0, |above| above + own))?;
        }
        self.tags()?;
        Ok(own)
    }

    /// Like [`fields`](Self::fields), and also returns the first array.
    async fn fields_in_turns(
        &mut self,
        event_loop: &impl EventLoop,
        shape: &Shape,
        above: Option<usize>,
    ) -> Result<(usize, Option<SplitArray>), Fault> {
        let (version, mut own, mut first) = (self.version, 0, None);
        for field in shape.iter().filter(|field| field.first <= version && version <= field.last) {
            let above = above.map_or(0, |above| above + own);
            if let Kind::Array(_) | Kind::Plain(_) = field.kind {
                let (bytes, array) = self.split(event_loop, field, above).await?;
                own += bytes;
                first = first.or(Some(array));
            } else {
                own += self.field(field, above)?;
            }
        }
        self.tags()?;
        Ok((own, first))
    }

    async fn split(
        &mut self,
        event_loop: &impl EventLoop,
        array: &Field,
        above: usize,
    ) -> Result<(usize, SplitArray), Fault> {
        let (count_at, count) = (self.reader.position(), self.array_count(above)?);
        let (mut parts, mut turns) = (Vec::<(usize, Range<usize>)>::new(), Turns::new(event_loop));
        let (mut own, mut inner) = (0, None);
        for _ in 0..count {
            let start = self.reader.position();
            match array.kind {
                Kind::Array(element) if count == 1 => {
                    (own, inner) = Box::pin(self.fields_in_turns(event_loop, element, Some(above))).await?;
                }
                Kind::Array(element) => own += self.fields(element, Some(above))?,
                Kind::Plain(element) => own += self.field(element, above)?,
                _ => unreachable!("only arrays are split"),
            }
            let end = self.reader.position();
            match parts.last_mut() {
                Some((count, part)) if part.len() < DECODED_BYTES_PER_TURN => {
                    (*count, part.end) = (*count + 1, end)
                }
                _ => parts.push((1, start..end)),
            }
            turns.step().await;
        }
        Ok((own, SplitArray { whole: count_at..self.reader.position(), parts, inner: inner.map(Box::new) }))
    }

    fn tags(&mut self) -> Result<(), Fault> {
        let mut tags = 0;
        self.reader.tags(|_, _| {
            tags += 1;
            Ok(())
        })?;
        self.count(tags)
    }

    fn field(&mut self, field: &Field, above: usize) -> Result<usize, Fault> {
        match field.kind {
            Kind::Fixed(bytes) => Ok(self.reader.take(bytes).map(|_| 0)?),
            Kind::Str => self.string(),
            Kind::Bytes => Ok(self.reader.nullable_bytes().map(|_| 0)?),
            Kind::Optional(fields) => match self.reader.i8()? {
                ..0 => Ok(0),
                _ => self.fields(fields, Some(above)),
            },
            Kind::Array(element) => self.elements(above, |walk| walk.fields(element, Some(above))),
            Kind::Plain(element) => self.elements(above, |walk| walk.field(element, above)),
        }
    }

    fn string(&mut self) -> Result<usize, Fault> {
        let length_at = self.reader.position();
        match self.reader.nullable_string() {
            Err(WireError::Utf8 { position }) => {
                let text = position..self.reader.position();
                self.invalid_strings.push(InvalidString { length_at, text: text.clone() });
                Ok(text.len())
            }
            string => Ok(string?.map_or(0, str::len)),
        }
    }

    /// Scans an array's elements.
    fn elements(
        &mut self,
        above: usize,
        mut element: impl FnMut(&mut Self) -> Result<usize, Fault>,
    ) -> Result<usize, Fault> {
        (0..self.array_count(above)?).map(|_| element(self)).sum()
    }

    /// Reads an array's count, and charges it to the limits. The reader rejects a count that exceeds the remaining bytes.
    fn array_count(&mut self, above: usize) -> Result<usize, Fault> {
        let count = self.reader.nullable_count()?.unwrap_or(0);
        self.count(count)?;
        self.name_bytes_left =
            self.name_bytes_left.checked_sub(above.saturating_mul(count)).ok_or(Fault::Names)?;
        Ok(count)
    }

    fn count(&mut self, elements: usize) -> Result<(), Fault> {
        self.elements_left = self.elements_left.checked_sub(elements).ok_or(Fault::Elements)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use thalweg_messages::shape::{array, fixed, plain_array, string};
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::super::{APIS, Handler, k00_produce, k01_fetch, k02_list_offsets, k08_offset_commit};
    use super::*;

    const PARTITION: &Shape = &[fixed(4), fixed(4).since(4), fixed(8)];
    const LIST_OFFSETS: &Shape = &[fixed(4), fixed(1).since(2), array(&[string(), array(PARTITION)])];

    #[test]
    fn whole_requests_pass_in_both_encodings() {
        let old = [&[0, 0, 0, 1][..], &[0], &[0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1], &[7; 12]].concat();
        assert!(walk(LIST_OFFSETS, &old, 2, false).is_ok());
        let flexible = [&[0, 0, 0, 1][..], &[0], &[2, 2, b'a', 2], &[7; 16], &[0, 0, 0]].concat();
        assert!(walk(LIST_OFFSETS, &flexible, 6, true).is_ok());
        assert!(walk(LIST_OFFSETS, &flexible[..flexible.len() - 1], 6, true).is_err());
    }

    #[test]
    fn an_array_count_without_elements_is_rejected_before_decoding() {
        let claims = [&[0, 0, 0, 1][..], &[0], &[0x7f, 0xff, 0xff, 0xff, 0, 0]].concat();
        assert!(matches!(
            walk(LIST_OFFSETS, &claims, 2, false),
            Err(RequestError::Malformed(what)) if what.contains("2147483647 elements")
        ));
        let varint = [&[0, 0, 0, 1][..], &[0], &[0xff, 0xff, 0xff, 0xff, 0x0f, 0]].concat();
        assert!(walk(LIST_OFFSETS, &varint, 6, true).is_err());
        let endless = [&[0, 0, 0, 1][..], &[0], &[0xff; 9]].concat();
        assert!(walk(LIST_OFFSETS, &endless, 6, true).is_err());
    }

    #[test]
    fn elements_are_bounded_over_all_arrays_of_a_request() {
        const LISTS: &Shape = &[array(&[plain_array(&fixed(1))])];
        let half = REQUEST_ELEMENTS_MAX / 2;
        let list =
            |count: usize| [&i32::try_from(count).unwrap().to_be_bytes()[..], &vec![0; count]].concat();
        let lists = |counts: [usize; 2]| [&[0, 0, 0, 2][..], &list(counts[0]), &list(counts[1])].concat();
        assert!(walk(LISTS, &lists([half, half - 2]), 0, false).is_ok());
        assert!(matches!(
            walk(LISTS, &lists([half, half - 1]), 0, false),
            Err(RequestError::Malformed(what)) if what.contains("elements")
        ));
    }

    #[test]
    fn every_prefix_of_a_request_is_refused_without_a_panic() {
        let flexible = [&[0, 0, 0, 1][..], &[0], &[2, 2, b'a', 2], &[7; 16], &[0, 0, 0]].concat();
        for end in 0..flexible.len() {
            assert!(walk(LIST_OFFSETS, &flexible[..end], 6, true).is_err(), "{end} bytes passed");
        }
    }

    #[test]
    fn a_long_name_with_a_long_nested_list_is_rejected() {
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
            let body = body.concat();
            let in_turns =
                at_once(Walk::new(&body, 0, false).fields_in_turns(&FakeLoop::default(), TOPICS, None));
            assert_eq!(in_turns.is_ok(), walk(TOPICS, &body, 0, false).is_ok());
            in_turns.is_ok()
        };
        assert!(is_taken(32_767, 249, 99_999) && is_taken(1, 32_767, 1000));
        assert!(!is_taken(1, 32_767, 2000));
    }

    #[test]
    fn tagged_fields_count_as_elements() {
        // The body has 2^17 empty tagged fields.
        let body = [&[0x80, 0x80, 0x08][..], &[0; 2 << 17]].concat();
        assert!(walk(&[], &body, 0, true).unwrap_err().to_string().contains("elements"));
    }

    #[test]
    fn every_api_that_is_not_parsed_by_hand_has_a_shape() {
        let by_hand = [k00_produce::API.key, k01_fetch::API.key, k08_offset_commit::API.key];
        for api in APIS.iter().filter(|api| !matches!(api.handler, Handler::InterBroker(_))) {
            assert_eq!(of_request(api.key).is_none(), by_hand.contains(&api.key), "{}", api.name);
        }
        assert!(check(&k00_produce::API, &[0; 20], 3).is_err(), "a request without a shape is refused");
    }

    /// The schemas of Kafka 4 no longer have that field.
    #[test]
    fn version_0_of_list_offsets_has_the_number_of_offsets() {
        let body = [&[0, 0, 0, 1, 0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1][..], &[7; 16]].concat();
        assert!(check(&k02_list_offsets::API, &body, 0).is_ok());
        assert!(check(&k02_list_offsets::API, &body[..body.len() - 1], 0).is_err());
    }
}
