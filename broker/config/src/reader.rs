//! Typed access to the values of broker keys, with their defaults.

use std::time::Duration;

use crate::keys::broker_keys;
use crate::keys::value::{InvalidValue, Value};
use crate::properties::Properties;

/// Reads typed values through the table, so that a key that is not in it cannot be read.
pub(crate) struct Reader<'a> {
    pub(crate) properties: &'a Properties,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(properties: &'a Properties) -> Reader<'a> {
        Reader { properties }
    }

    /// The unparsed value of a key that is in no table.
    pub(crate) fn raw(&self, name: &str) -> Option<&str> {
        self.properties.get(name)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.properties.get(name).is_some()
    }

    /// The effective value. A value that is set is clamped to the key's limit.
    pub(crate) fn value(&self, name: &str) -> Result<Option<Value>, InvalidValue> {
        let Some(key) = broker_keys::find(name) else { unreachable!("{name} is not in the table of keys") };
        match self.properties.get(name) {
            Some(text) => key.parse(text).map(|value| Some(key.applied(value))),
            None => Ok(key.default_value()),
        }
    }

    /// A string value. An empty string counts as not set.
    pub(crate) fn text(&self, name: &str) -> Result<Option<String>, InvalidValue> {
        Ok(self.value(name)?.map(|value| value.to_string()).filter(|text| !text.is_empty()))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, InvalidValue> {
        Ok(self.value(name)? == Some(Value::Boolean(true)))
    }

    pub(crate) fn optional_number(&self, name: &str) -> Result<Option<i64>, InvalidValue> {
        match self.value(name)? {
            Some(Value::Number(number)) => Ok(Some(number)),
            None => Ok(None),
            Some(other) => unreachable!("{name} is a number, not {other:?}"),
        }
    }

    pub(crate) fn number(&self, name: &str) -> Result<i64, InvalidValue> {
        let number = self.optional_number(name)?;
        Ok(number.unwrap_or_else(|| unreachable!("{name} has a default")))
    }

    pub(crate) fn fraction(&self, name: &str) -> Result<f64, InvalidValue> {
        match self.value(name)? {
            Some(Value::Double(number)) => Ok(number),
            other => unreachable!("{name} is a fraction with a default, not {other:?}"),
        }
    }

    pub(crate) fn int(&self, name: &str) -> Result<i32, InvalidValue> {
        Ok(i32::try_from(self.number(name)?).unwrap_or(i32::MAX))
    }

    /// A number whose minimum in the key table is 0 or more.
    pub(crate) fn unsigned(&self, name: &str) -> Result<u64, InvalidValue> {
        Ok(u64::try_from(self.number(name)?).unwrap_or(0))
    }

    pub(crate) fn millis(&self, name: &str) -> Result<Duration, InvalidValue> {
        self.unsigned(name).map(Duration::from_millis)
    }

    pub(crate) fn size(&self, name: &str) -> Result<usize, InvalidValue> {
        Ok(usize::try_from(self.number(name)?).unwrap_or(0))
    }

    /// The first of `names` that has a value, converted to milliseconds. Each name is paired with its unit in
    /// milliseconds.
    pub(crate) fn first_ms(&self, names: &[(&str, i64)]) -> Result<Option<(String, i64)>, InvalidValue> {
        for (name, unit_ms) in names {
            if let Some(number) = self.optional_number(name)? {
                return Ok(Some(((*name).to_owned(), number.saturating_mul(*unit_ms))));
            }
        }
        Ok(None)
    }
}
