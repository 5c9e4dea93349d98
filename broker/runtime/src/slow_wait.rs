//! Lets waits that are nearly always short be given up, without a timer for each.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, ready};

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notified, Notify};

use crate::bounds::SLOW_WAIT_CHECK_INTERVAL;

/// One shard's waits of some kind. They share a timer, which runs only while there are any.
#[derive(Default)]
pub struct SlowWaits(Rc<Ticker>);

#[derive(Default)]
struct Ticker {
    ticked: Notify,
    is_running: Cell<bool>,
}

impl SlowWaits {
    /// Runs `work`. Once it has taken longer than an interval, `give_up` is asked at each one, and may end it with its own output. If the
    /// wait `is_slow` already, that is asked at once.
    #[inline]
    pub fn wait<T>(
        &self,
        io: &Io,
        mut is_slow: bool,
        mut work: Pin<&mut impl Future<Output = T>>,
        mut give_up: impl FnMut() -> Option<T>,
    ) -> impl Future<Output = T> {
        let (mut tick, mut has_ticked) = (None::<Notified>, false);
        poll_fn(move |cx| {
            if let Poll::Ready(output) = work.as_mut().poll(cx) {
                return Poll::Ready(output);
            }
            loop {
                if let Some(output) = (is_slow && tick.is_none()).then(&mut give_up).flatten() {
                    return Poll::Ready(output);
                }
                ready!(Pin::new(tick.get_or_insert_with(|| self.next_tick(io))).poll(cx));
                (tick, is_slow) = (None, std::mem::replace(&mut has_ticked, true) || is_slow);
            }
        })
    }

    fn next_tick(&self, io: &Io) -> Notified {
        if !self.0.is_running.replace(true) {
            let (ticker, timer) = (Rc::clone(&self.0), io.clone());
            let tick = async move {
                timer.sleep(SLOW_WAIT_CHECK_INTERVAL).await;
                ticker.is_running.set(false);
                ticker.ticked.notify_all();
            };
            io.spawn("slow waits", tick).detach();
        }
        self.0.ticked.notified()
    }
}
