//! The state of the disks according to the local datanode. Its host may have no administrator's certificate to ask SCM.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ozone_http::fetch;
use serde_json::Value;

use crate::host::block_on;
use crate::host::control::{HEALTH_TIMEOUT, health_address};
use crate::host::service::Service;
use crate::host::site::Host;

/// The reply to `/health`. The default stands for a datanode that does not answer.
#[derive(Default)]
pub(super) struct Health {
    pub(super) uuid: Option<String>,
    pub(super) is_registered: bool,
    /// The disks that are out of service, with the reasons.
    pub(super) failed: BTreeMap<PathBuf, String>,
}

impl Health {
    pub(super) fn of(host: &Host) -> Self {
        Self::ask(host).unwrap_or_default()
    }

    fn ask(host: &Host) -> Option<Self> {
        let url = format!(
            "http://{}/health",
            health_address(host, Service::Datanode).ok()?
        );
        // A datanode without a working disk answers with status 503.
        let reply =
            block_on(fetch(&url, HEALTH_TIMEOUT)).map_or_else(|error| error.body(), Some)?;
        let body: Value = serde_json::from_slice(&reply).ok()?;
        let details = &body["details"];
        let mut failed = BTreeMap::new();
        for disk in details["failedVolumes"].as_array()? {
            let dir = PathBuf::from(disk["dir"].as_str()?);
            failed.insert(dir, disk["reason"].as_str()?.to_owned());
        }
        Some(Self {
            uuid: details["uuid"].as_str().map(str::to_owned),
            is_registered: details["registered"].as_bool()?,
            failed,
        })
    }
}
