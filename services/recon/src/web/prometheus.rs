//! `/prom`, and Prometheus' HTTP discovery at `/prom/targets` (docs/operations/monitoring.md).

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use ozone_http::{json_response, metrics_response};
use ozone_telemetry::metric;
use serde_json::{Value, json};

use super::{App, Visitor};
use crate::api::{ApiError, Result};
use crate::metrics::{self, Usage};

const USERS_KEY: &str = "ozone.recon.metrics.users";

fn check_sees_names(app: &App, visitor: &Visitor) -> Result<()> {
    if visitor.check_sees_cluster().is_ok() {
        return Ok(());
    }
    visitor.check_sees_anything()?;
    visitor.check_console_key()?;
    let users = app
        .config
        .get_list(USERS_KEY)
        .map_err(ApiError::unavailable)?;
    if users.iter().any(|user| visitor.name() == Some(user)) {
        return Ok(());
    }
    let remedy = format!("this needs the key of an administrator, or of a user in {USERS_KEY}");
    Err(ApiError::new(StatusCode::FORBIDDEN, remedy))
}

pub(super) async fn scrape(
    State(app): State<Arc<App>>,
    Extension(visitor): Extension<Visitor>,
) -> Result<Response> {
    // As in Apache Ozone, any user reads the totals.
    visitor.check_sees_anything()?;
    let (seen, lag) = (app.recon.seen(), app.recon.lag());
    let usage = match check_sees_names(&app, &visitor) {
        Ok(()) => Some(Usage::fetch(&app.recon.probe, &seen).await),
        Err(_) => None,
    };
    let text = ozone_kv::blocking(move || {
        let mut page = match &usage {
            Some(usage) => metrics::named(&seen, usage.as_ref()),
            None => metrics::anonymous(&seen),
        };
        if usage.is_some()
            && app.recon.copy_status().is_complete()
            && let Err(error) = metrics::add_quotas(&mut page, &app.recon.copy.view())
        {
            // The findings must still reach Prometheus.
            tracing::warn!(%error, "cannot read the quotas of volumes and directories");
        }
        page.add(metric::RECON_LAG_SECONDS, &[], lag.as_secs_f64());
        page.to_string()
    });
    Ok(metrics_response(&text.await?).await)
}

pub(super) async fn discover(
    State(app): State<Arc<App>>,
    Extension(visitor): Extension<Visitor>,
) -> Result<Response> {
    check_sees_names(&app, &visitor)?;
    let seen = app.recon.seen();
    // Prometheus keeps its list after an error, but would drop the targets that a reply lacks.
    if seen.status().is_none() {
        return Err(ApiError::unavailable(
            "no SCM leads, so the list would be incomplete: run `ozone doctor`",
        ));
    }
    let targets = metrics::targets(&app.config, &seen).map_err(ApiError::unavailable)?;
    let groups = targets.iter().map(|it| {
        json!({ "targets": [it.address], "labels": { "host": it.host, "service": it.service } })
    });
    Ok(json_response(Value::from_iter(groups)))
}
