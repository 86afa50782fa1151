//! The waits of a cutover: for the clients of a cluster, and for a copy to reach its source.

use crate::{
    context::Context,
    copier::{self, Limits},
    error::LinkError,
    report::{offset_of, total_distance},
    route::{Route, stopped},
    source::{Bound, CONCURRENT_REQUESTS, Source, bounds},
    status::{Meter, Status},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{rc::Rc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A poll takes requests for every topic and group, which hosted services count against a quota. A long wait slows down to this.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// A message names this many of the things that a command waits for.
const REASONS_SHOWN: usize = 5;

/// Repeats an attempt until a timeout, and reports why.
pub(crate) struct Wait<'a> {
    status: &'a Status,
    deadline: Instant,
    report_at: Instant,
    interval: Duration,
}

impl<'a> Wait<'a> {
    pub(crate) fn new(status: &'a Status, timeout: Duration) -> Self {
        let now = Instant::now();
        Self { status, deadline: now + timeout, report_at: now, interval: POLL_INTERVAL }
    }

    /// Pauses before the next attempt, or fails with `reasons` after the timeout.
    pub(crate) async fn pause(&mut self, reasons: &[String]) -> Result<(), LinkError> {
        let mut text = reasons.iter().take(REASONS_SHOWN).map(String::as_str).collect::<Vec<_>>().join("; ");
        if reasons.len() > REASONS_SHOWN {
            text.push_str(&format!("; and {} more", reasons.len() - REASONS_SHOWN));
        }
        let now = Instant::now();
        if now >= self.deadline {
            let advice = "stop those clients, or raise --timeout, and repeat the command";
            return Err(LinkError::blocked(format!("timed out: {text}"), advice));
        }
        if now >= self.report_at {
            self.status.step(format!("waiting: {text}"));
            self.report_at = now + REPORT_INTERVAL;
        }
        sleep(self.interval).await;
        self.interval = POLL_INTERVAL_MAX.min(self.interval * 9 / 8);
        Ok(())
    }
}

/// Looks up one bound of the routes' source topics.
pub(crate) async fn source_bounds(
    source: &dyn Source,
    routes: &[Route],
    bound: Bound,
) -> Result<Vec<Vec<i64>>, LinkError> {
    let lookups = stream::iter(routes).map(|route| bounds(source, &route.source, bound));
    lookups.buffered(CONCURRENT_REQUESTS).try_collect().await
}

/// Looks up the ends of the routes' copies.
pub(crate) async fn copy_ends(context: &Context, routes: &[Route]) -> Result<Vec<Vec<i64>>, LinkError> {
    let lookups = stream::iter(routes).map(|route| bounds(&context.target, &route.copy, Bound::End));
    lookups.buffered(CONCURRENT_REQUESTS).try_collect().await
}

fn lag(ends: &[Vec<i64>], goals: &[Vec<i64>]) -> u64 {
    ends.iter().zip(goals).map(|(ends, goals)| total_distance(ends, goals)).fold(0, u64::saturating_add)
}

/// Copies what the source has now, so that a cutover needs no running link. Fails if the copy does not grow for `timeout`.
pub(crate) async fn catch_up(
    context: &Context,
    source: &dyn Source,
    routes: &[Route],
    timeout: Duration,
) -> Result<(), LinkError> {
    let goals = source_bounds(source, routes, Bound::Stable).await?;
    let mut ends = copy_ends(context, routes).await?;
    let mut remaining = lag(&ends, &goals);
    let meter = Meter::new(&context.status, "copied", remaining);
    let watcher = async {
        let mut grown_at = Instant::now();
        while remaining > 0 {
            sleep(POLL_INTERVAL).await;
            let stop = |route: &Route| {
                let stop = context.store.with(|state| state.stop(route.id()).cloned());
                stop.map(|stop| stopped(route.name(), stop))
            };
            if let Some(error) = routes.iter().find_map(stop) {
                return Err(error);
            }
            match copy_ends(context, routes).await {
                Ok(current) => ends = current,
                Err(error) if error.is_transient() => {}
                Err(error) => return Err(error),
            }
            let before = std::mem::replace(&mut remaining, lag(&ends, &goals));
            if remaining < before {
                meter.advance(before - remaining);
                grown_at = Instant::now();
            } else if grown_at.elapsed() >= timeout {
                return Err(stalled(context, routes, &ends, &goals));
            }
        }
        Ok(())
    };
    let shared = routes.iter().map(|route| (route.name().to_owned(), Rc::new(route.clone())));
    let (_sender, receiver) = watch::channel(shared.collect());
    tokio::select! {
        biased;
        done = Box::pin(watcher) => done,
        never = Box::pin(copier::run(context, source, Limits::default(), receiver)) => match never {},
    }
}

fn stalled(context: &Context, routes: &[Route], ends: &[Vec<i64>], goals: &[Vec<i64>]) -> LinkError {
    let mut reasons: Vec<String> = context.status.problems().iter().map(ToString::to_string).collect();
    for (route, (ends, goals)) in routes.iter().zip(ends.iter().zip(goals)) {
        let behind = (0..).zip(goals).find(|(partition, goal)| offset_of(ends, *partition) < **goal);
        reasons.extend(behind.map(|(partition, _)| format!("{}/{partition} is behind", route.name())));
    }
    reasons.truncate(REASONS_SHOWN);
    let reason = format!("the copy makes no progress: {}", reasons.join("; "));
    LinkError::blocked(reason, "correct the cause, and repeat the command")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn long_wait_polls_about_once_a_second() {
        let status = Status::new(drop);
        let mut wait = Wait::new(&status, Duration::from_secs(60));
        let mut polls = 0;
        while wait.pause(&[]).await.is_ok() {
            polls += 1;
        }
        assert!((60..80).contains(&polls), "{polls}");
    }
}
