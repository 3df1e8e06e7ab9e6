//! Findings, history, current activity and traces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use ozone_common::config::{Config, ConfigError, om_nodes, scm_nodes};
use ozone_common::http::fetch;
use ozone_common::trace::{self, Span};
use ozone_proto::address::HTTP_PORT;
use serde_json::{Value, json};

use super::{ApiError, Call, Result};
use crate::cluster::{Member, Observation};
use crate::doctor::Diagnosis;

const SPANS_TIMEOUT: Duration = Duration::from_secs(1);
/// The servers that are asked for their spans: at most, and at a time.
const MAX_SERVERS: usize = 256;
const CONCURRENT_SERVERS: usize = 64;
/// Less than the console waits for a reply.
const SURVEY_WAIT: Duration = Duration::from_secs(10);
const LISTED_TRACES: usize = 30;
const LISTED_SPANS: usize = 100;

pub(super) async fn findings(call: Call) -> Result<Value> {
    let renewed = tokio::time::timeout(SURVEY_WAIT, call.app.recon.survey()).await;
    let mut seen = call.seen();
    seen.survey = seen.survey.filter(|_| renewed.is_ok());
    match seen.denial() {
        Some(denial) => Err(ApiError::unavailable(format!(
            "Recon needs root's certificate: {denial}"
        ))),
        None => Ok(Diagnosis::of(&seen).to_json()),
    }
}

pub(super) async fn history(call: Call) -> Result<Value> {
    Ok(json!(
        call.app
            .recon
            .history
            .lock()
            .points(call.text("span") == "week")
    ))
}

fn member(member: &Member) -> Value {
    let role = match (&member.report, member.leads) {
        (Err(_), _) => "DOWN",
        (_, true) => "LEADER",
        _ => "FOLLOWER",
    };
    json!({ "service": member.service, "name": member.name, "address": member.address, "role": role })
}

pub(super) async fn activity(call: Call) -> Result<Value> {
    let (seen, rates) = (call.seen(), call.app.recon.rates.lock().clone());
    let om = seen.om().cloned().unwrap_or_default();
    let slow = om.slowest.iter().map(|it| {
        json!({ "op": it.op, "path": it.path, "user": it.user, "interface": it.interface, "ms": it.micros as f64 / 1000.0, "requestId": it.request_id })
    });
    let mounts = om.mounts.iter().map(|mount| {
        let waiters = om.waits.iter().filter(|wait| wait.holder == mount.session).map(|wait| {
            json!({ "client": seen.client(wait.waiter), "path": wait.path, "forLock": wait.for_lock, "ms": wait.waited_ms })
        });
        json!({
            "session": mount.session.to_string(),
            "description": mount.description,
            "silentMs": mount.silent_ms,
            "leases": mount.leases,
            "locks": mount.locks,
            "buckets": mount.buckets,
            "waiters": waiters.collect::<Vec<_>>(),
        })
    });
    Ok(json!({
        "rates": rates,
        "members": seen.members().map(member).collect::<Vec<_>>(),
        "slowest": slow.collect::<Vec<_>>(),
        "mounts": mounts.collect::<Vec<_>>(),
    }))
}

/// Returns the HTTP addresses of the servers. The OMs and SCMs are at the hosts of their client addresses.
fn http_addresses(
    config: &Config,
    seen: &Observation,
) -> std::result::Result<Vec<String>, ConfigError> {
    let mut addresses = Vec::new();
    for (nodes, key) in [
        (om_nodes(config)?, "ozone.om.http-address"),
        (scm_nodes(config)?, "ozone.scm.http-address"),
    ] {
        for node in nodes {
            addresses.push(
                node.address
                    .with_port(config.get_address(&node.key(config, key))?.port)
                    .to_string(),
            );
        }
    }
    let running = seen.datanodes().filter(|node| !node.is_silent());
    addresses.extend(
        running
            .filter_map(|node| node.0.datanode.as_ref()?.address(HTTP_PORT))
            .take(MAX_SERVERS),
    );
    Ok(addresses)
}

/// The newest sampled requests that have reached a server, with the spans that the servers still have.
pub(super) async fn traces(call: Call) -> Result<Value> {
    let addresses =
        http_addresses(&call.app.config, &call.seen()).map_err(ApiError::unavailable)?;
    let ask = |address: String| async move {
        let body = fetch(&format!("http://{address}/spans"), None, SPANS_TIMEOUT)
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
    Ok(json!({ "traces": traces, "unreachable": unreachable }))
}
