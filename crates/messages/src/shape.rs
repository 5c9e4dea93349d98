//! The wire layout of requests, without names or values. The server walks a request along its shape to validate every
//! length before a decoder sees it.

/// The fields of a message or of an array's element, in wire order.
pub type Shape = [Field];

/// One field and the versions that have it.
pub struct Field {
    pub first: i16,
    pub last: i16,
    pub kind: Kind,
}

/// The wire type of a field.
pub enum Kind {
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
pub const fn fixed(bytes: usize) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Fixed(bytes) }
}

/// A string, nullable or not; compact in a flexible version.
pub const fn string() -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Str }
}

/// Bytes, nullable or not; compact in a flexible version.
pub const fn bytes() -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Bytes }
}

/// A nullable struct: a leading byte that is negative for null, then the fields.
pub const fn optional(fields: &'static Shape) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Optional(fields) }
}

/// An array of structs, nullable or not; compact in a flexible version, and each element
/// then ends in tagged fields.
pub const fn array(element: &'static Shape) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Array(element) }
}

/// An array of int32, string or another plain type.
pub const fn plain_array(element: &'static Field) -> Field {
    Field { first: 0, last: i16::MAX, kind: Kind::Plain(element) }
}

impl Field {
    /// Limits the field to versions from `first` on.
    pub const fn since(self, first: i16) -> Field {
        Field { first, last: self.last, kind: self.kind }
    }

    /// Limits the field to versions up to `last`.
    pub const fn until(self, last: i16) -> Field {
        Field { first: self.first, last, kind: self.kind }
    }
}

macro_rules! shape_table {
    ($($name:ident $key:literal => $shape:expr;)*) => {
        /// The shape of the requests of an API, in all its versions. None for an API that the server parses by hand or lacks.
        pub fn of_request(key: i16) -> Option<&'static Shape> {
            match key {
                $($key => {
                    const SHAPE: &Shape = $shape;
                    Some(SHAPE)
                })*
                _ => None,
            }
        }
    };
}

include!("generated/shapes.rs");
