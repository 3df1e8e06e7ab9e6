//! Hosts and their services.

use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::Domain;

/// A service on a host.
#[derive(Serialize, ToSchema)]
pub(crate) struct HostService {
    /// `scm`, `datanode`, `om`, `s3g` or `recon`.
    pub(crate) name: String,
    /// `UP`, `STARTING`, `DOWN` or `UNKNOWN`.
    pub(crate) state: &'static str,
    /// Null without a report of the service.
    pub(crate) version: Option<String>,
}

/// A host that runs servers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Host {
    pub(crate) address: String,
    /// Whether `ozone host remove` has begun.
    pub(crate) is_removing: bool,
    pub(crate) services: Vec<HostService>,
}

/// The hosts of the cluster.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hosts {
    pub(crate) hosts: Vec<Host>,
    /// Each zone, rack and machine with datanodes, followed by those in it. A single zone or rack is left out.
    pub(crate) topology: Vec<Domain>,
    /// False while no SCM leads. The list then has only OMs and SCMs.
    pub(crate) is_complete: bool,
}
