//! One user: its ACLs, and the two grants that most clients need. A user of a certificate or a token has this page too.

use super::{
    View,
    access::{ACL_COLUMNS, ALL_ACLS, acl_row, may_administer, user_actions},
    findings::{About, findings},
    forms::{Action, Kind, choice, field},
    layout::{Tone, badge, heading},
    listing::Listing,
};
use crate::{
    api::access::Acl,
    caller::Caller,
    methods::{LIST_ACLS, LIST_USERS},
    problem::Result,
};
use axum::extract::Query;
use cairn_access::AclMode;
use cairn_proto::v1;
use maud::{Html, html};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct UserQuery {
    name: String,
}

pub(super) async fn page(caller: Caller, listing: Listing, Query(query): Query<UserQuery>) -> Result<View> {
    let name = query.name;
    let principal = format!("User:{name}");
    let (users, listed) = tokio::try_join!(
        caller.call(LIST_USERS, v1::ListUsersRequest {}),
        caller.call(LIST_ACLS, v1::AclFilter::default())
    )?;
    let user = users.users.iter().find(|user| user.name == name);
    let is_off = listed.mode == AclMode::Off.name();
    let may_change = may_administer(&caller);
    let own = listed.acls.into_iter().filter(|acl| acl.principal == principal || acl.principal == "User:*");
    let page = listing.query.page(own.map(Acl::from).collect(), Acl::search_text)?;
    let description = html! {
        a href="/console/users" { "All users" }
        @match user {
            Some(user) => { @if user.is_super_user { " · " (badge(Tone::Neutral, "superuser")) " ACLs do not apply." } }
            None => { " · It has no password, and may log in with a certificate or a token." }
        }
    };
    let body = html! {
        (heading(&name, description, user_actions(&name, may_change && user.is_some())))
        (findings(&caller, About::Principal, &principal))
        div.card.strip {
            p {
                @if is_off { "The ACL mode is off, so every client may do everything." }
                @else { "These ACLs name the user or every user. Those of the groups in a token apply too." }
            }
            div.actions { (grants(&name, &principal, may_change && !is_off)) }
        }
        (listing.search("ACLs", html! { input type="hidden" name="name" value=(name); }))
        (listing.card("ACLs", "No ACL names this user.", &page, &ACL_COLUMNS, |acl| acl_row(acl, may_change)))
    };
    Ok(View::new(name, body))
}

fn grants(name: &str, principal: &str, is_allowed: bool) -> Html {
    let fields = |role: &str| {
        html! {
            input type="hidden" name="principal" value=(principal);
            input type="hidden" name="role" value=(role);
            (field("Topic", "topic", Kind::Required, "a name, or *"))
            @if role == "consume" { (field("Group or queue", "group", Kind::Required, "a name, or *")) }
            (choice("Match", "pattern_type", ["literal", "prefixed"]))
        }
    };
    let grant = Action::new("POST", "acls/grants")
        .only_if(is_allowed)
        .compare(ALL_ACLS)
        .done("The access was granted.");
    html! {
        (grant.dialog("Grant produce", &format!("Let {name} produce"), fields("produce")))
        (grant.dialog("Grant consume", &format!("Let {name} consume"), fields("consume")))
    }
}
