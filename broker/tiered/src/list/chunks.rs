//! A sorted sequence of segments whose copies share memory, so that a snapshot of 100,000 segments is cheap to keep and to change.

use std::sync::Arc;

use uuid::Uuid;

use super::bounds::CHUNK_SEGMENTS_MAX;
use crate::segment::RemoteSegment;

/// A segment's start offset and UUID.
pub(super) type Key = (i64, Uuid);

pub(super) fn key(segment: &RemoteSegment) -> Key {
    (segment.start_offset, segment.id.uuid)
}

/// Segments in the order of their keys. No chunk is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunks(Vec<Chunk>);

#[derive(Clone, Debug)]
struct Chunk {
    segments: Arc<Vec<Arc<RemoteSegment>>>,
    /// No segment of this chunk or an earlier one ends after this offset. It ascends from chunk to chunk although segments overlap,
    /// which allows a binary search.
    reach: i64,
}

impl Chunks {
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> {
        self.0.iter().flat_map(|chunk| chunk.segments.iter())
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|chunk| chunk.segments.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The segments that end at or after `offset`, in order.
    pub(super) fn reaching(&self, offset: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let chunks = &self.0[self.0.partition_point(|chunk| chunk.reach < offset)..];
        chunks
            .iter()
            .flat_map(|chunk| chunk.segments.iter())
            .filter(move |segment| segment.end_offset >= offset)
    }

    pub(super) fn get(&self, key: Key) -> Option<&Arc<RemoteSegment>> {
        let (chunk, place) = self.locate(key);
        Some(&self.0.get(chunk)?.segments[place.ok()?])
    }

    /// The segment with this key, unshared. The caller leaves its key and its offsets as they are.
    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut RemoteSegment> {
        let (chunk, place) = self.locate(key);
        Some(Arc::make_mut(&mut Arc::make_mut(&mut self.0.get_mut(chunk)?.segments)[place.ok()?]))
    }

    /// Adds `segment`, unless its key is present.
    pub(super) fn insert(&mut self, segment: RemoteSegment) {
        let (index, Err(place)) = self.locate(key(&segment)) else { return };
        if self.0.is_empty() {
            self.0.push(Chunk { segments: Arc::default(), reach: i64::MIN });
        }
        let (end, is_last) = (segment.end_offset, index + 1 == self.0.len());
        let chunk = &mut self.0[index];
        let segments = Arc::make_mut(&mut chunk.segments);
        segments.insert(place, Arc::new(segment));
        if segments.len() > CHUNK_SEGMENTS_MAX {
            // Segments are mostly appended, and then the chunk may stay full.
            let at = if is_last && place == CHUNK_SEGMENTS_MAX { place } else { CHUNK_SEGMENTS_MAX / 2 };
            let rest = Chunk { segments: Arc::new(segments.split_off(at)), reach: chunk.reach };
            segments.shrink_to_fit();
            self.0.insert(index + 1, rest);
        }
        for chunk in self.0[index..].iter_mut().take_while(|chunk| chunk.reach < end) {
            chunk.reach = end;
        }
    }

    pub(super) fn remove(&mut self, key: Key) {
        let (index, Ok(place)) = self.locate(key) else { return };
        let segments = Arc::make_mut(&mut self.0[index].segments);
        segments.remove(place);
        if segments.is_empty() {
            self.0.remove(index);
        }
    }

    /// The chunk for `wanted`, and the place in it where that key is or belongs.
    fn locate(&self, wanted: Key) -> (usize, Result<usize, usize>) {
        let index = self.0.partition_point(|chunk| key(&chunk.segments[0]) <= wanted).saturating_sub(1);
        let search = |chunk: &Chunk| chunk.segments.binary_search_by_key(&wanted, |segment| key(segment));
        (index, self.0.get(index).map_or(Err(0), search))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::list::sample::{Random, seeds, segment};

    #[test]
    fn the_chunks_agree_with_a_sorted_map() {
        seeds("list::chunks", 10).run(|seed| {
            let (mut random, mut chunks, mut model) = (Random::new(seed), Chunks::default(), BTreeMap::new());
            for step in 0..1500 {
                let start = if random.below(2) == 0 { step * 4 } else { random.below(6000) };
                let length = if random.below(100) == 0 { 2000 } else { 10 };
                let added = segment(start..start + 1 + random.below(length), &[(0, start)]);
                model.insert(key(&added), added.end_offset);
                chunks.insert(added);
                if step % 4 == 0 {
                    let removed =
                        *model.keys().nth(random.below(model.len().min(200) as i64) as usize).unwrap();
                    model.remove(&removed);
                    chunks.remove(removed);
                    assert!(chunks.get(removed).is_none());
                }
            }
            assert_eq!(chunks.len(), model.len());
            assert!(model.keys().all(|key| chunks.get(*key).is_some()));
            for offset in (0..8000).step_by(97) {
                let expected = model.iter().filter(|(_, end)| **end >= offset).map(|(key, _)| *key);
                assert!(chunks.reaching(offset).map(|segment| key(segment)).eq(expected), "at {offset}");
            }
        });
    }

    #[test]
    fn a_change_copies_one_chunk_and_leaves_the_snapshot_as_it_was() {
        let mut chunks = Chunks::default();
        (0..2000).for_each(|start| chunks.insert(segment(start..start + 1, &[(0, start)])));
        let (snapshot, changed) = (chunks.clone(), key(chunks.iter().nth(1000).unwrap()));
        chunks.get_mut(changed).unwrap().broker_id = 99;
        let copied =
            chunks.0.iter().zip(&snapshot.0).filter(|(new, old)| !Arc::ptr_eq(&new.segments, &old.segments));
        assert_eq!(copied.count(), 1);
        assert_ne!(snapshot.get(changed).unwrap().broker_id, 99);
    }
}
