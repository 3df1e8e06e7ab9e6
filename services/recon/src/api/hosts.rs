//! The list of `ozone host list`.

use ozone_proto::scm::{HostInfo, HostedService};

use super::replies::hosts::{Host, HostService, Hosts};
use super::{Call, Result};

fn service(it: HostedService) -> HostService {
    HostService {
        state: it
            .state()
            .as_str_name()
            .trim_start_matches("SERVICE_STATE_"),
        name: it.name,
        version: it.report.map(|report| report.version),
    }
}

fn host(it: HostInfo) -> Host {
    Host {
        address: it.address,
        is_removing: it.removing,
        services: it.services.into_iter().map(service).collect(),
    }
}

pub(super) async fn list(call: Call) -> Result<Hosts> {
    let seen = call.seen();
    Ok(Hosts {
        hosts: crate::hosts::list(&seen).into_iter().map(host).collect(),
        topology: seen.topology(),
        is_complete: seen.scm().is_some(),
    })
}
