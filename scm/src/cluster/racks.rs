//! Finds the rack of a registering datanode, and of a Hadoop client.

use std::io;

use ozone_common::ids::DatanodeId;
use ozone_config::topology::{DEFAULT_RACK, parse_rack};
use ozone_kv::blocking;
use ozone_proto::hdds::DatanodeDetailsProto;

use super::ClusterMap;

impl ClusterMap {
    /// Returns the rack of a datanode at this address, or else the mapped one.
    pub(crate) async fn client_rack(&self, ip: String) -> Option<String> {
        let nodes = self.nodes.registrations();
        if let Some((_, beside, _)) = nodes.iter().find(|(_, it, _)| it.ip_address == ip) {
            return beside.network_location.clone();
        }
        let mapping = self.settings.rack_mapping.clone()?;
        blocking(move || mapping.rack_of(&[ip.as_str()]))
            .await
            .ok()?
            .ok()?
    }

    /// Returns the rack that the datanode states, or else the mapped one. If the mapping fails, the last rack stays, so
    /// that no data moves.
    pub(crate) async fn resolve_rack(
        &self,
        id: DatanodeId,
        details: &DatanodeDetailsProto,
    ) -> String {
        let stated =
            parse_rack(details.network_location()).unwrap_or_else(|_| DEFAULT_RACK.to_owned());
        let Some(mapping) = self
            .settings
            .rack_mapping
            .clone()
            .filter(|_| stated == DEFAULT_RACK)
        else {
            return stated;
        };
        let (address, name) = (details.ip_address.clone(), details.host_name.clone());
        let mapped = blocking(move || mapping.rack_of(&[address.as_str(), name.as_str()])).await;
        let mapped = mapped.unwrap_or_else(|_| Err(io::ErrorKind::Interrupted.into()));
        let rack = mapped.unwrap_or_else(|error| {
            let mapping = &self.settings.rack_mapping;
            tracing::error!(datanode = %id, ?mapping, %error, "cannot look up the rack: keeping the last one");
            self.nodes.details(id)?.network_location.clone()
        });
        rack.unwrap_or(stated)
    }
}
