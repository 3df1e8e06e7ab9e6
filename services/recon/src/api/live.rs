//! Findings, history, current activity and traces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use ozone_http::fetch;
use ozone_telemetry::trace::{self, Span};

use super::replies::live::{Activity, Mount, Role, Server, SlowRequest, Traces, Waiter};
use super::{ApiError, Call, Result};
use crate::cluster::{Load, Member};
use crate::doctor::{Diagnosis, Report};
use crate::events::Event;
use crate::hosts::DATANODE;
use crate::metrics::targets;
use crate::time_series::Point;

const SPANS_TIMEOUT: Duration = Duration::from_secs(1);
/// The servers that are asked for their spans: at most, and at a time.
const MAX_SERVERS: usize = 256;
const CONCURRENT_SERVERS: usize = 64;
/// Less than the console waits for a reply.
const SURVEY_WAIT: Duration = Duration::from_secs(10);
const LISTED_TRACES: usize = 30;
const LISTED_SPANS: usize = 100;

pub(super) async fn findings(call: Call) -> Result<Report> {
    let renewed = tokio::time::timeout(SURVEY_WAIT, call.app.recon.survey()).await;
    let mut seen = call.seen();
    seen.survey = seen.survey.filter(|_| renewed.is_ok());
    match seen.denial() {
        Some(denial) => Err(ApiError::unavailable(format!(
            "Recon needs a certificate of `ozone admin cert recon`: {denial}"
        ))),
        None => Ok(Diagnosis::of(&seen).report()),
    }
}

pub(super) async fn history(call: Call) -> Result<Vec<Point>> {
    let of_week = call.text("span") == "week";
    Ok(call.app.recon.history.lock().points(of_week))
}

pub(super) async fn events(call: Call) -> Result<Vec<Event>> {
    let (before, limit) = (call.parsed("before", u64::MAX)?, call.limit()?);
    Ok(call.app.recon.events.page(before, limit))
}

fn member(member: &Member) -> Server {
    let role = match (&member.report, member.leads) {
        (Err(_), _) => Role::Down,
        (_, true) => Role::Leader,
        _ => Role::Follower,
    };
    Server {
        service: member.service,
        name: member.name.clone(),
        address: member.address.clone(),
        role,
    }
}

pub(super) async fn activity(call: Call) -> Result<Activity> {
    let (seen, rates) = (call.seen(), call.app.recon.rates.lock().clone());
    let om = seen.om().cloned().unwrap_or_default();
    let slow = om.slowest.iter().map(|it| SlowRequest {
        op: it.op.clone(),
        path: it.path.clone(),
        user: it.user.clone(),
        interface: it.interface.clone(),
        ms: it.micros as f64 / 1000.0,
        request_id: it.request_id.clone(),
    });
    let mounts = om.mounts.iter().map(|mount| {
        let waiters = om
            .waits
            .iter()
            .filter(|wait| wait.holder == mount.session)
            .map(|wait| Waiter {
                client: seen.client(wait.waiter).to_owned(),
                path: wait.path.clone(),
                for_lock: wait.for_lock,
                ms: wait.waited_ms,
            });
        Mount {
            session: mount.session.to_string(),
            description: mount.description.clone(),
            silent_ms: mount.silent_ms,
            leases: mount.leases,
            locks: mount.locks,
            buckets: mount.buckets.clone(),
            waiters: waiters.collect(),
        }
    });
    Ok(Activity {
        rates,
        members: seen.members().map(member).collect(),
        slowest: slow.collect(),
        mounts: mounts.collect(),
    })
}

pub(super) async fn load(call: Call) -> Result<Load> {
    let seen = call.seen();
    Ok(Load::measure(&call.app.recon.probe, &seen).await)
}

/// The newest sampled requests that have reached a server, with the spans that the servers still have.
pub(super) async fn traces(call: Call) -> Result<Traces> {
    let mut servers = targets(&call.app.config, &call.seen()).map_err(ApiError::unavailable)?;
    servers.retain(|it| it.service != "s3g");
    servers.sort_by_key(|it| it.service == DATANODE);
    let addresses = Vec::from_iter(servers.into_iter().take(MAX_SERVERS).map(|it| it.address));
    let ask = |address: String| async move {
        let body = fetch(&format!("http://{address}/spans"), SPANS_TIMEOUT)
            .await
            .ok();
        body.and_then(|body| serde_json::from_slice::<Vec<Span>>(&body).ok())
            .ok_or(address)
    };
    let answers: Vec<_> = futures::stream::iter(addresses)
        .map(ask)
        .buffer_unordered(CONCURRENT_SERVERS)
        .collect()
        .await;
    let unreachable: Vec<_> = answers
        .iter()
        .filter_map(|answer| answer.as_ref().err().cloned())
        .collect();
    // Servers in one process report the same spans.
    let (mut known, mut by_request) = (BTreeSet::new(), BTreeMap::<String, Vec<Span>>::new());
    for span in answers
        .into_iter()
        .flatten()
        .flatten()
        .chain(trace::recent())
        .filter(|span| known.insert(span.id.clone()))
    {
        by_request
            .entry(span.request_id.clone())
            .or_default()
            .push(span);
    }
    let mut traces: Vec<_> = by_request
        .into_values()
        .filter(|spans| spans.iter().any(|span| !span.parent.is_empty()))
        .collect();
    for spans in &mut traces {
        spans.sort_by_key(|span| span.start_us);
        spans.truncate(LISTED_SPANS);
    }
    traces.sort_by_key(|spans| std::cmp::Reverse(spans[0].start_us));
    traces.truncate(LISTED_TRACES);
    let steps = |spans: Vec<Span>| spans.into_iter().map(Into::into).collect();
    Ok(Traces {
        traces: traces.into_iter().map(steps).collect(),
        unreachable,
    })
}
