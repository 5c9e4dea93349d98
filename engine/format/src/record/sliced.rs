//! Copies and checksums bytes in slices, and yields to the shard's other tasks in between.
//!
//! A batch of 100 KB can decompress to one record of `DECOMPRESSED_BYTES_MAX`, and a single copy of that into fresh memory takes
//! over 100 ms. So whatever grows with the decompressed size goes through here, including the reallocation of a buffer.

use std::ops::{Deref, DerefMut};

use thalweg_engine_io::reactor::Io;

use crate::bounds::{DECODE_PIECE_BYTES, DECODE_TURN_WORK};

/// Counts a task's work, and yields after each `DECODE_TURN_WORK`.
pub struct Pace<'a> {
    io: Option<&'a Io>,
    work: usize,
}

impl<'a> Pace<'a> {
    /// Without a shard to yield to, no future is ever pending.
    pub fn new(io: Option<&'a Io>) -> Pace<'a> {
        Pace { io, work: 0 }
    }

    pub async fn spend(&mut self, work: usize) {
        self.work += work;
        if self.work >= DECODE_TURN_WORK {
            self.work = 0;
            if let Some(io) = self.io {
                io.yield_now().await;
            }
        }
    }

    /// The checksum of `bytes`. `append` extends a checksum that starts at 0.
    pub async fn checksum(&mut self, bytes: &[u8], append: fn(u32, &[u8]) -> u32) -> u32 {
        let mut crc = 0;
        for slice in bytes.chunks(DECODE_PIECE_BYTES) {
            crc = append(crc, slice);
            self.spend(slice.len()).await;
        }
        crc
    }

    /// Appends `bytes` to a vector that has the capacity for them.
    async fn copy(&mut self, bytes: &[u8], to: &mut Vec<u8>) {
        for slice in bytes.chunks(DECODE_PIECE_BYTES) {
            to.extend_from_slice(slice);
            self.spend(slice.len()).await;
        }
    }
}

/// A growing buffer that is filled, and moved when it is full, in slices.
pub struct SlicedBuffer<'a> {
    bytes: Vec<u8>,
    pace: Pace<'a>,
}

impl<'a> SlicedBuffer<'a> {
    pub fn new(io: Option<&'a Io>) -> SlicedBuffer<'a> {
        SlicedBuffer::with_capacity(io, 0)
    }

    pub fn with_capacity(io: Option<&'a Io>, bytes: usize) -> SlicedBuffer<'a> {
        SlicedBuffer { bytes: Vec::with_capacity(bytes), pace: Pace::new(io) }
    }

    /// Appends `parts`, one after the other. The buffer grows at most once.
    pub async fn extend(&mut self, parts: &[&[u8]]) {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        let needed = self.bytes.len() + added;
        if needed > self.bytes.capacity() {
            let mut larger = Vec::with_capacity(needed.max(2 * self.bytes.capacity()));
            self.pace.copy(&self.bytes, &mut larger).await;
            self.bytes = larger;
        }
        for part in parts {
            self.pace.copy(part, &mut self.bytes).await;
        }
    }

    /// The [checksum](Pace::checksum) of the bytes from `start` on.
    pub async fn checksum(&mut self, start: usize, append: fn(u32, &[u8]) -> u32) -> u32 {
        self.pace.checksum(&self.bytes[start..], append).await
    }

    /// For the owner's other work, which shares the buffer's turn.
    pub fn pace(&mut self) -> &mut Pace<'a> {
        &mut self.pace
    }

    pub fn into_vec(self) -> Vec<u8> {
        self.bytes
    }
}

impl Deref for SlicedBuffer<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for SlicedBuffer<'_> {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::time::Duration;

    use proptest::prelude::*;
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
    use thalweg_protocol::checksum::{crc32c, crc32c_append};

    use super::*;

    /// A size that takes [`TURNS`] to copy or to checksum.
    pub(crate) const LARGE_BYTES: usize = TURNS * DECODE_TURN_WORK;
    pub(crate) const TURNS: usize = 8;

    /// Runs `work` on a shard. Returns its result, and how often it yielded.
    pub(crate) fn count_yields<T: 'static>(work: impl AsyncFnOnce(Io) -> T + 'static) -> (T, usize) {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        let counted = async move {
            let (mut work, mut polls) = (pin!(work(io)), 0);
            let result = poll_fn(|context| {
                polls += 1;
                work.as_mut().poll(context)
            });
            (result.await, polls - 1)
        };
        runner.run(0, Duration::from_secs(60), counted).unwrap()
    }

    #[test]
    fn a_large_copy_and_the_move_of_a_full_buffer_both_yield() {
        let (bytes, yields) = count_yields(async |io| {
            let mut buffer = SlicedBuffer::new(Some(&io));
            buffer.extend(&[&vec![7; LARGE_BYTES]]).await;
            buffer.extend(&[b"x"]).await;
            buffer.len()
        });
        assert_eq!((bytes, yields), (LARGE_BYTES + 1, 2 * TURNS));
    }

    #[test]
    fn small_copies_share_a_turn() {
        let ((), yields) = count_yields(async |io| {
            let mut buffer = SlicedBuffer::with_capacity(Some(&io), LARGE_BYTES);
            for _ in 0..LARGE_BYTES / 64 {
                buffer.extend(&[&[7; 64]]).await;
            }
        });
        assert_eq!(yields, TURNS);
    }

    proptest! {
        #[test]
        fn content_and_checksum_do_not_depend_on_the_slices(
            sizes in prop::collection::vec(0..3 * DECODE_PIECE_BYTES, 0..5),
        ) {
            let parts: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|at| (at % 251) as u8).collect()).collect();
            let expected = parts.concat();
            let ((crc, bytes), _) = count_yields(async move |io| {
                let mut buffer = SlicedBuffer::new(Some(&io));
                for part in &parts {
                    let (first, second) = part.split_at(part.len() / 3);
                    buffer.extend(&[first, second]).await;
                }
                (buffer.checksum(0, crc32c_append).await, buffer.into_vec())
            });
            prop_assert_eq!(crc, crc32c(&expected));
            prop_assert!(bytes == expected);
        }
    }
}
