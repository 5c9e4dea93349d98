//! Executes reads. Those that wait together share a transaction, because a round trip costs as much as dozens of keys.

use thalweg_node_store::Stat;

use crate::bounds::PAGE_KEYS;
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::key::{ROOT, decode_node};
use crate::message::{self, KEYS_ONLY, Range, Span, Txn};
use crate::shared::{Found, Read, Shared};
use crate::watches::Aspect;

pub(crate) async fn range(gateway: &mut Gateway<'_>, request: &str) -> Result<Range, Failure> {
    message::decode(&gateway.call("kv/range", request).await?)
}

/// One response for each request. A later one is never older than an earlier one.
pub(crate) async fn ranges(gateway: &mut Gateway<'_>, requests: &[String]) -> Result<Vec<Range>, Failure> {
    let operations: Vec<_> = requests.iter().map(|request| message::range(request)).collect();
    match gateway.call("kv/txn", &message::txn(&[], &operations, &[])).await {
        // With a full database, etcd 3.4 refuses even a transaction that only reads.
        Err(Failure::TooLarge(_) | Failure::ResponseTooLarge(_) | Failure::NoSpace) => {}
        body => return message::decode::<Txn>(&body?)?.into_ranges(requests.len()),
    }
    let mut responses = Vec::new();
    for request in requests {
        responses.push(range(gateway, request).await?);
    }
    Ok(responses)
}

/// Responds to `reads`, if the session still exists after them.
pub(crate) async fn nodes(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
    reads: Vec<Read>,
) -> Result<(), Failure> {
    let (keys, mut requests) = (shared.keys(), Vec::new());
    for Read { path, aspect, is_watched, .. } in &reads {
        // Before the read is sent, because the event of a later change can overtake the response.
        if *is_watched {
            shared.watches.borrow_mut().add(path, *aspect);
        }
        // With the value in any case: it has the creation time.
        requests.push(Span::one(&keys.node(path)).with(""));
        requests.extend((*aspect == Aspect::Children).then(|| page(&keys.children(path), 0)));
    }
    requests.push(Span::one(&keys.session(shared.lease())).with(""));
    let mut responses = ranges(gateway, &requests).await?.into_iter();
    let session = responses
        .next_back()
        .filter(|session| session.version() > 0 || shared.is_read_only)
        .ok_or_else(Failure::session_lost)?;
    shared.seen.note(session.header.revision, 0);
    for Read { path, aspect, is_watched, response } in reads {
        let node = responses.next().and_then(|mut found| found.kvs.pop()).map(decode_node);
        let node = node.or_else(|| (path == ROOT).then(|| (Vec::new(), Stat::default())));
        let first_page = if aspect == Aspect::Children { responses.next() } else { None };
        let children = names(shared, gateway, &path, first_page).await?;
        if is_watched && node.is_none() && aspect != Aspect::Existence {
            shared.watches.borrow_mut().withdraw(&path, aspect);
        }
        response.send(Ok(node.map(|(data, stat)| Found { data, stat, children })));
    }
    Ok(())
}

/// The request for the first keys of `span`. Revision 0 is the present.
fn page(span: &Span, revision: i64) -> String {
    span.with(&format!(r#"{KEYS_ONLY},"limit":"{PAGE_KEYS}","revision":"{revision}""#))
}

/// The names of a node's children, all as of the first page's revision.
async fn names(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
    path: &str,
    first_page: Option<Range>,
) -> Result<Vec<String>, Failure> {
    let (keys, mut names) = (shared.keys(), Vec::new());
    let Some(mut found) = first_page else { return Ok(names) };
    let revision = found.header.revision;
    loop {
        let paths = found.kvs.iter().filter_map(|child| keys.path(&child.key));
        names.extend(paths.filter_map(|child| Some(child.rsplit_once('/')?.1.to_owned())));
        let Some(last) = found.kvs.last().filter(|_| found.more) else { return Ok(names) };
        let rest = Span { key: [&last.key[..], &[0]].concat(), ..keys.children(path) };
        found = range(gateway, &page(&rest, revision)).await?;
    }
}
