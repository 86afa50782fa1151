//! The login page, and the two steps of single sign-on: the redirect to the provider and the return from it.

use super::{
    View,
    format::escape,
    forms::{Action, Kind, field},
};
use crate::{
    Connection, Login, Shared, Site, cookies, prefix,
    problem::{Problem, Result},
};
use axum::{
    Extension,
    extract::Query,
    http::{HeaderMap, HeaderName, StatusCode, header},
    response::{AppendHeaders, IntoResponse as _, Redirect, Response},
};
use maud::{Html, html};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};
use tonic::Code;

pub(crate) const LOGIN_PATH: &str = "/console/login";
pub(crate) const START_PATH: &str = "/console/login/start";
pub(crate) const CALLBACK_PATH: &str = "/console/login/callback";
const HOME_PATH: &str = "/console/";

/// Holds `SECRET.NEXT` while the browser is at the provider.
const ATTEMPT_COOKIE: &str = "cairn_login";
const ATTEMPT_SECONDS: u64 = 900;
/// A longer path might not fit in the cookie once it is escaped.
const NEXT_BYTES_MAX: usize = 1300;

#[derive(Deserialize)]
pub(super) struct LoginQuery {
    #[serde(default)]
    next: String,
}

/// The page to open after the login. It is always on this origin.
fn destination(next: &str) -> &str {
    let is_valid = next.starts_with(HOME_PATH) && !next.contains('{') && next.len() <= NEXT_BYTES_MAX;
    if is_valid { next } else { HOME_PATH }
}

pub(super) async fn page(
    Extension(connection): Extension<Arc<dyn Connection>>,
    Extension(shared): Extension<Arc<Shared>>,
    Query(query): Query<LoginQuery>,
    headers: HeaderMap,
) -> View {
    let is_rejected = async |ticket: &str| {
        let checked = connection.authenticate(&headers, Some(ticket)).await;
        checked.is_err_and(|status| status.code() == Code::Unauthenticated)
    };
    let notice = match cookies::ticket(&headers) {
        // The user has just logged out, or opened this page directly.
        _ if query.next.is_empty() => Html::default(),
        // The browser deletes an expired cookie, so only the script knows whether there was a login.
        None => html! {
            p.notice.warning #ended role="status" hidden { "Your login has expired, or you logged out in another tab. Log in again to continue." }
        },
        Some(ticket) if is_rejected(&ticket).await => html! {
            p.notice.warning role="status" {
                "Your login is no longer valid: your password or user has changed, or the cluster was restored or replaced. Log in again to continue."
            }
        },
        Some(_) => Html::default(),
    };
    view(&shared.site, destination(&query.next), notice)
}

fn view(site: &Site, next: &str, notice: Html) -> View {
    let login = Action::new("POST", "session").next(next);
    let body = html! {
        div.card.login {
            h1 { "Log in" }
            (notice)
            @if site.has_single_sign_on {
                // The content security policy would stop a form at the redirect to the provider.
                a.button.primary href={ (START_PATH) "?next=" (escape(next)) } { "Log in with single sign-on" }
                p.muted.alternative { "or" }
            }
            @if site.takes_passwords { (login.form(html! {
                label { span { "User" } input name="user" required autocomplete="username" autofocus[!site.has_single_sign_on]; }
                label { span { "Password" } input name="password" type="password" required autocomplete="current-password"; }
                button.primary[!site.has_single_sign_on] { "Log in" }
            })) }
            @if site.takes_tokens { (login.form(html! {
                (field("Signed token", "token", Kind::Password, "")) button { "Log in with the token" }
            })) }
            @if !site.takes_passwords && !site.takes_tokens {
                p { "This listener takes no passwords or tokens: it needs a client certificate, or nothing. " a href=(HOME_PATH) { "Open the console" } }
            }
        }
    };
    View::new("Log in", body)
}

/// The login page with the reason for a failure. Status 401 would redirect to the page without it.
fn failure(site: &Site, next: &str, problem: &Problem) -> Response {
    let status = if problem.retryable { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FORBIDDEN };
    let view = view(site, next, html! { p.notice.critical role="alert" { (problem.detail) } });
    (status, Extension(problem.clone()), view).into_response()
}

/// The callback at the address that the browser used. A forged `Host` is harmless: the provider accepts only registered URLs.
fn redirect_uri(site: &Site, headers: &HeaderMap) -> Result<String> {
    if !site.has_single_sign_on {
        return Err(Problem::not_found(
            "single sign-on needs oauth-client-id, and a listener with auth=oauth",
        ));
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.ok_or_else(|| Problem::invalid("the request has no Host header"))?;
    let scheme = if cookies::is_https(site, headers) { "https" } else { "http" };
    Ok(format!("{scheme}://{host}{}{CALLBACK_PATH}", prefix::of(headers)))
}

fn set_attempt(value: &str, seconds: u64, site: &Site, headers: &HeaderMap) -> (HeaderName, String) {
    // The browser returns from another site, so it would not send a strict cookie.
    let cookie =
        format!("{ATTEMPT_COOKIE}={value}; Path={CALLBACK_PATH}; Max-Age={seconds}; HttpOnly; SameSite=Lax");
    cookies::set(cookie, site, headers)
}

pub(super) async fn start(
    Extension(connection): Extension<Arc<dyn Connection>>,
    Extension(shared): Extension<Arc<Shared>>,
    Query(query): Query<LoginQuery>,
    headers: HeaderMap,
) -> Result<Response> {
    let site = &shared.site;
    let next = destination(&query.next);
    let (url, secret) = match connection.start_single_sign_on(&redirect_uri(site, &headers)?).await {
        Ok(started) => started,
        Err(status) => return Ok(failure(site, next, &status.into())),
    };
    let cookie = set_attempt(&format!("{secret}.{}", escape(next)), ATTEMPT_SECONDS, site, &headers);
    Ok(([cookie], Redirect::to(&url)).into_response())
}

pub(super) async fn callback(
    Extension(connection): Extension<Arc<dyn Connection>>,
    Extension(shared): Extension<Arc<Shared>>,
    Query(response): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    let site = &shared.site;
    let redirect_uri = redirect_uri(&shared.site, &headers)?;
    let Some((secret, next)) = cookies::get(&headers, ATTEMPT_COOKIE).and_then(|value| value.split_once('.'))
    else {
        let problem = Problem::invalid("this login has expired or began in another browser: try again");
        return Ok(failure(site, HOME_PATH, &problem));
    };
    let next = percent_decode_str(next).decode_utf8_lossy();
    let next = destination(&next);
    let login = Login::SingleSignOn { secret: secret.to_owned(), redirect_uri, response };
    let ticket = match connection.log_in(login).await {
        Ok(ticket) => ticket,
        Err(status) => return Ok(failure(site, next, &status.into())),
    };
    let mut cookies = cookies::set_ticket(&ticket.text, ticket.lifetime.as_secs(), site, &headers);
    cookies.push(set_attempt("", 0, site, &headers));
    // A redirect would continue the provider's navigation, which carries no strict cookies. A script follows this link instead.
    let body = html! {
        div.card.login { h1 { "Logged in" } a.button.primary href=(next) data-follow { "Continue to the console" } }
    };
    Ok((AppendHeaders(cookies), View::new("Logged in", body)).into_response())
}
