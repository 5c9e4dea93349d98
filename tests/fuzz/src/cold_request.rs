//! Fuzzes the body of every request except Produce and Fetch, in any version. Validation and decoding must
//! not panic, or allocate more than the input's size justifies.

use bytes::Bytes;
use thalweg_server::api::{APIS, parse};

pub fn run(data: &[u8]) {
    let [api, version, body @ ..] = data else { return };
    let api = APIS[usize::from(*api) % APIS.len()];
    let (first, last) = api.versions;
    let version = first + i16::from(*version) % (last - first + 1);
    // Both an error and a decoded request are acceptable.
    let _ = parse::parse(api.key, version, &Bytes::copy_from_slice(body));
}
