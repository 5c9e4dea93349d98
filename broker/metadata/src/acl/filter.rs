//! The filters of DescribeAcls and DeleteAcls.

use std::collections::{HashMap, HashSet};

use super::binding::{Binding, Operation, PatternKind, Permission, ResourceKind, WILDCARD};

/// The pattern types that a filter matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PatternFilter {
    Any,
    /// Every pattern that applies to a resource with the filter's name.
    Match,
    Only(PatternKind),
}

/// A field that is None matches anything.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Filter {
    pub kind: Option<ResourceKind>,
    pub name: Option<String>,
    pub pattern: PatternFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// Filter codes of the wire protocol.
const ANY: i8 = 1;
const MATCH: i8 = 2;

impl PatternFilter {
    /// Returns None for an unknown code.
    pub fn of_code(code: i8) -> Option<PatternFilter> {
        match code {
            ANY => Some(PatternFilter::Any),
            MATCH => Some(PatternFilter::Match),
            code => PatternKind::of_code(code).map(PatternFilter::Only),
        }
    }
}

/// Decodes a filter field: `Some(None)` for ANY, and None for an unknown code.
pub fn any_or<T>(code: i8, of_code: impl FnOnce(i8) -> Option<T>) -> Option<Option<T>> {
    if code == ANY { Some(None) } else { of_code(code).map(Some) }
}

/// An index of filters by their strings, so that an ACL is compared with a bounded number of them.
pub(super) struct FilterIndex<'a> {
    filters: &'a [Filter],
    /// Filter positions by name, principal and host, in order. The other fields have few values, and duplicates are left out.
    places: HashMap<[Option<&'a str>; 3], Vec<usize>>,
}

impl<'a> FilterIndex<'a> {
    pub(super) fn new(filters: &'a [Filter]) -> FilterIndex<'a> {
        let (mut places, mut seen) = (HashMap::<_, Vec<usize>>::new(), HashSet::new());
        for (place, filter) in filters.iter().enumerate().filter(|(_, filter)| seen.insert(*filter)) {
            let name = filter.name.as_deref().filter(|_| !filter.is_by_match());
            places
                .entry([name, filter.principal.as_deref(), filter.host.as_deref()])
                .or_default()
                .push(place);
        }
        FilterIndex { filters, places }
    }

    /// The position of the first filter that matches `binding`.
    pub(super) fn first(&self, binding: &'a Binding) -> Option<usize> {
        let texts = [&binding.resource.name, &binding.entry.principal, &binding.entry.host];
        let keys =
            (0..8).map(|given: u8| [0, 1, 2].map(|at| (given >> at & 1 == 1).then_some(texts[at].as_str())));
        let first_of =
            |places: &Vec<usize>| places.iter().copied().find(|place| self.filters[*place].matches(binding));
        keys.filter_map(|key| first_of(self.places.get(&key)?)).min()
    }
}

impl Filter {
    /// Whether this is a MATCH filter with a name, which also matches wildcard and prefixed ACLs.
    pub fn is_by_match(&self) -> bool {
        self.pattern == PatternFilter::Match && self.name.is_some()
    }

    pub fn matches(&self, binding: &Binding) -> bool {
        let Binding { resource, entry } = binding;
        self.kind.is_none_or(|kind| kind == resource.kind)
            && self.matches_name(resource.pattern, &resource.name)
            && self.principal.as_ref().is_none_or(|principal| *principal == entry.principal)
            && self.host.as_ref().is_none_or(|host| *host == entry.host)
            && self.operation.is_none_or(|operation| operation == entry.operation)
            && self.permission.is_none_or(|permission| permission == entry.permission)
    }

    fn matches_name(&self, pattern: PatternKind, name: &str) -> bool {
        if let PatternFilter::Only(only) = self.pattern
            && only != pattern
        {
            return false;
        }
        let Some(wanted) = &self.name else { return true };
        match (self.pattern, pattern) {
            (PatternFilter::Match, PatternKind::Literal) => wanted == name || name == WILDCARD,
            (PatternFilter::Match, PatternKind::Prefixed) => wanted.starts_with(name),
            (PatternFilter::Any | PatternFilter::Only(_), _) => wanted == name,
        }
    }
}
