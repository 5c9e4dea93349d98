//! Gives up a wait that has become pointless, such as for a broker that has been replaced.

use std::time::Duration;

use thalweg_engine_core::reactor::Io;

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
