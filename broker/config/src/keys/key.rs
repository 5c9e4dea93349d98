//! The definition of a configuration key: its name, its valid values and its effect.

/// The largest batch that the engine accepts, in bytes. No setting can allow more.
pub(crate) const BATCH_BYTES_MAX: i64 = thalweg_engine_core::bounds::BATCH_BYTES_MAX as i64;

/// The smallest `segment.bytes`, as in Kafka 3.2.0.
pub(crate) const SEGMENT_BYTES_MIN: i64 = 14;

/// The default of `max.decompressed.message.bytes`, which stands for no limit: Java's largest array.
pub(crate) const RECORD_BYTES_MAX: i64 = 2_147_483_639;

/// A value's type, as DescribeConfigs names it (`DescribeConfigsResponse.ConfigType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

impl Kind {
    /// Kafka's name, as in the message about a value that does not parse.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Boolean => "BOOLEAN",
            Kind::String => "STRING",
            Kind::Int => "INT",
            Kind::Short => "SHORT",
            Kind::Long => "LONG",
            Kind::Double => "DOUBLE",
            Kind::List => "LIST",
            Kind::Class => "CLASS",
            Kind::Password => "PASSWORD",
        }
    }

    /// The wire code of this type.
    pub const fn code(self) -> i8 {
        match self {
            Kind::Boolean => 1,
            Kind::String => 2,
            Kind::Int => 3,
            Kind::Short => 4,
            Kind::Long => 5,
            Kind::Double => 6,
            Kind::List => 7,
            Kind::Class => 8,
            Kind::Password => 9,
        }
    }
}

/// Which values of its type are valid for a key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Check {
    Any,
    /// A number with this minimum.
    Min(i64),
    /// A number in this inclusive range.
    Range(i64, i64),
    /// -1, or a number with this minimum.
    MinusOneOrMin(i64),
    /// A number in this inclusive range, or -1.
    RangeOrMinusOne(i64, i64),
    /// A floating-point number in this inclusive range.
    Fraction(f64, f64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, in upper or lower case.
    OneOfAnyCase(&'static [&'static str]),
    /// A list of these words.
    EachOneOf(&'static [&'static str]),
    /// A Kafka version, such as `3.2` or `2.8-IV1`.
    KafkaVersion,
    /// `*`, or `partition:broker` pairs.
    ThrottledReplicas,
    /// `earliest`, `latest` or `by_duration:DURATION`.
    OffsetReset,
}

/// The range within which a key's value is applied, where that is narrower than what Kafka accepts. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Limit {
    None,
    Numbers(i64, i64),
    Fractions(f64, f64),
}

/// A key of `server.properties`, of a topic or of a group.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    pub name: &'static str,
    pub kind: Kind,
    /// The default as it would be written in the file; None for no value (Kafka's null).
    pub default: Option<&'static str>,
    pub check: Check,
    pub(crate) limit: Limit,
    /// The description for users. DescribeConfigs returns it as documentation.
    pub doc: &'static str,
    /// For a topic's or a group's key: the broker's key that holds its default.
    pub synonym: Option<&'static str>,
}

impl Key {
    pub const fn new(
        name: &'static str,
        kind: Kind,
        default: Option<&'static str>,
        doc: &'static str,
    ) -> Key {
        Key { name, kind, default, check: Check::Any, limit: Limit::None, doc, synonym: None }
    }

    pub const fn check(self, check: Check) -> Key {
        Key { check, ..self }
    }

    pub(crate) const fn limit(self, limit: Limit) -> Key {
        Key { limit, ..self }
    }

    /// A smaller value is accepted, and applied as `min`.
    pub(crate) const fn raised_to(self, min: i64) -> Key {
        self.limit(Limit::Numbers(min, i64::MAX))
    }

    /// A larger value is accepted, and applied as `max`.
    pub(crate) const fn lowered_to(self, max: i64) -> Key {
        self.limit(Limit::Numbers(i64::MIN, max))
    }

    pub(crate) const fn synonym(self, broker_key: &'static str) -> Key {
        Key { synonym: Some(broker_key), ..self }
    }

    /// Whether the key has any effect on this broker.
    pub(crate) fn has_effect(&self) -> bool {
        !self.doc.starts_with("No effect")
    }

    /// Whether the key's value must be hidden.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }
}
