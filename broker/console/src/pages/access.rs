//! The lists of users, ACLs and quotas.

use super::{
    View,
    findings::{About, findings},
    format::{escape, list, number},
    forms::{Action, Kind, choice, field},
    layout::{Tone, badge, heading},
    listing::{
        Column::{self, Actions, Text},
        Listing,
    },
};
use crate::{
    Need,
    api::{
        access::{Acl, User, get_acl_mode, list_acls, list_users},
        quotas::{Quota, list_quotas},
    },
    caller::Caller,
    problem::Result,
};
use cairn_access::{AclMode, Operation, QuotaKey};
use maud::{Html, html};
use serde_json::json;

pub(super) const ACL_COLUMNS: [Column; 6] =
    [Text("Principal"), Text("Permission"), Text("Operation"), Text("Resource"), Text("From"), Actions];

pub(super) const ALL_ACLS: &str = "/api/v1/acls?limit=1000";

/// Whether the caller may change users and ACLs.
pub(super) fn may_administer(caller: &Caller) -> bool {
    caller.may(Need::cluster(Operation::Alter))
}

fn user_link(name: &str, label: &str) -> Html {
    html! { a href={ "/console/user?name=" (escape(name)) } { (label) } }
}

pub(super) async fn users(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_users(caller.clone(), listing.query()).await?;
    let may_change = may_administer(&caller);
    let fields = html! { (field("Name", "name", Kind::Required, "")) (field("Password", "password", Kind::Password, "")) };
    let create = Action::new("POST", "users").only_if(may_change).done("The user was created.").dialog(
        "Create user",
        "Create a user",
        fields,
    );
    let body = html! {
        (heading("Users", "Users with a password. Certificates and tokens need no entry here.", create))
        (findings(&caller, About::Users, ""))
        (listing.search("users", html! {}))
        (listing.card("users", "There are no users yet.", &page, &[Text("Name"), Text("Mechanisms"), Actions], |user| user_row(user, may_change)))
    };
    Ok(View::new("Users", body))
}

fn user_row(user: &User, may_change: bool) -> Html {
    html! {
        td.wide { (user_link(&user.name, &user.name)) @if user.superuser { " " (badge(Tone::Neutral, "superuser")) } }
        td.muted.whole data-label="Mechanisms" { (list(&user.mechanisms)) }
        td { div.actions { (user_actions(&user.name, may_change)) } }
    }
}

/// The buttons of a user that has a password.
pub(super) fn user_actions(name: &str, may_change: bool) -> Html {
    let action = |method| Action::new(method, format!("users/{}", escape(name))).only_if(may_change);
    html! {
        (action("PATCH").done("The password was changed.").dialog(
            "Change password", &format!("Change the password of {name}"),
            field("New password", "password", Kind::Password, ""),
        ))
        (action("DELETE").next("/console/users").done("The user was deleted.").confirmed(
            "Delete", "Delete this user", name, "Its sessions end. Its ACLs and quotas stay.",
        ))
    }
}

pub(super) async fn acls(caller: Caller, listing: Listing) -> Result<View> {
    let (page, mode) =
        tokio::try_join!(list_acls(caller.clone(), listing.query()), get_acl_mode(caller.clone()))?;
    let may_change = may_administer(&caller);
    let fields = html! {
        div.pair { (field("Principal", "principal", Kind::Required, "User:app or Group:ops")) (choice("Permission", "permission", ["allow", "deny"])) }
        div.pair {
            (choice("Operation", "operation", Operation::ALL.iter().map(|operation| operation.name())))
            (choice("Resource type", "resource_type", ["topic", "group", "transactional-id", "cluster"]))
        }
        div.pair { (field("Resource name", "name", Kind::Text, "a name, or *")) (choice("Match", "pattern_type", ["literal", "prefixed"])) }
        (field("From the address", "host", Kind::Text, "any, or a subnet such as 10.0.0.0/8"))
    };
    let modes = AclMode::ALL.iter().map(|mode| mode.name()).filter(|name| *name != mode.mode);
    let actions = html! {
        (Action::new("PUT", "acls/mode").only_if(may_change).compare("/api/v1/acls/mode").done("The mode was changed.").dialog("Change mode", "Change the ACL mode", html! {
            p { "With enforce, only superusers and what an ACL allows pass. With audit, denials are only recorded." }
            (choice("Mode", "mode", [mode.mode.as_str()].into_iter().chain(modes)))
        }))
        (Action::new("POST", "acls").only_if(may_change).compare(ALL_ACLS).done("The ACL was created.").dialog("Create ACL", "Create an ACL", fields))
    };
    let tone = if mode.mode == "enforce" { Tone::Good } else { Tone::Warning };
    let body = html! {
        (heading("ACLs", html! { "Who may do what. The mode is " (badge(tone, &mode.mode)) }, actions))
        (findings(&caller, About::Acls, ""))
        (listing.search("ACLs", html! {}))
        (listing.card("ACLs", "There are no ACLs yet.", &page, &ACL_COLUMNS, |acl| acl_row(acl, may_change)))
    };
    Ok(View::new("ACLs", body))
}

pub(super) fn acl_row(acl: &Acl, may_change: bool) -> Html {
    let fields = [
        ("principal", &acl.principal),
        ("operation", &acl.operation),
        ("resource_type", &acl.resource_type),
        ("name", &acl.name),
        ("pattern_type", &acl.pattern_type),
        ("permission", &acl.permission),
        ("host", &acl.host),
    ];
    let query = fields.map(|(name, value)| format!("{name}={}", escape(value))).join("&");
    let delete =
        Action::new("DELETE", format!("acls?{query}")).only_if(may_change).done("The ACL was deleted.");
    let user = acl.principal.strip_prefix("User:").filter(|name| *name != "*");
    html! {
        td.name { @if let Some(name) = user { (user_link(name, &acl.principal)) } @else { (acl.principal) } }
        td { (badge(if acl.permission == "allow" { Tone::Good } else { Tone::Critical }, &acl.permission)) }
        td.whole { (acl.operation) }
        td.wide {
            span.muted { (acl.resource_type) @if acl.pattern_type == "prefixed" { " with prefix" } }
            @if acl.resource_type != "cluster" { " " code { (acl.name) } }
        }
        td.whole data-label="From" { (if acl.host == "*" { "any address" } else { &acl.host }) }
        td { div.actions { (delete.confirmed("Delete", "Delete this ACL", &acl.principal, "The change applies to open connections too.")) } }
    }
}

pub(super) async fn quotas(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_quotas(caller.clone(), listing.query()).await?;
    let may_change = caller.may(Need::cluster(Operation::AlterConfigs));
    let fields = html! {
        div.pair { (choice("Applies to", "type", ["user", "client-id", "ip"])) (field("Name", "name", Kind::Text, "the default for each")) }
        div.pair {
            (choice("Quota", "quota", QuotaKey::ALL.iter().map(|key| key.name())))
            label { span { "Value" } input name="value" type="number" min="0" step="any" required; }
        }
    };
    let set = Action::new("PATCH", "quotas")
        .only_if(may_change)
        .builder("quota")
        .compare("/api/v1/quotas?limit=1000")
        .done("The quota was set.");
    let body = html! {
        (heading("Quotas", "Limits on users, client ids and addresses. Each broker enforces them separately.", set.dialog("Set quota", "Set a quota", fields)))
        (findings(&caller, About::Quotas, ""))
        (listing.search("quotas", html! {}))
        (listing.card("quotas", "There are no quotas yet.", &page, &[Text("Applies to"), Text("Limits"), Actions], |quota| quota_row(quota, may_change)))
    };
    Ok(View::new("Quotas", body))
}

fn quota_row(quota: &Quota, may_change: bool) -> Html {
    let body = json!({"entity": quota.entity, "remove": quota.values.keys().collect::<Vec<_>>()});
    let name = quota.entity_text();
    let remove =
        Action::new("PATCH", "quotas").only_if(may_change).body(body).done("The quotas were removed.");
    html! {
        td.wide { (name) }
        td.whole data-label="Limits" {
            @for (key, value) in &quota.values {
                div { code { (key) } " " (if value.fract() == 0.0 { number(value) } else { value.to_string() }) }
            }
        }
        td { div.actions { (remove.confirmed("Remove", "Remove these quotas", &name, "The next more general quota applies instead, if there is one.")) } }
    }
}
