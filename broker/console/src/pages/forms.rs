//! Forms that `assets/forms.js` sends to the API as JSON.

use crate::{Need, caller::Caller};
use maud::{Html, html};
use serde_json::Value;

/// A request that a form makes.
pub(super) struct Action {
    method: &'static str,
    /// `{name}` stands for the value of that field.
    path: String,
    /// Sent in place of the form's fields.
    body: Option<Value>,
    /// The page to open afterwards; by default the current one is reloaded. `{name}` stands for the value of that field.
    next: Option<String>,
    /// Shown after success.
    done: Option<&'static str>,
    /// Names a function in the script that builds the body.
    builder: Option<&'static str>,
    /// A resource that the script reads before and after the request. If both are equal, it reports that nothing changed.
    /// The second read counts only if the broker that made the change serves it.
    compared: Option<String>,
    /// Whether the page shows the form and its button.
    is_allowed: bool,
}

impl Action {
    /// A request below `/api/v1/`.
    pub(super) fn new(method: &'static str, path: impl Into<String>) -> Self {
        Self::at(method, format!("/api/v1/{}", path.into()))
    }

    /// A request to the schema registry.
    pub(super) fn registry(method: &'static str, path: &str) -> Self {
        Self::at(method, format!("/{path}"))
    }

    fn at(method: &'static str, path: String) -> Self {
        Self {
            method,
            path,
            body: None,
            next: None,
            done: None,
            builder: None,
            compared: None,
            is_allowed: true,
        }
    }

    pub(super) fn body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(super) fn next(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    pub(super) fn done(self, message: &'static str) -> Self {
        Self { done: Some(message), ..self }
    }

    pub(super) fn builder(self, name: &'static str) -> Self {
        Self { builder: Some(name), ..self }
    }

    /// For a request that also succeeds if it changes nothing. `path` is absolute, and may have `{name}` like the request's.
    pub(super) fn compare(self, path: impl Into<String>) -> Self {
        Self { compared: Some(path.into()), ..self }
    }

    /// Hides the form from a caller that lacks a permission. The API still checks the request.
    pub(super) fn needs(self, caller: &Caller, need: Need<'_>) -> Self {
        self.only_if(caller.may(need))
    }

    pub(super) fn only_if(self, is_allowed: bool) -> Self {
        Self { is_allowed: self.is_allowed && is_allowed, ..self }
    }

    pub(super) fn form(&self, content: Html) -> Html {
        if !self.is_allowed {
            return Html::default();
        }
        html! {
            // Without the script, POST keeps passwords out of the URL.
            form method="post" data-method=(self.method) data-api=(self.path) data-next=[&self.next]
                data-body=[self.body.as_ref().map(Value::to_string)] data-done=[self.done] data-builder=[self.builder]
                data-compare=[&self.compared] {
                (content)
                p.notice.critical role="alert" hidden {}
            }
        }
    }

    /// A button that makes the request at once.
    pub(super) fn button(&self, label: &str) -> Html {
        self.form(html! { button { (label) } })
    }

    /// A button that opens a dialog with these fields.
    pub(super) fn dialog(&self, label: &str, title: &str, fields: Html) -> Html {
        self.opener(label, title, "primary", fields)
    }

    /// A button that opens a dialog in which the user must type `name`.
    pub(super) fn confirmed(&self, label: &str, title: &str, name: &str, consequence: &str) -> Html {
        self.confirmed_with(label, title, name, html! { p { (consequence) } })
    }

    /// Like [`Self::confirmed`], with any content.
    pub(super) fn confirmed_with(&self, label: &str, title: &str, name: &str, content: Html) -> Html {
        let fields = html! {
            (content)
            label { span { "Type " code { (name) } " to confirm" } input required autocomplete="off" data-confirm=(name); }
        };
        self.opener(label, title, "danger", fields)
    }

    fn opener(&self, label: &str, title: &str, class: &str, fields: Html) -> Html {
        if !self.is_allowed {
            return Html::default();
        }
        let content = html! {
            h2 { (title) }
            (fields)
            div.actions { button type="button" data-closes { "Cancel" } button.(class) { (label) } }
        };
        html! { button.opener.(class) type="button" data-opens { (label) } dialog aria-label=(title) { (self.form(content)) } }
    }
}

/// How the script converts a field's text. It leaves out an empty field.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Text that must not be empty.
    Required,
    Text,
    Password,
    Number,
    RequiredNumber,
    /// Numbers with commas between them.
    Numbers,
    /// One `NAME=VALUE` on each line.
    Pairs,
}

pub(super) fn field(label: &str, name: &str, kind: Kind, placeholder: &str) -> Html {
    html! {
        label {
            span { (label) }
            @match kind {
                Kind::Required => { input name=(name) placeholder=(placeholder) required autocomplete="off"; }
                Kind::Text => { input name=(name) placeholder=(placeholder) autocomplete="off"; }
                Kind::Password => { input name=(name) type="password" required autocomplete="new-password"; }
                Kind::Number | Kind::RequiredNumber => {
                    input name=(name) placeholder=(placeholder) type="number" min="0" max=(i32::MAX) data-kind="number"
                        required[matches!(kind, Kind::RequiredNumber)];
                }
                Kind::Numbers => {
                    input name=(name) placeholder=(placeholder) pattern=" *([0-9]{1,10}([, ]+|$))*" title="Numbers, such as 1, 2, 3" data-kind="numbers";
                }
                Kind::Pairs => { textarea name=(name) placeholder=(placeholder) rows="3" data-kind="pairs" {} }
            }
        }
    }
}

/// A part of a dialog that the script fills with the element `#details` of the page at `source`, when the dialog opens and when a
/// field that `source` names as `{name}` changes.
pub(super) fn details(source: &str) -> Html {
    html! { div data-details data-source=(source) aria-live="polite" {} }
}

pub(super) fn choice<'a>(label: &str, name: &str, options: impl IntoIterator<Item = &'a str>) -> Html {
    preset_choice(label, name, options, "")
}

pub(super) fn preset_choice<'a>(
    label: &str,
    name: &str,
    options: impl IntoIterator<Item = &'a str>,
    preset: &str,
) -> Html {
    html! { label { span { (label) } select name=(name) { @for option in options { option selected[option == preset] { (option) } } } } }
}
