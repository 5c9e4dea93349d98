//! Compares ZooKeeper's list of all topics with the controller's state. That is done in turns.
//!
//! Only the controller's task adds and removes topics, so the known ones do not change between its turns.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_runtime::{EventLoop, InTurns};

use super::super::state::State;

pub(super) struct Listing {
    /// The listed topics that are not known.
    pub new: BTreeSet<String>,
    /// The known topics that are not listed.
    pub gone: Vec<Rc<str>>,
}

impl Listing {
    pub(super) async fn compare(
        event_loop: &impl EventLoop,
        state: &RefCell<State>,
        listed: Vec<String>,
    ) -> Listing {
        // The state has its topics in the order of their names.
        let mut known: Vec<_> = state.borrow().topics().map(|(name, _)| (Rc::clone(name), false)).collect();
        let mut new = BTreeSet::new();
        let note = |name: String| match known.binary_search_by(|(other, _)| (**other).cmp(&name)) {
            Ok(at) => known[at].1 = true,
            Err(_) => drop(new.insert(name)),
        };
        listed.into_iter().for_each_in_turns(event_loop, note).await;
        let gone = known.into_iter().filter_in_turns(event_loop, |(_, is_listed)| !is_listed).await;
        Listing { new, gone: gone.into_iter().map(|(name, _)| name).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
    use thalweg_runtime::testing::{FakeLoop, at_once};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn new_and_removed_topics_are_found_among_many_in_turns() {
        let (fake, state) = (FakeLoop::default(), RefCell::new(State::new(1, 1, String::new())));
        let names = || (0..2 * STEPS_PER_TURN_MAX).map(|number| number.to_string());
        names().for_each(|name| state.borrow_mut().set_topic(&name, Uuid::nil(), BTreeMap::new()));
        let listed = names().rev().filter(|name| name != "7").chain(["new".to_owned()]).collect();
        let Listing { new, gone } = at_once(Listing::compare(&fake, &state, listed));
        assert_eq!(Vec::from_iter(new), ["new"]);
        assert_eq!((gone, fake.pauses.get()), (vec![Rc::from("7")], 4));
    }
}
