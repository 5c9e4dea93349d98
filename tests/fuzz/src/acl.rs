//! Fuzzes the parsing of ACLs and ACL filters, in requests of every version.

use thalweg_server::api::acl::parse;

pub fn run(data: &[u8]) {
    let Some((version, body)) = crate::parts::<(u8, &[u8])>(data) else { return };
    let version = i16::from(version % 4);
    // A parse error is acceptable: the server would close the connection.
    let _parsed = parse(body, version, version >= 2);
}
