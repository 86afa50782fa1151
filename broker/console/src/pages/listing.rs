//! Tables, and the search field and page links around long ones.

use super::{format::number, layout::missing};
use crate::paging::{ListQuery, Page};
use axum::{
    extract::{FromRequestParts, Query, rejection::QueryRejection},
    http::request::Parts,
};
use maud::{Html, html};

/// A column's heading. Numbers are aligned to the right.
#[derive(Clone, Copy)]
pub(super) enum Column {
    Text(&'static str),
    Number(&'static str),
    Actions,
    /// A column with its sort key. Selecting it first gives this order, and then the reverse.
    Sorted(&'static Column, &'static str),
    /// A column that a narrow window hides. Its cells need the class `extra`.
    Extra(&'static Column),
}

fn column_heading(mut column: &Column, listing: Option<&Listing>) -> Html {
    let mut is_extra = false;
    let mut order = None;
    let name = loop {
        match *column {
            Column::Text(name) | Column::Number(name) => break html! { (name) },
            Column::Actions => break html! { span.unseen { "Actions" } },
            Column::Sorted(inner, first) => {
                column = inner;
                order = Some(first);
            }
            Column::Extra(inner) => {
                column = inner;
                is_extra = true;
            }
        }
    };
    let (link, direction) = listing.zip(order).map(|(listing, order)| listing.sort_link(order)).unzip();
    html! {
        th.number[matches!(column, Column::Number(_))].extra[is_extra] scope="col" aria-sort=[direction.flatten()] {
            @if let Some(link) = link { a href=(link) { (name) } } @else { (name) }
        }
    }
}

pub(super) fn table(label: &str, columns: &[Column], rows: Html) -> Html {
    sortable_table(label, columns, rows, None)
}

fn sortable_table(label: &str, columns: &[Column], rows: Html, listing: Option<&Listing>) -> Html {
    html! {
        div.scroll tabindex="0" role="group" aria-label=(label) {
            table {
                thead { tr { @for column in columns { (column_heading(column, listing)) } } }
                tbody { (rows) }
            }
        }
    }
}

/// The part of a list that a request asks for.
pub(super) struct Listing {
    pub(super) query: ListQuery,
    pub(super) sort: Option<String>,
    /// The request's other parameters, which page links keep.
    others: String,
}

impl<S: Sync> FromRequestParts<S> for Listing {
    type Rejection = QueryRejection;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, QueryRejection> {
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let sort = pairs.clone().find_map(|pair| pair.strip_prefix("sort=")).map(str::to_owned);
        let others = pairs
            .filter(|pair| !pair.is_empty() && !pair.starts_with("offset=") && !pair.starts_with("diagnose="))
            .flat_map(|pair| [pair, "&"]);
        Ok(Self { query: Query::try_from_uri(&parts.uri)?.0, sort, others: others.collect() })
    }
}

impl Listing {
    pub(super) fn query(&self) -> Query<ListQuery> {
        Query(self.query.clone())
    }

    /// The search field, followed by further fields of the same form.
    pub(super) fn search(&self, noun: &str, filters: Html) -> Html {
        html! {
            form.toolbar role="search" data-filter {
                input type="search" name="search" value=[&self.query.search] placeholder={ "Search " (noun) }
                    aria-label={ "Search " (noun) };
                @if let Some(sort) = &self.sort { input type="hidden" name="sort" value=(sort); }
                (filters)
            }
        }
    }

    /// A card with one page of a list, which the script keeps up to date. `empty` is the text for a list without items.
    pub(super) fn card<T>(
        &self,
        noun: &str,
        empty: &str,
        page: &Page<T>,
        columns: &[Column],
        row: impl Fn(&T) -> Html,
    ) -> Html {
        html! { div #list data-live { (self.fixed_card(noun, empty, page, columns, row)) } }
    }

    /// Like [`Self::card`], for a list that must not be requested repeatedly.
    pub(super) fn fixed_card<T>(
        &self,
        noun: &str,
        empty: &str,
        page: &Page<T>,
        columns: &[Column],
        row: impl Fn(&T) -> Html,
    ) -> Html {
        html! {
            (missing(&page.missing_brokers))
            div.card {
                @if page.total == 0 {
                    p.state {
                        @if !page.missing_brokers.is_empty() { "Unknown: not every broker has reported its " (noun) "." }
                        @else if self.query.is_search() { "No " (noun) " match the search." }
                        @else { (empty) }
                    }
                } @else {
                    (sortable_table(noun, columns, html! { @for item in &page.items { tr { (row(item)) } } }, Some(self)))
                    (self.pager(page))
                }
            }
        }
    }

    /// Returns the link of a column's heading, and the direction if the list is sorted by that column.
    fn sort_link(&self, first: &str) -> (String, Option<&'static str>) {
        let key = first.trim_start_matches('-');
        let current = self.sort.as_deref().unwrap_or("name");
        let others: String =
            self.others.split_inclusive('&').filter(|pair| !pair.starts_with("sort=")).collect();
        match current.strip_suffix(key) {
            Some("") => (format!("?{others}sort=-{key}"), Some("ascending")),
            Some("-") => (format!("?{others}sort={key}"), Some("descending")),
            _ => (format!("?{others}sort={first}"), None),
        }
    }

    pub(super) fn pager<T>(&self, page: &Page<T>) -> Html {
        let first = self.query.offset.unwrap_or(0).min(page.total);
        let end = first + page.items.len();
        let link = |offset| format!("?{}offset={offset}", self.others);
        html! {
            div.pager {
                span { (number((first + 1).min(end))) "–" (number(end)) @if !page.is_total_partial { " of " (number(page.total)) } }
                @if first > 0 { a.button href=(link(first.saturating_sub(self.query.limit()))) { "Previous" } }
                @if end < page.total { a.button href=(link(end)) { "Next" } }
            }
        }
    }
}
