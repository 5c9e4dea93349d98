//! Kafka's message formatters, by class name.

use std::io::{self, Write};
use std::ops::RangeInclusive;

use thalweg_messages::record::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

use super::deserializer::Deserializer;
use crate::coordinator_record::{
    CoordinatorRecordError, format_group, format_offset, format_transaction, format_transaction_json,
    is_newer_type, json,
};
use crate::record_client::Properties;
use crate::record_client::exception::Exception;

/// A record as it was fetched.
#[derive(Debug, Clone, Copy)]
pub struct Incoming<'a> {
    pub partition: i32,
    pub offset: i64,
    /// The delivery count, which only a share consumer has.
    pub delivery_count: Option<i16>,
    pub timestamp: RecordTimestamp,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Header names and values. A value may be null.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// A record's timestamp in ms since the epoch, with its timestamp type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordTimestamp {
    None,
    Create(i64),
    LogAppend(i64),
}

/// Why a record could not be written.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("{0}")]
    Thrown(Exception),
    #[error(transparent)]
    Record(#[from] CoordinatorRecordError),
    /// Writing to stdout failed, usually because the pipe was closed.
    #[error("cannot write to stdout: {0}")]
    Output(#[from] io::Error),
}

/// One of Kafka's formatters.
pub enum Formatter {
    Default(Box<Columns>),
    /// `LoggingMessageFormatter`. It prints like the default formatter, because its log output is below the
    /// level that Kafka's tools show.
    Logging(Box<Columns>),
    NoOp,
    Offsets,
    Groups,
    Transactions,
    TransactionsAsJson,
    /// Kafka 4's formatter for these record types of an internal topic.
    Json(json::Topic, RangeInclusive<i16>),
}

impl Formatter {
    /// # Errors
    /// If the class is unknown, or a property has an unknown value.
    pub fn of_class(class: &str, properties: &Properties) -> Result<Formatter, Exception> {
        match class {
            "kafka.tools.DefaultMessageFormatter"
            | "org.apache.kafka.tools.consumer.DefaultMessageFormatter" => {
                Ok(Formatter::Default(Box::new(Columns::new(properties)?)))
            }
            "kafka.tools.LoggingMessageFormatter"
            | "org.apache.kafka.tools.consumer.LoggingMessageFormatter" => {
                Ok(Formatter::Logging(Box::new(Columns::new(properties)?)))
            }
            "kafka.tools.NoOpMessageFormatter" | "org.apache.kafka.tools.consumer.NoOpMessageFormatter" => {
                Ok(Formatter::NoOp)
            }
            "kafka.coordinator.group.GroupMetadataManager$OffsetsMessageFormatter" => Ok(Formatter::Offsets),
            "kafka.coordinator.group.GroupMetadataManager$GroupMetadataMessageFormatter" => {
                Ok(Formatter::Groups)
            }
            "kafka.coordinator.transaction.TransactionLog$TransactionLogMessageFormatter" => {
                Ok(Formatter::Transactions)
            }
            "org.apache.kafka.tools.consumer.OffsetsMessageFormatter" => {
                Ok(Formatter::Json(CONSUMER_OFFSETS, 0..=1))
            }
            "org.apache.kafka.tools.consumer.GroupMetadataMessageFormatter" => {
                Ok(Formatter::Json(CONSUMER_OFFSETS, 2..=2))
            }
            "org.apache.kafka.tools.consumer.ShareGroupMessageFormatter" => {
                Ok(Formatter::Json(CONSUMER_OFFSETS, 10..=15))
            }
            "org.apache.kafka.tools.consumer.group.share.ShareGroupStateMessageFormatter" => {
                Ok(Formatter::Json(SHARE_GROUP_STATE, 0..=1))
            }
            "org.apache.kafka.tools.consumer.TransactionLogMessageFormatter" => {
                Ok(Formatter::TransactionsAsJson)
            }
            other => Err(Exception::new("java.lang.ClassNotFoundException", other)),
        }
    }

    /// # Errors
    /// If the formatter cannot decode the record, or stdout is closed.
    pub fn write(&self, record: &Incoming<'_>, out: &mut dyn Write) -> Result<(), FormatError> {
        match self {
            Formatter::Default(columns) | Formatter::Logging(columns) => return columns.write(record, out),
            Formatter::NoOp => {}
            Formatter::Offsets | Formatter::Groups => {
                let Some(key) = record.key.filter(|key| !is_newer_type(key)) else { return Ok(()) };
                let format = if matches!(self, Formatter::Offsets) { format_offset } else { format_group };
                if let Some(line) = format(key, record.value)? {
                    out.write_all(line.as_bytes())?;
                }
            }
            Formatter::Json(topic, kinds) => {
                let Some(key) = record.key else { return Ok(()) };
                out.write_all(json::format(topic, kinds, key, record.value)?.unwrap_or_default().as_bytes())?;
            }
            Formatter::Transactions | Formatter::TransactionsAsJson => {
                let Some(key) = record.key else { return Ok(()) };
                let format = if matches!(self, Formatter::Transactions) {
                    format_transaction
                } else {
                    format_transaction_json
                };
                out.write_all(format(key, record.value)?.as_bytes())?;
            }
        }
        Ok(())
    }
}

/// `DefaultMessageFormatter`: columns that are enabled individually, and printed in a fixed order.
#[derive(Debug)]
pub struct Columns {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    separator: Vec<u8>,
    line_end: Vec<u8>,
    header_separator: Vec<u8>,
    null: Vec<u8>,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    header_deserializer: Deserializer,
}

impl Columns {
    fn new(properties: &Properties) -> Result<Columns, Exception> {
        let is = |name: &str, default: bool| match properties.get(name) {
            Some(value) => value.trim().eq_ignore_ascii_case("true"),
            None => default,
        };
        let bytes = |name: &str, default: &str| properties.get(name).unwrap_or(default).as_bytes().to_vec();
        let deserializer = |name: &str| match properties.get(name) {
            Some(class) => Deserializer::of_class(class, name, properties),
            None => Ok(Deserializer::Bytes),
        };
        Ok(Columns {
            timestamp: is("print.timestamp", false),
            partition: is("print.partition", false),
            offset: is("print.offset", false),
            delivery: is("print.delivery", false),
            epoch: is("print.epoch", false),
            headers: is("print.headers", false),
            key: is("print.key", false),
            value: is("print.value", true),
            separator: bytes("key.separator", "\t"),
            line_end: bytes("line.separator", "\n"),
            header_separator: bytes("headers.separator", ","),
            null: bytes("null.literal", "null"),
            key_deserializer: deserializer("key.deserializer")?,
            value_deserializer: deserializer("value.deserializer")?,
            header_deserializer: deserializer("headers.deserializer")?,
        })
    }

    /// Each column is followed by the separator, the last one by the end of the line.
    fn write(&self, record: &Incoming<'_>, out: &mut dyn Write) -> Result<(), FormatError> {
        type Column = fn(&Columns, &Incoming<'_>, &mut dyn Write) -> Result<(), FormatError>;
        let columns: [(bool, Column); 8] = [
            (self.timestamp, Columns::write_timestamp),
            (self.partition, |_, record, out| Ok(write!(out, "Partition:{}", record.partition)?)),
            (self.offset, |_, record, out| Ok(write!(out, "Offset:{}", record.offset)?)),
            (self.delivery, Columns::write_delivery),
            // Kafka's tools do not pass the leader epoch to their formatter.
            (self.epoch, |_, _, out| Ok(write!(out, "Epoch:NOT_PRESENT")?)),
            (self.headers, Columns::write_headers),
            (self.key, |own, record, out| own.write_field(own.key_deserializer, record.key, out)),
            (self.value, |own, record, out| own.write_field(own.value_deserializer, record.value, out)),
        ];
        let mut chosen = columns.iter().filter(|(chosen, _)| *chosen).peekable();
        while let Some((_, column)) = chosen.next() {
            column(self, record, out)?;
            out.write_all(if chosen.peek().is_some() { &self.separator } else { &self.line_end })?;
        }
        Ok(())
    }

    fn write_timestamp(&self, record: &Incoming<'_>, out: &mut dyn Write) -> Result<(), FormatError> {
        match record.timestamp {
            RecordTimestamp::None => write!(out, "NO_TIMESTAMP")?,
            RecordTimestamp::Create(at) => write!(out, "CreateTime:{at}")?,
            RecordTimestamp::LogAppend(at) => write!(out, "LogAppendTime:{at}")?,
        }
        Ok(())
    }

    fn write_delivery(&self, record: &Incoming<'_>, out: &mut dyn Write) -> Result<(), FormatError> {
        match record.delivery_count {
            Some(count) => write!(out, "Delivery:{count}")?,
            None => write!(out, "Delivery:NOT_PRESENT")?,
        }
        Ok(())
    }

    fn write_headers(&self, record: &Incoming<'_>, out: &mut dyn Write) -> Result<(), FormatError> {
        if record.headers.is_empty() {
            return Ok(out.write_all(b"NO_HEADERS")?);
        }
        for (index, (name, value)) in record.headers.iter().enumerate() {
            if index > 0 {
                out.write_all(&self.header_separator)?;
            }
            write!(out, "{name}:")?;
            self.write_field(self.header_deserializer, *value, out)?;
        }
        Ok(())
    }

    fn write_field(
        &self,
        deserializer: Deserializer,
        bytes: Option<&[u8]>,
        out: &mut dyn Write,
    ) -> Result<(), FormatError> {
        let text = deserializer.text(bytes.unwrap_or(&self.null)).map_err(FormatError::Thrown)?;
        Ok(out.write_all(&text)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(properties: &[&str]) -> String {
        let arguments: Vec<String> = properties.iter().map(|&pair| pair.to_owned()).collect();
        let class = "kafka.tools.DefaultMessageFormatter";
        let formatter = Formatter::of_class(class, &Properties::of_arguments(&arguments)).unwrap();
        let record = Incoming {
            partition: 1,
            offset: 2,
            delivery_count: Some(4),
            timestamp: RecordTimestamp::Create(3),
            key: Some(b"k"),
            value: None,
            headers: &[("a", Some(b"1")), ("b", None)],
        };
        let mut out = Vec::new();
        formatter.write(&record, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn columns_are_in_kafkas_order() {
        assert_eq!(written(&[]), "null\n");
        let all = [
            "print.timestamp=true",
            "print.partition=true",
            "print.offset=true",
            "print.headers=true",
            "print.key=true",
        ];
        assert_eq!(written(&all), "CreateTime:3\tPartition:1\tOffset:2\ta:1,b:null\tk\tnull\n");
        assert_eq!(written(&["print.key=true", "print.value=false", "line.separator=;"]), "k;");
        assert_eq!(written(&["print.key=TRUE ", "key.separator=|", "null.literal=-"]), "k|-\n");
        assert_eq!(written(&["print.value=false"]), "");
        assert_eq!(written(&["print.delivery=true", "print.offset=true"]), "Offset:2\tDelivery:4\tnull\n");
    }

    #[test]
    fn the_formatters_of_offsets_and_classic_groups_skip_newer_records() {
        let key = Some(&[0, 3, 0, 1, b'g'][..]);
        let record = Incoming {
            partition: 0,
            offset: 0,
            delivery_count: None,
            timestamp: RecordTimestamp::None,
            key,
            value: None,
            headers: &[],
        };
        for formatter in [Formatter::Offsets, Formatter::Groups, Formatter::Json(CONSUMER_OFFSETS, 0..=1)] {
            let mut out = Vec::new();
            formatter.write(&record, &mut out).unwrap();
            assert!(out.is_empty());
        }
    }

    #[test]
    fn an_unknown_class_is_named() {
        let error =
            Formatter::of_class("kafka.tools.ChecksumMessageFormatter", &Properties::new()).err().unwrap();
        assert_eq!(
            error.to_string(),
            "java.lang.ClassNotFoundException: kafka.tools.ChecksumMessageFormatter"
        );
    }
}
