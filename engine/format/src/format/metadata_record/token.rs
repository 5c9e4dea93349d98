//! The delegation token records (KIP-48). They do not contain the token's HMAC.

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

/// Removes a token (api key 26).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveDelegationTokenRecord {
    pub token_id: String,
}
