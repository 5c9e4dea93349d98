//! Splits long work into turns of the event loop, so that the shard's other tasks run in between.

use thalweg_engine::reactor::Io;

/// Maps `items` in order, and yields after each `per_turn` of them. Fewer take no further turn.
pub async fn map_in_turns<T, U>(
    io: &Io,
    items: impl IntoIterator<Item = T>,
    per_turn: usize,
    mut map: impl FnMut(T) -> U,
) -> Vec<U> {
    let mut mapped = Vec::new();
    for (done, item) in (1..).zip(items) {
        mapped.push(map(item));
        if done % per_turn == 0 {
            io.yield_now().await;
        }
    }
    mapped
}
