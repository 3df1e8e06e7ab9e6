//! The trace span, the metrics and the audit log of a request.

use std::time::Instant;

use ozone_common::metric;
use ozone_common::request::proceed;
use ozone_proto::om::{OmRequest, OmResponse, Status, Type};

use crate::error::Result;
use crate::operation::{Operation, Target};
use crate::state_machine::build_response;

/// Limits of one audit line: the number of targets, and the characters of each.
const AUDIT_TARGETS: usize = 4;
const AUDIT_CHARS: usize = 1024;

/// Runs `work` for the request, and turns an error into a response.
pub(crate) async fn observed(
    request: &OmRequest,
    work: impl Future<Output = Result<OmResponse>>,
) -> OmResponse {
    let kind = Type::try_from(request.cmd_type).unwrap_or(Type::UnknownCommand);
    let started = Instant::now();
    let work = async {
        let response = work
            .await
            .unwrap_or_else(|error| build_response(request, Err(error)));
        audit(kind, request, &response);
        response
    };
    let id = request.trace_id.as_deref();
    let response = proceed(kind.as_str_name(), id, work).await;
    metrics::counter!(metric::OM_REQUESTS, "op" => kind.as_str_name(), "status" => status_name(&response)).increment(1);
    metrics::histogram!(metric::OM_REQUEST_SECONDS, "op" => kind.as_str_name())
        .record(started.elapsed().as_secs_f64());
    response
}

fn status_name(response: &OmResponse) -> &'static str {
    Status::try_from(response.status).map_or("UNKNOWN", |s| s.as_str_name())
}

/// Writes as many lines as the request's targets need, so that a batch omits no name.
fn audit(kind: Type, request: &OmRequest, response: &OmResponse) {
    if !tracing::enabled!(target: "audit", tracing::Level::DEBUG) {
        return;
    }
    let user = request.user_info.as_ref().map_or("", |u| u.user_name());
    let mut all: Vec<String> = Vec::new();
    if let Some(body) = &request.body {
        body.targets(&mut |target| {
            if !matches!(target, Target::Session(0)) {
                all.push(target.to_string().chars().take(AUDIT_CHARS).collect());
            }
        });
    }
    let none = all.is_empty().then_some(&all[..]);
    for targets in all.chunks(AUDIT_TARGETS).chain(none) {
        tracing::debug!(target: "audit", user, op = kind.as_str_name(), ?targets, ret = status_name(response), "");
    }
}
