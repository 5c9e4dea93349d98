//! Applies the controller mutation quota to topic changes (KIP-599).
//!
//! Each created or deleted partition costs one token. Clients that understand THROTTLING_QUOTA_EXCEEDED are rejected
//! while they have no tokens. Requests of older clients are accepted, and the client is throttled afterwards.

use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::ChangeError;

use super::quota_state::QuotaState;

/// Applies the `wanted` changes with `make`. It first calls `make` in validate-only mode, so that invalid changes cost
/// no tokens. `partitions` returns the number of partitions of a result.
pub(crate) async fn change<W: Clone, T, E: From<ChangeError>>(
    quota_state: &QuotaState,
    (is_strict, now): (bool, Monotonic),
    wanted: Vec<W>,
    partitions: impl Fn(&W, &T) -> usize,
    make: impl AsyncFn(Vec<W>, bool) -> Vec<Result<T, E>>,
) -> Vec<Result<T, E>> {
    if !quota_state.limits_mutations() {
        return make(wanted, false).await;
    }
    let mut answers = make(wanted.clone(), true).await;
    let mut paid = Vec::new();
    for (place, (answer, wanted)) in answers.iter_mut().zip(&wanted).enumerate() {
        let Ok(planned) = answer else { continue };
        if quota_state.charge_mutations(partitions(wanted, planned), is_strict, now) {
            paid.push((place, wanted.clone()));
        } else {
            *answer = Err(ChangeError::Throttled.into());
        }
    }
    let (places, paid): (Vec<usize>, Vec<W>) = paid.into_iter().unzip();
    if !paid.is_empty() {
        for (place, made) in places.into_iter().zip(make(paid, false).await) {
            answers[place] = made;
        }
    }
    answers
}
