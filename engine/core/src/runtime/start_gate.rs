//! A startup barrier: shards begin only if all of them can. A shard that served without the others would wait
//! forever for their responses.

use std::sync::{Arc, Condvar, Mutex, PoisonError};

#[derive(Default)]
struct Count {
    missing: usize,
    has_failed: bool,
}

/// One shard's handle to the barrier. Dropping it without [`pass`](Self::pass) aborts the start of all shards.
pub(super) struct StartGate {
    shared: Arc<(Mutex<Count>, Condvar)>,
    is_ready: bool,
}

impl StartGate {
    pub fn for_shards(shards: usize) -> Vec<StartGate> {
        let shared = Arc::new((Mutex::new(Count { missing: shards, has_failed: false }), Condvar::new()));
        (0..shards).map(|_| StartGate { shared: Arc::clone(&shared), is_ready: false }).collect()
    }

    /// Waits until all shards are ready, or one has failed. Returns whether all are ready.
    pub fn pass(mut self) -> bool {
        let shared = Arc::clone(&self.shared);
        self.is_ready = true;
        drop(self);
        let count = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = shared.1.wait_while(count, |count| count.missing > 0 && !count.has_failed);
        !count.unwrap_or_else(PoisonError::into_inner).has_failed
    }
}

impl Drop for StartGate {
    fn drop(&mut self) {
        let mut count = self.shared.0.lock().unwrap_or_else(PoisonError::into_inner);
        count.missing -= 1;
        count.has_failed |= !self.is_ready;
        self.shared.1.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_begin_together_or_not_at_all() {
        for has_failure in [false, true] {
            let mut gates = StartGate::for_shards(3);
            let last = gates.pop().unwrap();
            let others: Vec<_> = gates.into_iter().map(|gate| std::thread::spawn(|| gate.pass())).collect();
            assert!((!has_failure).then_some(last).is_none_or(StartGate::pass));
            assert!(others.into_iter().all(|other| other.join().unwrap() != has_failure));
        }
    }
}
