//! Fuzzes the requests to the balancer, and its node: whatever an accepted request leaves in the node can be read again.

use thalweg_balance::Intent;
use thalweg_balance::message::{Command, Request, decode, encode};

pub fn run(data: &[u8]) {
    let mut intent = Intent::read(data).unwrap_or_else(|_malformed| Intent::new(true));
    for line in data.split(|byte| *byte == b'\n') {
        let is_accepted = match decode(line) {
            Ok(Request::Controller(Command::Order(order))) => intent.accept(order).is_ok(),
            Ok(Request::Controller(Command::MayStop(request))) => {
                request.validate().and_then(|()| intent.grant(&request, |_| None, 0)).is_ok()
            }
            Ok(Request::Controller(Command::ReturnPermit(id))) => intent.revoke(id),
            _ => false,
        };
        if is_accepted {
            assert_eq!(Intent::read(&encode(&intent)).as_ref(), Ok(&intent));
        }
    }
}
