//! A body of any request but Produce and Fetch, in any version: its shape is checked and it is decoded,
//! without a panic and without memory beyond what its bytes justify.

use bytes::Bytes;
use thalweg_server::api::{APIS, parse};

pub fn run(data: &[u8]) {
    let [api, version, body @ ..] = data else { return };
    let api = APIS[usize::from(*api) % APIS.len()];
    let (first, last) = api.versions;
    let version = first + i16::from(*version) % (last - first + 1);
    // Refused or decoded; both are fine.
    let _ = parse::parse(api.key, version, &Bytes::copy_from_slice(body));
}
