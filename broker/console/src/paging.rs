//! Searches and pages lists.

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
