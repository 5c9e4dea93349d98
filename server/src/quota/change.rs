//! Changes of topics as far as their client may make some (KIP-599).
//!
//! Each partition that is created or deleted costs a token. Clients that know the error are refused while they have none; from the
//! others everything is taken, and they rest.

use thalweg_engine::io::Monotonic;

use super::quota_state::QuotaState;
use crate::metadata::ChangeError;

/// Makes what is `wanted` by `make`, which can also only say whether it would: first it does that, so that nothing is paid for what
/// is refused anyway. `partitions` says how many an answer is about.
pub async fn change<W: Clone, T, E: From<ChangeError>>(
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
        if quota_state.pay(partitions(wanted, planned), is_strict, now) {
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
