//! The trace span and the metrics of a request.

use std::time::Instant;

use ozone_proto::om::{OmRequest, OmResponse, Status, Type};
use ozone_telemetry::metric;
use ozone_telemetry::request::proceed;

use crate::error::Result;
use crate::replica::Replica;
use crate::request::activity::Activity;
use crate::state::message::build_response;

/// Runs `work` for the request, and turns an error into a response.
pub(crate) async fn observed(
    replica: &Replica,
    activity: &Activity,
    request: &OmRequest,
    work: impl Future<Output = Result<OmResponse>>,
) -> OmResponse {
    let kind = Type::try_from(request.cmd_type).unwrap_or(Type::UnknownCommand);
    let started = Instant::now();
    let work = async {
        let response = work
            .await
            .unwrap_or_else(|error| build_response(request, Err(error)));
        tracing::debug!(status = status_name(&response), "request ended");
        response
    };
    let id = request.trace_id.as_deref();
    let response = proceed(("om", kind.as_str_name()), id, work).await;
    let took = started.elapsed();
    activity.record(request, response.status(), (took, replica.now()));
    metrics::counter!(metric::OM_REQUESTS, "op" => kind.as_str_name(), "status" => status_name(&response)).increment(1);
    metrics::histogram!(metric::OM_REQUEST_SECONDS, "op" => kind.as_str_name())
        .record(took.as_secs_f64());
    response
}

fn status_name(response: &OmResponse) -> &'static str {
    Status::try_from(response.status).map_or("UNKNOWN", |s| s.as_str_name())
}
