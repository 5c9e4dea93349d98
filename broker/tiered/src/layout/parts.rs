//! Writes one object from a stream of bytes: with one request if it is small, else in parts. It copies nothing.

use std::collections::VecDeque;

use bytes::Bytes;

use super::bounds::{PARTS_IN_FLIGHT_MAX, UPLOAD_BYTES_IN_FLIGHT};
use super::{Counted, Objects};
use crate::store::{Request, StoreError, Upload};

/// Bytes in pieces.
#[derive(Default)]
pub(super) struct Pieces {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Pieces {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn byte_at(&self, position: usize) -> Option<u8> {
        self.pieces.iter().flatten().nth(position).copied()
    }

    pub(super) fn extend(&mut self, pieces: Vec<Bytes>) {
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// Removes up to `bytes` from the front.
    pub(super) fn take(&mut self, mut bytes: usize) -> Vec<Bytes> {
        let mut taken = Vec::new();
        while bytes > 0
            && let Some(mut piece) = self.pieces.pop_front()
        {
            if piece.len() > bytes {
                self.pieces.push_front(piece.split_off(bytes));
            }
            bytes -= piece.len();
            self.bytes -= piece.len();
            taken.push(piece);
        }
        taken
    }
}

/// Dropping it aborts the upload.
pub(super) struct PartWriter<'a> {
    objects: &'a Objects,
    key: String,
    pending: Pieces,
    in_flight: VecDeque<(Request<()>, Counted)>,
    upload: Option<Box<dyn Upload>>,
}

impl<'a> PartWriter<'a> {
    pub(super) fn new(objects: &'a Objects, key: String) -> PartWriter<'a> {
        PartWriter { objects, key, pending: Pieces::default(), in_flight: VecDeque::new(), upload: None }
    }

    pub(super) async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        self.pending.extend(pieces);
        // The last part is never empty, and an object of exactly one part needs one request.
        while self.pending.bytes() > self.objects.part_bytes {
            self.send_part().await?;
        }
        Ok(())
    }

    /// Makes the object durable.
    pub(super) async fn finish(mut self) -> Result<(), StoreError> {
        if self.upload.is_some() {
            self.send_part().await?;
        }
        for (part, _counted) in self.in_flight.drain(..) {
            part.await?;
        }
        match self.upload {
            Some(upload) => upload.finish().await,
            None => self.objects.store.put(&self.key, self.pending.take(usize::MAX)).await,
        }
    }

    async fn send_part(&mut self) -> Result<(), StoreError> {
        let (total, bytes) = (&self.objects.in_flight, self.pending.bytes().min(self.objects.part_bytes));
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(self.objects.store.start_upload(&self.key).await?),
        };
        self.in_flight.push_back((upload.put_part(self.pending.take(bytes)), total.add(bytes)));
        // Before the next part is read, or each upload would hold two parts beyond the budget.
        while (self.in_flight.len() >= PARTS_IN_FLIGHT_MAX || total.bytes() > UPLOAD_BYTES_IN_FLIGHT)
            && let Some((oldest, _counted)) = self.in_flight.pop_front()
        {
            oldest.await?;
        }
        Ok(())
    }
}
