//! Decides whether a segment write goes through the page cache, where later readers find it, or uses direct I/O.
//!
//! The page cache costs a copy. A log uses it while one of its readers lags. It also uses it for future
//! readers while the shard has spare CPU, unless its append rate is negligible. A write that producers wait for does
//! so only on a leader, and while it does not limit their rate.

use thalweg_engine_format::span::Span;

use crate::bounds::CACHED_LOG_RATE_MIN;
use crate::log::Log;
use crate::log::tail::Chunk;

/// Whether a write should go through the page cache. `is_commit` means that producers wait for it.
pub(super) fn should_cache_write(log: &Log, is_commit: bool) -> bool {
    let now = log.io.cached_now();
    let cpu_time = || {
        let (driver, polled) = (log.io.driver(), log.io.driver().busy_polled());
        let of_process = driver.process_cpu() / u32::from(log.tails.shards());
        [driver.cpu_wanted(), of_process].map(|time| time.saturating_sub(polled))
    };
    let may_be_slower = || !is_commit || log.replica.leads() && log.volume().duty.has_time_to_spare();
    log.reader.lag(log.offsets().end(), now)
        || may_be_slower()
            && log.cold.pace.is_load_moderate(now, cpu_time)
            && log.state.borrow().tail().growth_rate(now) >= CACHED_LOG_RATE_MIN
}

/// Updates the trusted spans after bytes `from..to` of the chunk were written. A batch is added as soon
/// as its first byte is cached: a fetch never reads unwritten data, and a direct write of the remainder
/// removes the batch again.
pub(super) fn note_caching(log: &Log, chunk: &Chunk, from: usize, to: usize, is_cached: bool) {
    let (key, now) = ((log.files.content(), chunk.segment), log.io.cached_now());
    if is_cached {
        // The next chunk writes the last page but has no record of the batches that start in it, so add them now.
        let to = if chunk.sealed && to >= chunk.flush_end() { chunk.filled() } else { to };
        let batches = chunk.batches_starting_in(from..to);
        let spans = batches.map(|(position, header)| Span::of_batch(position, &header, now));
        log.cold.trusted.add(key, spans, now);
    } else {
        log.cold.trusted.forget_from(key, (chunk.file_start + from).get());
    }
}
