//! Finds the controller's topics by id and by metric name, so that an admin request does not go through all of them.

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_metadata::MetricNames;
use uuid::Uuid;

use super::State;

#[derive(Clone, Debug, Default)]
pub(super) struct TopicIndex {
    /// A copied node gives two topics the same id.
    ids: BTreeSet<(Uuid, Rc<str>)>,
    metric_names: MetricNames,
}

impl TopicIndex {
    pub(super) fn insert(&mut self, name: &Rc<str>, id: Uuid) {
        self.ids.insert((id, Rc::clone(name)));
        self.metric_names.insert(name);
    }

    pub(super) fn remove(&mut self, name: &Rc<str>, id: Uuid) {
        self.ids.remove(&(id, Rc::clone(name)));
        self.metric_names.remove(name);
    }
}

impl State {
    pub(crate) fn name_of(&self, id: Uuid) -> Option<&str> {
        let (found, name) = self.index.ids.range((id, Rc::from(""))..).next()?;
        (*found == id).then_some(&**name)
    }

    pub(crate) fn metric_names(&self) -> MetricNames {
        self.index.metric_names.clone()
    }
}
