//! A connection's responses, in the order of its requests. The response to a Produce is encoded at once, and
//! held, with all that follow it, until its commit.

use std::collections::VecDeque;

#[derive(Default)]
pub struct Outbox {
    /// New responses are appended here.
    pub queued: Vec<u8>,
    /// The bytes that have ever left `queued`.
    dequeued: usize,
    /// Where the response to each uncommitted request begins, in the stream of all responses.
    held: VecDeque<usize>,
    /// A buffer of its own, because `queued` may grow while the kernel reads this one.
    sending: Vec<u8>,
    sent: usize,
}

impl Outbox {
    /// Holds the bytes of `queued` from `start` on, until the matching [`release`](Self::release).
    pub fn hold(&mut self, start: usize) {
        self.held.push_back(self.dequeued + start);
    }

    /// Ends the oldest hold.
    pub fn release(&mut self) {
        self.held.pop_front();
    }

    pub fn is_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// The bytes to send next. They stay in place until the next call.
    pub fn unsent(&mut self) -> &[u8] {
        if self.sent == self.sending.len() {
            self.sending.clear();
            self.sent = 0;
            match self.held.front() {
                Some(start) => self.sending.extend(self.queued.drain(..start - self.dequeued).as_slice()),
                None => std::mem::swap(&mut self.sending, &mut self.queued),
            }
            self.dequeued += self.sending.len();
        }
        &self.sending[self.sent..]
    }

    pub fn mark_sent(&mut self, bytes: usize) {
        self.sent += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_waits_for_its_own_commit_and_for_earlier_ones() {
        let mut outbox = Outbox::default();
        outbox.queued.extend(b"aBcD");
        outbox.hold(1);
        outbox.hold(3);
        assert_eq!(outbox.unsent(), b"a");
        outbox.mark_sent(1);
        assert_eq!(outbox.unsent(), b"");
        outbox.release();
        assert_eq!(outbox.unsent(), b"Bc");
        outbox.mark_sent(1);
        outbox.release();
        assert_eq!(outbox.unsent(), b"c");
        outbox.mark_sent(1);
        assert_eq!(outbox.unsent(), b"D");
    }
}
