//! Fields and structures of messages, each declared once for both encoding and decoding.

use crate::wire::{EncodeError, Reader, WireError, Writer};
use uuid::Uuid;

/// A value that a message holds.
pub trait Field: Sized {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError>;
    fn write(&self, out: &mut Writer<'_>, version: i16) -> Result<(), EncodeError>;
}

/// Declares a structure whose fields are encoded in the given order, followed by tagged fields (none are
/// defined yet, and unknown ones are skipped). `where version >= N` marks a field that older versions lack.
/// It then has its type's default, or the value after `else`.
macro_rules! structure {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$field_about:meta])* pub $field:ident: $kind:ty $(where version >= $since:literal $(else $absent:literal)?)?,)*
        }
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq, Default)]
        pub struct $name {
            $($(#[$field_about])* pub $field: $kind,)*
        }

        impl $crate::control::field::Field for $name {
            fn read(
                reader: &mut $crate::wire::Reader<'_>,
                version: i16,
            ) -> Result<Self, $crate::wire::WireError> {
                $(
                    let $field = if true $(&& version >= $since)? {
                        <$kind as $crate::control::field::Field>::read(reader, version)?
                    } else {
                        structure!(@absent $kind $($(, $absent)?)?)
                    };
                )*
                reader.skip_tags()?;
                Ok($name { $($field),* })
            }

            fn write(
                &self,
                out: &mut $crate::wire::Writer<'_>,
                version: i16,
            ) -> Result<(), $crate::wire::EncodeError> {
                $(
                    if true $(&& version >= $since)? {
                        self.$field.write(out, version)?;
                    }
                )*
                out.no_tags();
                Ok(())
            }
        }

        #[cfg(test)]
        impl $crate::control::tests::Sample for $name {
            fn any() -> proptest::strategy::BoxedStrategy<Self> {
                use proptest::strategy::Strategy;
                let fields = ($(<$kind as $crate::control::tests::Sample>::any(),)*);
                fields.prop_map(|($($field,)*)| $name { $($field),* }).boxed()
            }
        }
    };
    (@absent $kind:ty) => { <$kind>::default() };
    (@absent $kind:ty, $absent:literal) => { $absent };
}

macro_rules! number {
    ($($kind:ident),*) => {
        $(impl Field for $kind {
            fn read(reader: &mut Reader<'_>, _version: i16) -> Result<Self, WireError> {
                reader.$kind()
            }

            fn write(&self, out: &mut Writer<'_>, _version: i16) -> Result<(), EncodeError> {
                out.$kind(*self);
                Ok(())
            }
        })*
    };
}

number!(bool, i8, i16, i32, i64);

impl Field for Uuid {
    fn read(reader: &mut Reader<'_>, _version: i16) -> Result<Uuid, WireError> {
        reader.uuid()
    }

    fn write(&self, out: &mut Writer<'_>, _version: i16) -> Result<(), EncodeError> {
        out.uuid(*self);
        Ok(())
    }
}

impl Field for String {
    fn read(reader: &mut Reader<'_>, _version: i16) -> Result<String, WireError> {
        Ok(reader.string()?.to_owned())
    }

    fn write(&self, out: &mut Writer<'_>, _version: i16) -> Result<(), EncodeError> {
        out.string(self)
    }
}

/// A string that may be null.
impl Field for Option<String> {
    fn read(reader: &mut Reader<'_>, _version: i16) -> Result<Option<String>, WireError> {
        Ok(reader.nullable_string()?.map(str::to_owned))
    }

    fn write(&self, out: &mut Writer<'_>, _version: i16) -> Result<(), EncodeError> {
        out.nullable_string(self.as_deref())
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Vec<T>, WireError> {
        let count = reader.count()?;
        // The vector grows as elements are read, so a large count alone allocates nothing.
        (0..count).map(|_| T::read(reader, version)).collect()
    }

    fn write(&self, out: &mut Writer<'_>, version: i16) -> Result<(), EncodeError> {
        out.count(Some(self.len()))?;
        self.iter().try_for_each(|element| element.write(out, version))
    }
}
