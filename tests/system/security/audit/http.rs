//! The changes of the HTTP API, which the console's forms call, and of the schema registry's routes.

use super::{Audited, SECRET, cluster::BROKER_CHANGES};
use crate::function_deploy::{Background, run};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{http::Http, waiting::eventually};
use serde_json::json;

/// The routes that change nothing but records and sessions, apart from those with `GET`.
const DATA_TRAFFIC: &[&str] = &[
    "POST /api/v1/queues/{queue}/receive",
    "POST /api/v1/queues/{queue}/acknowledge",
    "POST /api/v1/session",
    "DELETE /api/v1/session",
    "POST /subjects/{subject}",
    "POST /compatibility/subjects/{subject}/versions",
    "POST /compatibility/subjects/{subject}/versions/{version}",
    // These only check that the context is empty, or return an error.
    "DELETE /contexts/{context}",
    "ANY /dek-registry/{*path}",
];

async fn declared_routes(http: &Http) -> Result<Vec<String>> {
    let mut routes = Vec::new();
    for (path, item) in http.ok("GET openapi.json", "").await?["paths"].as_object().context("paths")? {
        let methods = item.as_object().context("methods")?.keys().filter(|method| *method != "get");
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    for source in [
        include_str!("../../../../broker/console/src/api/mod.rs"),
        include_str!("../../../../broker/console/src/registry/mod.rs"),
        include_str!("../../../../broker/console/src/pages/mod.rs"),
        include_str!("../../../../broker/src/http/mod.rs"),
    ] {
        for route in source.split(".route(").skip(1) {
            let (path, handlers) = route.split_once(',').context("a route's handlers")?;
            // Routes can share their handlers through a variable.
            let variable = handlers.trim().split(['.', '(', ')']).next().unwrap_or_default();
            let handlers =
                source.split_once(&format!("let {variable} = ")).map_or(handlers, |(_, rest)| rest);
            let handlers = handlers.split([';', '}']).next().unwrap_or_default();
            for method in ["post", "put", "patch", "delete", "any"] {
                if handlers.contains(&format!("{method}(")) {
                    routes.push(format!("{} {}", method.to_uppercase(), path.trim().trim_matches('"')));
                }
            }
        }
    }
    ensure!(routes.iter().any(|route| route == "PUT /mode"), "cannot parse the routers: {routes:?}");
    Ok(routes)
}

fn is_route_of(route: &str, request: &str) -> bool {
    let segments = request.split('?').next().unwrap_or_default().split('/');
    segments.clone().count() == route.split('/').count()
        && route
            .split('/')
            .zip(segments)
            .all(|(declared, sent)| declared == sent || declared.starts_with('{'))
}

/// Rejects a job in the queue `jobs` twice. Redrives it the first time, and then discards it.
async fn redrive_and_discard(audited: &mut Audited, http: &Http) -> Result<()> {
    run(&audited.command_line(), "echo job | cairn produce present")?;
    for action in ["redrive", "discard"] {
        let receipt = eventually("the job is delivered", async || {
            let received = http.ok("POST queues/jobs/receive", r#"{"topics": ["present"]}"#).await?;
            Ok(received.pointer("/records/0/receipt").cloned())
        })
        .await?;
        http.ok("POST queues/jobs/acknowledge", &json!({"reject": [receipt]}).to_string()).await?;
        let response = http.ok(&format!("POST queues/jobs/{action}"), r#"{"allow_data_loss": true}"#).await;
        let route = format!("POST /api/v1/queues/{{queue}}/{action}");
        audited
            .check(&route, response, &format!("{action}_dead_jobs group:jobs succeeded present/0"))
            .await?;
    }
    Ok(())
}

async fn redrive_function(audited: &mut Audited, http: &Http) -> Result<()> {
    let _worker = Background::start(&audited.command_line(), "function worker")?;
    let redrive = async || http.ok("POST functions/default/copy/redrive", "").await.map(Some);
    let response = eventually("the worker has reported", redrive).await;
    let route = "POST /api/v1/functions/{pool}/{function}/redrive";
    audited.check(route, response, "redrive_function function:default/copy succeeded").await
}

async fn delete_offsets_in_use(audited: &mut Audited, http: &Http) -> Result<()> {
    let _member =
        Background::start(&audited.command_line(), "consume present --group active --from beginning")?;
    let rejected = async || {
        let response = http.send("DELETE groups/active/offsets?topic=present", "").await?.json().await;
        Ok(Some(format!("{response:?}")).filter(|response| response.contains("members subscribe")))
    };
    let response = eventually("the member has committed", rejected).await?;
    audited.check("offsets in use", response, "delete_group_offsets group:active error present/").await
}

pub(super) async fn problems() -> Result<Vec<String>> {
    let mut audited = Audited::start(&[]).await?;
    audited.secured.admin.reset_queue("idle", [("present".to_owned(), 0, 0)]).await?;
    let [_, http, _] = audited.secured.http()?;
    let routes = declared_routes(&http).await?;
    let steps =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/system/security/audit/steps.txt"))?;
    for step in
        steps.replace("SECRET", SECRET).lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (request, expected) = step.split_once(" =>").context("the expected lines")?;
        if request.starts_with("cairn ") {
            let output = run(&audited.command_line(), request);
            audited.check(request, output, expected.trim()).await?;
            continue;
        }
        let (request, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
        let rest = format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let response = http.raw(request, &rest).await?.json().await;
        let route = routes.iter().find(|route| is_route_of(route, request)).context(request.to_owned())?;
        audited.check(route, response, expected.trim()).await?;
    }
    redrive_and_discard(&mut audited, &http).await?;
    delete_offsets_in_use(&mut audited, &http).await?;
    redrive_function(&mut audited, &http).await?;
    audited.covered.extend(BROKER_CHANGES.map(|(route, _)| route.replace(' ', " /api/v1/")));
    Ok(audited.finish(routes.into_iter().filter(|route| !DATA_TRAFFIC.contains(&route.as_str()))))
}
