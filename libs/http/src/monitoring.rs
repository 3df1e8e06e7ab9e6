//! The routes that every daemon serves: `/prom`, `/health`, `/jmx`, `/conf` and `/spans` (docs/reference/metrics.md).

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::{Map, Value, json};

use super::{HealthCheck, HttpError};
use ozone_config::{Config, Source};
use ozone_telemetry::trace;

/// Parts of the names of keys whose values `/conf` hides.
const SENSITIVE: [&str; 4] = ["password", "secret", "token", "credential"];

/// Describes a daemon to monitoring tools.
pub struct Monitoring {
    /// Apache Ozone's names for the daemon and for the bean with its counters.
    pub names: (&'static str, &'static str),
    /// The prefix of its metrics.
    pub prefix: &'static str,
    pub config: Config,
    /// Whether security is on. The routes do not authenticate, so `/conf` is then refused.
    pub secure: bool,
    pub health: HealthCheck,
}

/// Returns the parameters in the query of `uri`.
pub fn query(uri: &Uri) -> HashMap<String, String> {
    serde_urlencoded::from_str(uri.query().unwrap_or_default()).unwrap_or_default()
}

/// Returns a response with a JSON body.
pub fn json_response(body: impl ToString) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}

/// Returns the response to `/prom`: the metrics of this process, and then the text `more`.
pub async fn metrics_response(more: &str) -> Response {
    let text = ozone_telemetry::render_metrics().await + more;
    (
        [(header::CONTENT_TYPE, ozone_telemetry::METRICS_TYPE)],
        text,
    )
        .into_response()
}

impl Monitoring {
    /// Returns all routes but `/prom`. Fails if the metrics recorder cannot be installed.
    pub fn routes(self) -> Result<Router, HttpError> {
        ozone_telemetry::metrics_handle()?;
        let this = Arc::new(self);
        let (health, jmx, conf) = (this.clone(), this.clone(), this);
        let beans = move |uri: Uri| async move {
            jmx.jmx(&uri, &ozone_telemetry::render_metrics().await)
                .await
        };
        Ok(Router::new()
            .route("/health", get(move || async move { health.health().await }))
            .route("/jmx", get(beans))
            .route("/conf", get(move |uri: Uri| async move { conf.conf(&uri) }))
            .route(
                "/spans",
                get(|| async { json_response(json!(trace::recent())) }),
            ))
    }

    async fn health(&self) -> Response {
        let (status, body) = (self.health)().await.response();
        (status, json_response(body)).into_response()
    }

    /// Answers as Hadoop's servlet does. `qry` is a bean's name, in which a final `*` matches any text. `get` is
    /// `name::attribute`.
    async fn jmx(&self, uri: &Uri, metrics: &str) -> Response {
        let (query, (service, counters)) = (query(uri), self.names);
        let health = (self.health)().await;
        let details = health.details.as_object().into_iter().flatten();
        let mut info: Map<_, _> = details
            .map(|(name, value)| (camel_case(name), value.clone()))
            .collect();
        info.insert("Version".to_owned(), env!("CARGO_PKG_VERSION").into());
        info.insert("Healthy".to_owned(), health.healthy.into());
        let single = query.get("get").and_then(|get| get.split_once("::"));
        let pattern = single
            .map(|(name, _)| name)
            .or(query.get("qry").map(String::as_str));
        let bean = |(name, mut attributes): (String, Map<_, _>)| {
            let full = format!("Hadoop:service={service},name={name}");
            let matches = |pattern: &str| match pattern.strip_suffix('*') {
                Some(start) => start == "*:" || full.starts_with(start),
                None => full == pattern,
            };
            attributes.retain(|name, _| single.is_none_or(|(_, wanted)| name == wanted));
            let head = [
                ("name".to_owned(), json!(full)),
                ("modelerType".to_owned(), json!(name)),
            ];
            pattern
                .is_none_or(matches)
                .then(|| head.into_iter().chain(attributes).collect::<Map<_, _>>())
        };
        let all = [
            (format!("{service}Info"), info),
            (counters.to_owned(), counts(metrics, self.prefix)),
        ];
        let beans = json!({ "beans": all.into_iter().filter_map(bean).collect::<Vec<_>>() });
        json_response(ozone_common::json::pretty(&beans).unwrap_or_default())
    }

    /// The effective configuration as XML, or with `format=json` as JSON. `name` selects one key.
    fn conf(&self, uri: &Uri) -> Response {
        if self.secure {
            let remedy =
                "/conf is not served while security is on: run `ozone getconf` on the server\n";
            return (StatusCode::FORBIDDEN, remedy).into_response();
        }
        let query = query(uri);
        let wanted = |(key, _): &(&str, &str)| query.get("name").is_none_or(|name| name == key);
        let shown = self.config.iter().filter(wanted).map(|(key, value)| {
            let is_flag =
                value.parse::<bool>().is_ok() || ozone_common::units::parse_duration(value).is_ok();
            let is_secret = SENSITIVE.iter().any(|part| key.contains(part))
                && (!is_flag || key.contains("password"));
            (key, if is_secret { "<redacted>" } else { value })
        });
        if query.get("format").is_none_or(|format| format != "json") {
            return (
                [(header::CONTENT_TYPE, "text/xml")],
                ozone_config::format_site_file(shown),
            )
                .into_response();
        }
        let property = |(key, value)| {
            let resource = match self.config.source(key) {
                Source::Default => "ozone-default.xml".to_owned(),
                source => source.to_string(),
            };
            json!({ "key": key, "value": value, "isFinal": false, "resource": resource })
        };
        json_response(json!({ "properties": shown.map(property).collect::<Vec<_>>() }))
    }
}

fn camel_case(name: &str) -> String {
    let capital = |word: &str| {
        let mut letters = word.chars();
        letters
            .next()
            .map(|first| first.to_ascii_uppercase())
            .into_iter()
            .chain(letters)
            .collect::<String>()
    };
    name.split('_').map(capital).collect()
}

/// Returns the counters with `prefix` in Prometheus text, summed over their labels, and the number of each request.
fn counts(metrics: &str, prefix: &str) -> Map<String, Value> {
    let mut sums = std::collections::BTreeMap::<String, u64>::new();
    for (series, value) in metrics
        .lines()
        .filter_map(|line| line.strip_prefix(prefix)?.rsplit_once(' '))
    {
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let op = labels
            .split_once("op=\"")
            .and_then(|(_, rest)| rest.split('"').next());
        let name = match (name.strip_suffix("_total"), op) {
            (Some(counter), _) => camel_case(counter),
            (None, Some(op)) if name == "request_seconds_count" => format!("Num{}", camel_case(op)),
            _ => continue,
        };
        *sums.entry(name).or_default() += value.parse::<u64>().unwrap_or(0);
    }
    sums.into_iter()
        .map(|(name, sum)| (name, sum.into()))
        .collect()
}
