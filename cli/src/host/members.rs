//! The configuration file that lists the OMs and the SCMs.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use ozone_config::{Config, om_nodes};

use super::files;
use super::service::Service;
use super::site::{Host, load};

/// The service id of the OMs, which is also the source of a mount.
pub(super) const OM_SERVICE: &str = "oms";
const SCM_SERVICE: &str = "scms";

/// Returns the node id of the `om` or the `scm` on a host. Hosts that join at once need no agreement on it.
pub(super) fn node_id(kind: Service, host: &str) -> String {
    format!("{kind}-{}", host.replace(['.', ':'], "-"))
}

/// Writes the hosts of the SCMs and the OMs. If `oms` is empty, the listed ones stay. The servers of `host` are always
/// listed, because they need their entries before they are members.
pub(super) fn write(host: &Host, scms: Vec<String>, mut oms: Vec<String>) -> Result<()> {
    let file = host.members_file()?;
    if oms.is_empty() && file.exists() {
        oms = listed_oms(file)?;
    }
    let mut pairs = Vec::new();
    for (kind, service, hosts) in [
        (Service::Scm, SCM_SERVICE, scms),
        (Service::Om, OM_SERVICE, oms),
    ] {
        let own = host.runs(kind).then(|| host.address.clone());
        let hosts: BTreeSet<_> = hosts.into_iter().chain(own).collect();
        let ids: Vec<_> = hosts.iter().map(|host| node_id(kind, host)).collect();
        pairs.push((format!("ozone.{kind}.service.ids"), service.to_owned()));
        pairs.push((format!("ozone.{kind}.nodes.{service}"), ids.join(",")));
        let keys = ids
            .iter()
            .map(|id| format!("ozone.{kind}.address.{service}.{id}"));
        pairs.extend(keys.zip(hosts));
    }
    files::publish(file, &Config::from_pairs(pairs)?.to_site_file())
}

fn listed_oms(file: &Path) -> Result<Vec<String>> {
    let nodes = om_nodes(&load(file)?)?;
    Ok(nodes.into_iter().map(|node| node.address.host).collect())
}
