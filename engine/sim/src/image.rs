//! The contents of a simulated file as whole pages, and the page ranges that are allocated to it.
//!
//! Pages are shared between images until one of them writes, so a copy of an image costs one map. A page that
//! is absent reads as zeros: a hole, or an unwritten extent.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_io::io::PAGE_BYTES;

const PAGE: u64 = PAGE_BYTES as u64;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// Bytes and size of a file. Bytes past the size can be written, and appear once the size covers them.
#[derive(Clone, Debug, Default)]
pub(super) struct SparseImage {
    pages: BTreeMap<u64, Rc<[u8; PAGE_BYTES]>>,
    len: u64,
}

impl SparseImage {
    pub(super) fn from_bytes(bytes: &[u8]) -> SparseImage {
        let mut image = SparseImage::default();
        image.write(0, bytes);
        image.set_len(bytes.len() as u64);
        image
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Sets the size in bytes. Shrinking discards the bytes past the new size.
    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.forget_from(len);
        }
        self.len = len;
    }

    /// Discards the bytes that lie past the size.
    pub(super) fn trim(&mut self) {
        self.forget_from(self.len);
    }

    fn forget_from(&mut self, offset: u64) {
        let removed = self.pages.split_off(&(offset / PAGE));
        let within = (offset % PAGE) as usize;
        if let Some(page) = removed.get(&(offset / PAGE)).filter(|_| within > 0) {
            let mut kept = ZEROS;
            kept[..within].copy_from_slice(&page[..within]);
            self.pages.insert(offset / PAGE, Rc::new(kept));
        }
    }

    /// Writes without changing the size.
    pub(super) fn write(&mut self, offset: u64, mut bytes: &[u8]) {
        let mut at = offset;
        while !bytes.is_empty() {
            let within = (at % PAGE) as usize;
            let (now, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES - within));
            self.write_in_page(at / PAGE, within, now);
            at += now.len() as u64;
            bytes = rest;
        }
    }

    fn write_in_page(&mut self, index: u64, within: usize, bytes: &[u8]) {
        match <&[u8; PAGE_BYTES]>::try_from(bytes) {
            Ok(whole) if whole[..] == ZEROS[..] => drop(self.pages.remove(&index)),
            Ok(whole) => drop(self.pages.insert(index, Rc::new(*whole))),
            Err(_) => {
                let page = self.pages.entry(index).or_insert_with(|| Rc::new(ZEROS));
                Rc::make_mut(page)[within..within + bytes.len()].copy_from_slice(bytes);
            }
        }
    }

    /// Reads into `target` from `offset`. Returns the number of bytes read, which stops at the file's size.
    pub(super) fn read(&self, offset: u64, target: &mut [u8]) -> usize {
        let count = self.len.saturating_sub(offset).min(target.len() as u64) as usize;
        let (mut at, mut rest) = (offset, &mut target[..count]);
        while !rest.is_empty() {
            let within = (at % PAGE) as usize;
            let (now, later) = rest.split_at_mut((PAGE_BYTES - within).min(rest.len()));
            match self.pages.get(&(at / PAGE)) {
                Some(page) => now.copy_from_slice(&page[within..within + now.len()]),
                None => now.fill(0),
            }
            at += now.len() as u64;
            rest = later;
        }
        count
    }

    /// All bytes below the size.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len as usize];
        self.read(0, &mut bytes);
        bytes
    }
}

/// A set of pages as disjoint ranges `start -> end`.
#[derive(Clone, Debug, Default)]
pub(super) struct Extents {
    ranges: BTreeMap<u64, u64>,
    pages: u64,
}

impl Extents {
    /// Pages in the set.
    pub(super) fn pages(&self) -> u64 {
        self.pages
    }

    fn page_range(offset: u64, len: u64) -> (u64, u64) {
        (offset / PAGE, offset.saturating_add(len).div_ceil(PAGE))
    }

    /// How many pages of the byte range are not in the set yet.
    pub(super) fn missing(&self, offset: u64, len: u64) -> u64 {
        let (start, end) = Extents::page_range(offset, len);
        let overlapping = self.ranges.range(..end).rev().take_while(|(_, to)| **to > start);
        let covered: u64 = overlapping.map(|(from, to)| to.min(&end).saturating_sub(*from.max(&start))).sum();
        end.saturating_sub(start) - covered
    }

    /// Adds the pages that the byte range touches.
    pub(super) fn add(&mut self, offset: u64, len: u64) {
        let (mut start, mut end) = Extents::page_range(offset, len);
        if start >= end {
            return;
        }
        self.pages += self.missing(offset, len);
        while let Some((from, to)) = self.ranges.range(..=end).next_back().map(|(from, to)| (*from, *to)) {
            if to < start {
                break;
            }
            self.ranges.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.ranges.insert(start, end);
    }

    /// Removes the pages that the byte range touches.
    pub(super) fn remove(&mut self, offset: u64, len: u64) {
        let (start, end) = Extents::page_range(offset, len);
        let overlapping = self.ranges.range(..end).rev().take_while(|(_, to)| **to > start);
        for (from, to) in Vec::from_iter(overlapping.map(|(from, to)| (*from, *to))) {
            self.ranges.remove(&from);
            self.pages -= to.min(end) - from.max(start);
            self.ranges.extend([(from, start), (end, to)].into_iter().filter(|(from, to)| from < to));
        }
    }

    /// Removes the pages that lie wholly at or past byte position `bytes`.
    pub(super) fn truncate(&mut self, bytes: u64) {
        self.remove(bytes.next_multiple_of(PAGE), u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_read_as_zeros_and_a_shrunk_tail_does_not_come_back() {
        let mut image = SparseImage::default();
        image.write(5000, b"hello");
        assert_eq!(image.read(0, &mut [0; 10]), 0);
        image.set_len(10_000);
        let mut bytes = [9; 7];
        assert_eq!(image.read(4999, &mut bytes), 7);
        assert_eq!(&bytes, b"\0hello\0");
        image.set_len(5002);
        image.set_len(10_000);
        assert_eq!(image.read(4999, &mut bytes), 7);
        assert_eq!(&bytes, b"\0he\0\0\0\0");
        assert_eq!(image.read(9_998, &mut bytes), 2);
    }

    #[test]
    fn copies_do_not_share_later_writes() {
        let mut image = SparseImage::from_bytes(b"abc");
        let copy = image.clone();
        image.write(0, b"x");
        assert_eq!((image.to_vec(), copy.to_vec()), (b"xbc".to_vec(), b"abc".to_vec()));
    }

    #[test]
    fn extents_agree_with_a_set_of_pages() {
        let mut prng = crate::prng::Prng::new(3);
        for _ in 0..200 {
            let (mut extents, mut model) = (Extents::default(), std::collections::BTreeSet::new());
            for _ in 0..12 {
                let (offset, len) = (prng.below(40 * PAGE), prng.below(8 * PAGE));
                if prng.chance(0.2) {
                    extents.truncate(offset);
                    model.retain(|page| *page < offset.div_ceil(PAGE));
                } else {
                    let touched = if len == 0 { 0..0 } else { offset / PAGE..(offset + len).div_ceil(PAGE) };
                    if len > 0 {
                        let missing = touched.clone().filter(|page| !model.contains(page)).count();
                        assert_eq!(extents.missing(offset, len), missing as u64);
                        extents.add(offset, len);
                    }
                    model.extend(touched);
                }
                assert_eq!(extents.pages(), model.len() as u64);
            }
        }
    }
}
