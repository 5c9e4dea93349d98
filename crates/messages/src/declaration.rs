//! The macros that generated files are written in. They expand to tables and forwarding calls only, which keeps the
//! crate quick to compile.

/// Declares a structure with public fields. Each line is
/// `field: Type = default, "kafkaName" in FIRST..=LAST [nullable FIRST_VERSION] [tag NUMBER];`.
macro_rules! structure {
    ($name:ident: $(
        $field:ident: $type:ty = $default:expr, $kafka_name:literal in $first:literal..=$last:literal
        $(nullable $nullable:literal)? $(tag $tag:literal)?;
    )*) => {
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        const _: () = {
            use $crate::output::Output;
            use $crate::structure::{self, Field};
            use $crate::value::{Input, Value};
            use $crate::CodecError;

            const FIELDS: &[Field] =
                &[$(Field::new($kafka_name, $first, $last)$(.nullable_from($nullable))?$(.tagged($tag))?,)*];

            impl $name {
                /// A bit mask of the tags whose field has its default value.
                fn default_tags(&self) -> u32 {
                    0 $($(| { let default: $type = $default; u32::from(self.$field == default) << $tag })?)*
                }
            }

            impl Value for $name {
                fn encode_value(&self, output: &mut Output) -> Result<(), CodecError> {
                    structure::write(FIELDS, &[$(&self.$field,)*], self.default_tags(), output)
                }

                fn decode_value(&mut self, input: &mut Input<'_>) -> Result<(), CodecError> {
                    structure::read(FIELDS, &mut [$(&mut self.$field,)*], input)
                }

                fn json(&self, version: i16, out: &mut String) {
                    structure::json(FIELDS, &[$(&self.$field,)*], self.default_tags(), version, out);
                }
            }

            #[cfg(test)]
            #[allow(unused_mut, unused_variables, reason = "some structures have no fields")]
            impl $crate::tests::Arbitrary for $name {
                fn arbitrary(random: &mut $crate::tests::Random, version: i16) -> Self {
                    let mut value = Self::default();
                    $(if ($first..=$last).contains(&version) {
                        value.$field = $crate::tests::Arbitrary::arbitrary(random, version);
                        $(if version < $nullable { value.$field.get_or_insert_default(); })?
                    })*
                    value
                }
            }
        };
    };
}

macro_rules! schema {
    ($name:ident, $first:literal..=$last:literal, $flexible:expr) => {
        impl $crate::Schema for $name {
            const NAME: &'static str = stringify!($name);
            const FIRST_VERSION: i16 = $first;
            const LAST_VERSION: i16 = $last;
            const FIRST_FLEXIBLE: Option<i16> = $flexible;
        }
    };
}

/// Implements the traits of `kafka-protocol` that requests and responses share.
macro_rules! message {
    ($name:ident, $first:literal..=$last:literal, $flexible:expr, headers $classic:literal or $tagged:literal) => {
        schema!($name, $first..=$last, $flexible);

        const _: () = {
            use kafka_protocol::protocol::{self, buf};
            use $crate::{Schema, message};

            impl protocol::Message for $name {
                const VERSIONS: protocol::VersionRange = protocol::VersionRange { min: $first, max: $last };
                const DEPRECATED_VERSIONS: Option<protocol::VersionRange> = None;
            }

            impl protocol::HeaderVersion for $name {
                fn header_version(version: i16) -> i16 {
                    if Self::is_flexible(version) { $tagged } else { $classic }
                }
            }

            impl protocol::Encodable for $name {
                fn encode<B: buf::ByteBufMut>(&self, buffer: &mut B, version: i16) -> anyhow::Result<()> {
                    message::encode(self, version)?.for_each_slice(&mut |slice| buffer.put_slice(slice));
                    Ok(())
                }

                fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                    Ok(message::encode(self, version)?.len())
                }
            }

            impl protocol::Decodable for $name {
                fn decode<B: buf::ByteBuf>(buffer: &mut B, version: i16) -> anyhow::Result<Self> {
                    let (decoded, used) =
                        message::decode(&buffer.peek_bytes(0..buffer.remaining()), version)?;
                    buffer.advance(used);
                    Ok(decoded)
                }
            }
        };
    };
}

macro_rules! request {
    ($name:ident, $key:literal, $first:literal..=$last:literal, $flexible:expr, $response:ty) => {
        message!($name, $first..=$last, $flexible, headers 1 or 2);

        impl kafka_protocol::protocol::Request for $name {
            const KEY: i16 = $key;
            type Response = $response;
        }
    };
}

macro_rules! response {
    // The header of an ApiVersions response never has tagged fields (KIP-511).
    ($name:ident, 18, $first:literal..=$last:literal, $flexible:expr) => {
        message!($name, $first..=$last, $flexible, headers 0 or 0);
    };
    ($name:ident, $key:literal, $first:literal..=$last:literal, $flexible:expr) => {
        message!($name, $first..=$last, $flexible, headers 0 or 1);
    };
}

macro_rules! record {
    ($name:ident, $type:literal, $first:literal..=$last:literal, $flexible:expr, is_key $is_key:literal) => {
        schema!($name, $first..=$last, $flexible);

        impl $crate::record::Record for $name {
            const TYPE: i16 = $type;
            const IS_KEY: bool = $is_key;
        }
    };
}

macro_rules! record_key {
    ($($arguments:tt)*) => { record!($($arguments)*, is_key true); };
}

macro_rules! record_value {
    ($($arguments:tt)*) => { record!($($arguments)*, is_key false); };
}

macro_rules! metadata {
    ($name:ident, $key:literal, $first:literal..=$last:literal, $flexible:expr) => {
        schema!($name, $first..=$last, $flexible);

        impl $name {
            /// The record type number in the frame.
            pub const KEY: u32 = $key;
        }
    };
}

macro_rules! data {
    ($name:ident, $first:literal..=$last:literal, $flexible:expr) => {
        schema!($name, $first..=$last, $flexible);

        impl $name {
            /// Decodes the value of a control record, whose first field is its version.
            ///
            /// # Errors
            /// The value is malformed, or its version is unknown.
            pub fn read(value: &[u8]) -> Result<$name, $crate::CodecError> {
                let version = $crate::record::prefix(value)?;
                Ok($crate::message::decode(&bytes::Bytes::copy_from_slice(value), version)?.0)
            }
        }
    };
}

macro_rules! metadata_table {
    ($($variant:ident($body:ident) $type_name:literal;)*) => {
        /// A record of the metadata log.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Record {
            $($variant($body),)*
        }

        $(impl From<$body> for Record {
            fn from(body: $body) -> Record {
                Record::$variant(body)
            }
        })*

        impl Record {
            /// A record of this type with default field values.
            pub(super) fn of_key(key: u32) -> Option<Record> {
                match key {
                    $($body::KEY => Some($body::default().into()),)*
                    _ => None,
                }
            }

            pub(super) fn parts(&self) -> (super::RecordType, &dyn $crate::value::Value) {
                match self {
                    $(Record::$variant(body) => {
                        let last_version = <$body as $crate::Schema>::LAST_VERSION;
                        (super::RecordType { key: $body::KEY, name: $type_name, last_version }, body)
                    })*
                }
            }

            pub(super) fn body_mut(&mut self) -> &mut dyn $crate::value::Value {
                match self {
                    $(Record::$variant(body) => body,)*
                }
            }
        }

        #[test]
        fn every_record_survives_a_round_trip() {
            $($crate::tests::round_trip::<$body>();)*
        }
    };
}

macro_rules! api_table {
    ($table:ident: $($request:ident, $response:ident;)*) => {
        /// Every generated API, in the order of their keys.
        pub const $table: &[$crate::ApiCodec] = &[$($crate::ApiCodec::of::<$request, $response>(),)*];

        #[test]
        fn every_message_survives_a_round_trip() {
            $($crate::tests::round_trip::<$request>(); $crate::tests::round_trip::<$response>();)*
        }
    };
}

macro_rules! record_table {
    ($table:ident: $($key:ident, $value:ident;)*) => {
        /// The record types of the internal topic with this name, in ascending order.
        pub const $table: &[$crate::record::RecordCodec] = &[$($crate::record::RecordCodec::of::<$key, $value>(),)*];

        #[cfg(test)]
        #[allow(non_snake_case)]
        mod $table {
            #[test]
            fn every_record_survives_a_round_trip() {
                $($crate::tests::round_trip::<super::$key>(); $crate::tests::round_trip::<super::$value>();)*
            }
        }
    };
}
