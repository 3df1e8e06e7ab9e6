//! Current activity and traces.

use ozone_telemetry::trace::Span;
use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::{Rates, Service};

/// The role of an OM or an SCM in its Raft group.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Role {
    Leader,
    Follower,
    Down,
}

/// An OM or an SCM.
#[derive(Serialize, ToSchema)]
pub(crate) struct Server {
    pub(crate) service: Service,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) role: Role,
}

/// A recent slow request at the OM.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SlowRequest {
    pub(crate) op: String,
    pub(crate) path: String,
    pub(crate) user: String,
    pub(crate) interface: String,
    pub(crate) ms: f64,
    pub(crate) request_id: String,
}

/// A client that waits for a lock or a lease of a mount.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Waiter {
    pub(crate) client: String,
    pub(crate) path: String,
    pub(crate) for_lock: bool,
    pub(crate) ms: u64,
}

/// A mount as the OM knows it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    pub(crate) session: String,
    pub(crate) description: String,
    pub(crate) silent_ms: u64,
    pub(crate) leases: u64,
    pub(crate) locks: u64,
    /// Those that are delegated to it.
    pub(crate) buckets: Vec<String>,
    pub(crate) waiters: Vec<Waiter>,
}

/// The current load, servers and mounts.
#[derive(Serialize, ToSchema)]
pub(crate) struct Activity {
    pub(crate) rates: Rates,
    pub(crate) members: Vec<Server>,
    pub(crate) slowest: Vec<SlowRequest>,
    pub(crate) mounts: Vec<Mount>,
}

/// Sampled requests, the newest first.
#[derive(Serialize, ToSchema)]
pub(crate) struct Traces {
    /// The spans of each are sorted by their start.
    pub(crate) traces: Vec<Vec<Step>>,
    /// The servers whose spans are missing.
    pub(crate) unreachable: Vec<String>,
}

/// One span: the work of a server or an interface for a request.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Step {
    pub(crate) request_id: String,
    pub(crate) id: String,
    /// Empty for the first span.
    pub(crate) parent: String,
    pub(crate) service: String,
    pub(crate) op: String,
    /// Microseconds since the epoch.
    pub(crate) start_us: u64,
    pub(crate) duration_us: u64,
}

impl From<Span> for Step {
    fn from(span: Span) -> Self {
        Self {
            request_id: span.request_id,
            id: span.id,
            parent: span.parent,
            service: span.service,
            op: span.op,
            start_us: span.start_us,
            duration_us: span.duration_us,
        }
    }
}
