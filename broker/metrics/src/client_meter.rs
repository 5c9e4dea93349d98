//! Counts one shard's requests and bytes by client, and only while someone is looking.
//!
//! Invariant: its memory is bounded for any number of client ids. A client that stays among the busiest keeps its exact counts.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;

use foldhash::HashMap;
use thalweg_balance::message::ClientRow;

use crate::bounds::CLIENTS_METERED_MAX;

#[derive(Default)]
pub struct ClientMeter {
    is_on: Cell<bool>,
    table: RefCell<Table>,
}

#[derive(Default)]
struct Table {
    /// By principal and client id.
    rows: HashMap<String, HashMap<String, ClientRow>>,
    count: usize,
    evicted: ClientRow,
}

impl ClientMeter {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Counts a request if `request_bytes` is not 0. Call it only while the meter [is on](Self::is_on), with a client id of bounded length.
    pub fn count(&self, principal: &str, client_id: &str, request_bytes: usize, response_bytes: usize) {
        let client_id = if is_of_broker(client_id) { ClientRow::BROKERS } else { client_id };
        let (requests, request_bytes, response_bytes) =
            (u64::from(request_bytes > 0), request_bytes as u64, response_bytes as u64);
        let more = ClientRow { requests, request_bytes, response_bytes, ..ClientRow::default() };
        let mut table = self.table.borrow_mut();
        match table.rows.get_mut(principal).and_then(|rows| rows.get_mut(client_id)) {
            Some(row) => row.add(&more),
            None => table.insert(ClientRow {
                principal: principal.to_owned(),
                client_id: Some(client_id.to_owned()),
                ..more
            }),
        }
    }

    pub(crate) fn begin(&self) {
        self.table.take();
        self.is_on.set(true);
    }

    /// The counts since [`begin`](Self::begin).
    pub(crate) fn end(&self) -> Vec<ClientRow> {
        self.is_on.set(false);
        let mut table = self.table.take();
        let mut rows = table.take_rows();
        rows.extend(Some(table.evicted).filter(|evicted| evicted.weight() > 0));
        rows
    }
}

impl Table {
    fn insert(&mut self, row: ClientRow) {
        if self.count == CLIENTS_METERED_MAX {
            let mut rows = self.take_rows();
            rows.sort_by_key(|row| Reverse(row.weight()));
            rows.drain(CLIENTS_METERED_MAX / 2..).for_each(|row| self.evicted.add(&row));
            rows.into_iter().for_each(|row| self.insert(row));
        }
        self.count += 1;
        self.rows
            .entry(row.principal.clone())
            .or_default()
            .insert(row.client_id.clone().unwrap_or_default(), row);
    }

    fn take_rows(&mut self) -> Vec<ClientRow> {
        self.count = 0;
        self.rows.drain().flat_map(|(_, rows)| rows.into_values()).collect()
    }
}

/// Whether a client id is one that brokers use among each other, such as `broker-1-fetcher-0`.
fn is_of_broker(client_id: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let Some(rest) = client_id.strip_prefix("broker-") else { return false };
    let Some((id, purpose)) = rest.split_once('-') else { return is_number(rest) };
    is_number(id)
        && (matches!(purpose, "to-controller" | "probe")
            || purpose.strip_prefix("fetcher-").is_some_and(is_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_whose_id_begins_like_a_brokers_is_listed_by_name() {
        assert!(
            ["broker-1", "broker-12-fetcher-0", "broker-1-probe", "broker-0-to-controller"]
                .into_iter()
                .all(is_of_broker)
        );
        assert!(
            !["broker-1-monitor", "broker-2fa", "broker-", "broker-1-fetcher-app"]
                .into_iter()
                .any(is_of_broker)
        );
    }

    #[test]
    fn any_number_of_client_ids_takes_bounded_memory_and_loses_neither_the_busiest_nor_a_byte() {
        let meter = ClientMeter::default();
        meter.begin();
        for number in 0..100_000 {
            meter.count("User:a", "steady", 100, 0);
            meter.count(&format!("User:{}", number % 7), &number.to_string(), 100, 1);
        }
        let rows = meter.end();
        assert!(rows.len() <= CLIENTS_METERED_MAX + 1 && !meter.is_on());
        assert_eq!(
            rows.iter().find(|row| row.client_id.as_deref() == Some("steady")).unwrap().requests,
            100_000
        );
        assert_eq!(rows.iter().map(|row| row.request_bytes + row.response_bytes).sum::<u64>(), 20_100_000);
    }
}
