//! The delegation token records (KIP-48). They do not contain the token's HMAC.

use super::flexible::{Reader, Tags, put_string, put_vec};
use super::{Body, EncodeError};
use crate::format::Malformed;
use std::ops::RangeInclusive;

/// Creates or updates a token (api key 10). Principals look like `User:alice`, and timestamps are in
/// milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationTokenRecord {
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    pub renewers: Vec<String>,
    pub issue_timestamp: i64,
    pub max_timestamp: i64,
    pub expiration_timestamp: i64,
    pub token_id: String,
}

impl Body for DelegationTokenRecord {
    const NAME: &'static str = "DelegationTokenRecord";
    const API_KEY: u32 = 10;
    const VERSIONS: RangeInclusive<u32> = 0..=0;

    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let record = Self {
            owner: from.string()?,
            requester: from.string()?,
            renewers: from.vec(1, Reader::string)?,
            issue_timestamp: from.i64()?,
            max_timestamp: from.i64()?,
            expiration_timestamp: from.i64()?,
            token_id: from.string()?,
        };
        from.no_tags()?;
        Ok(record)
    }

    fn write(&self, _: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        put_string(&self.owner, out)?;
        put_string(&self.requester, out)?;
        put_vec(&self.renewers, out, |renewer, out| put_string(renewer, out))?;
        for time in [self.issue_timestamp, self.max_timestamp, self.expiration_timestamp] {
            out.extend_from_slice(&time.to_be_bytes());
        }
        put_string(&self.token_id, out)?;
        Tags::default().finish(out);
        Ok(())
    }
}

/// Removes a token (api key 26).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveDelegationTokenRecord {
    pub token_id: String,
}

impl Body for RemoveDelegationTokenRecord {
    const NAME: &'static str = "RemoveDelegationTokenRecord";
    const API_KEY: u32 = 26;
    const VERSIONS: RangeInclusive<u32> = 0..=0;

    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let record = Self { token_id: from.string()? };
        from.no_tags()?;
        Ok(record)
    }

    fn write(&self, _: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        put_string(&self.token_id, out)?;
        Tags::default().finish(out);
        Ok(())
    }
}
