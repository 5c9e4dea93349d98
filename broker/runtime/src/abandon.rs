//! Gives up a wait that has become pointless, such as for a broker that has been replaced.

use std::io;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;

use crate::bounds::REPLACEMENT_CHECK_INTERVAL;
use crate::first_of;

/// The result of `work`, or None once `is_pointless`, which is asked after each `interval`. `work` is dropped then.
pub async fn abandon_if<T>(
    io: &Io,
    interval: Duration,
    is_pointless: impl Fn() -> bool,
    work: impl Future<Output = T>,
) -> Option<T> {
    let watch = async {
        io.sleep(interval).await;
        while !is_pointless() {
            io.sleep(interval).await;
        }
    };
    let mut result = None;
    first_of(async { result = Some(work.await) }, watch).await;
    result
}

/// The result of an `exchange` with another broker, unless that one `is_replaced` first. One that is frozen or cut off would hold the
/// request for its whole timeout.
pub fn unless_replaced<T>(
    io: &Io,
    is_replaced: impl Fn() -> bool,
    exchange: impl Future<Output = io::Result<T>>,
) -> impl Future<Output = io::Result<T>> {
    // Its future is large, and each one around it would hold another copy.
    let response = abandon_if(io, REPLACEMENT_CHECK_INTERVAL, is_replaced, Box::pin(exchange));
    async { response.await.unwrap_or_else(|| Err(io::Error::other("another broker has taken over"))) }
}
