//! Searches, sorts and pages lists.

use crate::{
    caller::MissingBroker,
    problem::{Problem, Result},
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1000;

/// Selects a part of a list.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListQuery {
    /// Only items that contain this text, in any letter case.
    pub(crate) search: Option<String>,
    /// How many matching items to skip.
    pub(crate) offset: Option<usize>,
    /// The most items to return. The default is 50.
    #[param(minimum = 1, maximum = 1000)]
    pub(crate) limit: Option<usize>,
}

/// A part of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// The number of matching items on all pages.
    pub(crate) total: usize,
    /// There are more items than `total`. Only the console's pages use such a list.
    #[serde(skip)]
    pub(crate) is_total_partial: bool,
    /// The brokers that did not contribute to the list, which may then be incomplete.
    pub(crate) missing_brokers: Vec<MissingBroker>,
}

impl ListQuery {
    pub(crate) fn limit(&self) -> usize {
        self.limit.unwrap_or(LIMIT_DEFAULT)
    }

    pub(crate) fn is_search(&self) -> bool {
        self.search.as_ref().is_some_and(|search| !search.is_empty())
    }

    /// Selects from `items`, by the text that `text_of` returns for each.
    pub(crate) fn page<T>(&self, mut items: Vec<T>, text_of: impl Fn(&T) -> String) -> Result<Page<T>> {
        if !(1..=LIMIT_MAX).contains(&self.limit()) {
            return Err(Problem::invalid(format!("limit must be from 1 to {LIMIT_MAX}")));
        }
        if let Some(search) = self.search.as_deref().map(str::to_lowercase).filter(|text| !text.is_empty()) {
            items.retain(|item| text_of(item).to_lowercase().contains(&search));
        }
        let total = items.len();
        let items = items.into_iter().skip(self.offset.unwrap_or(0)).take(self.limit()).collect();
        Ok(Page { items, total, is_total_partial: false, missing_brokers: Vec::new() })
    }
}

impl<T> Page<T> {
    pub(crate) fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        let Self { items, total, is_total_partial, missing_brokers } = self;
        Page { items: items.into_iter().map(convert).collect(), total, is_total_partial, missing_brokers }
    }

    pub(crate) fn missing(self, missing_brokers: Vec<MissingBroker>) -> Self {
        Self { missing_brokers, ..self }
    }
}

/// The name of a sort key, and an item's value for it.
pub(crate) type SortKey<T> = (&'static str, fn(&T) -> Option<f64>);

/// Sorts items that are in name order by `name` or one of `keys`, descending after a `-`. Unknown values come last.
pub(crate) fn sort<T>(items: &mut [T], order: Option<&str>, keys: &[SortKey<T>]) -> Result<()> {
    let order = order.unwrap_or("name");
    let (name, sign) = order.strip_prefix('-').map_or((order, 1.0), |name| (name, -1.0));
    match keys.iter().find(|(key, _)| *key == name) {
        Some((_, value)) => {
            let rank = |item: &T| value(item).map_or(f64::INFINITY, |value| sign * value);
            items.sort_by(|left, right| rank(left).total_cmp(&rank(right)));
        }
        None if order == "name" => {}
        None if order == "-name" => items.reverse(),
        None => {
            let names: Vec<_> = keys.iter().map(|(key, _)| *key).collect();
            return Err(Problem::invalid(format!(
                "sort must be one of name, {}, with a - before it for descending order",
                names.join(", ")
            )));
        }
    }
    Ok(())
}

/// Whether an order uses one of these keys.
pub(crate) fn sorts_by(order: Option<&str>, keys: &[&str]) -> bool {
    order.is_some_and(|order| keys.contains(&order.trim_start_matches('-')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_are_last_in_both_directions() {
        let sorted = |order| {
            let mut items = [Some(2.0), None, Some(0.0), Some(f64::MAX)];
            sort(&mut items, Some(order), &[("size", |item| *item)]).ok().map(|()| items)
        };
        assert_eq!(sorted("size"), Some([Some(0.0), Some(2.0), Some(f64::MAX), None]));
        assert_eq!(sorted("-size"), Some([Some(f64::MAX), Some(2.0), Some(0.0), None]));
        assert_eq!(sorted("-name"), Some([Some(f64::MAX), Some(0.0), None, Some(2.0)]));
        assert_eq!(sorted("colour"), None);
    }
}
