//! Finds the ACLs that filters select, without comparing every filter with every ACL. Pure.

use super::Acls;
use cairn_access::{Acl, AclFilter, PatternType};
use std::collections::{BTreeMap, BTreeSet};

impl Acls {
    /// Returns the ACLs that `filter` selects, ordered by principal.
    pub fn select(&self, filter: &AclFilter) -> Vec<&Acl> {
        let mut acls = self.candidates(std::slice::from_ref(filter));
        acls.retain(|acl| filter.selects(acl));
        acls
    }

    /// Returns the ACLs that each filter selects. An ACL counts only for the first such filter, which bounds the result.
    pub fn select_each(&self, filters: &[AclFilter]) -> Vec<Vec<Acl>> {
        let index = FilterIndex::of(filters);
        let mut selected = vec![Vec::new(); filters.len()];
        for acl in self.candidates(filters) {
            if let Some(list) = index.first_selecting(acl).and_then(|position| selected.get_mut(position)) {
                list.push(acl.clone());
            }
        }
        selected
    }

    /// Returns a superset of the selected ACLs. It is narrowed by principal and name if all filters have those.
    fn candidates(&self, filters: &[AclFilter]) -> Vec<&Acl> {
        let principals = filters.iter().map(|filter| filter.principal.as_deref());
        let Some(principals) = principals.collect::<Option<BTreeSet<_>>>() else {
            return self.iter().collect();
        };
        let keys = filters.iter().map(|filter| {
            filter.principal.as_deref().zip(filter.name.as_deref()).filter(|_| !filter.includes_covering)
        });
        match keys.collect::<Option<BTreeSet<_>>>() {
            Some(keys) => {
                let find = |key: (&str, &str)| self.by_principal.get(key.0)?.get(key.1);
                keys.into_iter().filter_map(find).flatten().collect()
            }
            None => {
                let found = principals.into_iter().filter_map(|principal| self.by_principal.get(principal));
                found.flat_map(|names| names.values().flatten()).collect()
            }
        }
    }
}

/// Distinct filters with their positions in the request, in ascending order.
type Filters<'a> = Vec<(usize, &'a AclFilter)>;

/// The filters of one request, by principal and host.
struct FilterIndex<'a>(BTreeMap<(Option<&'a str>, Option<&'a str>), ByFilterName<'a>>);

/// The filters with one principal and host.
#[derive(Default)]
struct ByFilterName<'a> {
    /// All filters. Those in one list differ only in enumerated fields, which bounds its length.
    by_name: BTreeMap<Option<&'a str>, Filters<'a>>,
    /// The filters that also select the patterns that cover their name.
    covering: Filters<'a>,
    /// The same filters, by name.
    covering_by_name: BTreeMap<&'a str, Filters<'a>>,
}

impl<'a> FilterIndex<'a> {
    fn of(filters: &'a [AclFilter]) -> Self {
        let mut index = Self(BTreeMap::new());
        for (position, filter) in filters.iter().enumerate() {
            let names = index.0.entry((filter.principal.as_deref(), filter.host.as_deref())).or_default();
            let list = names.by_name.entry(filter.name.as_deref()).or_default();
            if list.iter().any(|(_, earlier)| *earlier == filter) {
                continue;
            }
            list.push((position, filter));
            if let Some(name) = filter.name.as_deref().filter(|_| filter.includes_covering) {
                names.covering.push((position, filter));
                names.covering_by_name.entry(name).or_default().push((position, filter));
            }
        }
        index
    }

    /// Returns the position of the first filter that selects `acl`.
    fn first_selecting(&'a self, acl: &'a Acl) -> Option<usize> {
        let selecting = self.lists(acl).into_iter().filter_map(|list| {
            list.iter().find(|(_, filter)| filter.selects(acl)).map(|(position, _)| *position)
        });
        selecting.min()
    }

    /// Returns the lists of the filters whose principal, host and name fit `acl`.
    fn lists(&'a self, acl: &'a Acl) -> Vec<&'a Filters<'a>> {
        let principal = Some(acl.principal.as_str());
        let host = Some(acl.host.as_str());
        let name = acl.pattern.name.as_str();
        let keys = [(principal, host), (principal, None), (None, host), (None, None)];
        let mut lists = Vec::new();
        for names in keys.iter().filter_map(|key| self.0.get(key)) {
            lists.extend(names.by_name.get(&None));
            lists.extend(names.by_name.get(&Some(name)));
            if acl.pattern.pattern_type == PatternType::Prefixed {
                let from_prefix = names.covering_by_name.range(name..);
                let covered = from_prefix.take_while(|(covered, _)| covered.starts_with(name));
                lists.extend(covered.map(|(_, list)| list));
            } else if name == "*" {
                lists.push(&names.covering);
            }
        }
        lists
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::{Operation, Pattern, ResourceType};
    use proptest::{option, prelude::*, sample::select};

    const PRINCIPAL: &str = "User:[ab]";
    const HOST: &str = "[*h]";
    const NAME: &str = "[ab*]{1,2}";
    const OPERATIONS: &[Operation] = &[Operation::Read, Operation::Write];

    fn any_acl() -> impl Strategy<Value = Acl> {
        (PRINCIPAL, HOST, NAME, select(PatternType::ALL), select(OPERATIONS)).prop_map(|fields| {
            let (principal, host, name, pattern_type, operation) = fields;
            Acl::allow(principal, operation, Pattern::new(ResourceType::Topic, name, pattern_type)).host(host)
        })
    }

    fn any_filter() -> impl Strategy<Value = AclFilter> {
        let texts = (option::weighted(0.8, PRINCIPAL), option::of(HOST), option::weighted(0.8, NAME));
        (texts, any::<bool>(), option::of(select(OPERATIONS))).prop_map(|fields| {
            let mut filter = AclFilter::default();
            ((filter.principal, filter.host, filter.name), filter.includes_covering, filter.operation) =
                fields;
            filter
        })
    }

    proptest! {
        #[test]
        fn index_selects_like_a_scan(
            acls in prop::collection::vec(any_acl(), 0..40),
            filters in prop::collection::vec(any_filter(), 0..6),
        ) {
            let acls = Acls::from(acls);
            let mut expected = vec![Vec::new(); filters.len()];
            for acl in acls.iter() {
                if let Some(position) = filters.iter().position(|filter| filter.selects(acl)) {
                    expected[position].push(acl.clone());
                }
            }
            prop_assert_eq!(acls.select_each(&filters), expected);
            for filter in &filters {
                prop_assert_eq!(acls.select(filter), Vec::from_iter(acls.iter().filter(|acl| filter.selects(acl))));
            }
        }
    }

    #[test]
    fn each_acl_is_compared_only_with_the_filters_for_its_name() {
        let acl = |number: usize| Acl::allow("User:a", Operation::Read, Pattern::topic(format!("t{number}")));
        let acls = Acls::from(Vec::from_iter((0..100).map(acl)));
        let mut filters = Vec::from_iter((0..10).chain(0..10).map(acl).map(AclFilter::from));
        assert_eq!(acls.candidates(&filters).len(), 10);
        filters.iter_mut().for_each(|filter| filter.principal = None);
        let index = FilterIndex::of(&filters);
        assert_eq!(acls.iter().flat_map(|acl| index.lists(acl)).flatten().count(), 10);
    }
}
