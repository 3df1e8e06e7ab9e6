//! A datanode in the JSON of Apache Ozone's `admin` commands.

use ozone_proto::address::{CLIENT_PORT, HTTP_PORT, PEER_PORT};
use ozone_proto::hdds::{DatanodeDetailsProto, NodeOperationalState as State};
use serde_json::{Value, json};

use super::view::merged;

/// The port that takes writes in Ozone.
const RATIS_PORT: &str = "RATIS";
/// Ozone's port names in its order, each with the port that has that function here.
const PORTS: [(&str, &str); 7] = [
    (HTTP_PORT, HTTP_PORT),
    ("CLIENT_RPC", CLIENT_PORT),
    ("REPLICATION", PEER_PORT),
    (RATIS_PORT, CLIENT_PORT),
    ("RATIS_ADMIN", PEER_PORT),
    (PEER_PORT, PEER_PORT),
    (CLIENT_PORT, CLIENT_PORT),
];
/// Ozone's number for the datanode protocol that has `ReadBlock`.
const PROTOCOL_VERSION: u32 = 3;

/// Formats a datanode.
#[derive(Clone, Copy)]
pub(super) struct NodeJson<'a>(pub(super) &'a DatanodeDetailsProto);

impl NodeJson<'_> {
    /// Returns the port numbers under Ozone's names.
    pub(super) fn ports(self) -> impl Iterator<Item = (&'static str, u32)> {
        PORTS.into_iter().filter_map(move |(name, own)| {
            let port = self.0.ports.iter().find(|port| port.name == own)?;
            Some((name, port.value))
        })
    }

    /// Returns the form of `datanode list`.
    pub(super) fn summary(self) -> Value {
        let (node, state) = (self.0, self.0.persisted_op_state());
        json!({
            "id": node.uuid(),
            "hostName": node.host_name,
            "ipAddress": node.ip_address,
            "ports": self.ports().map(port_json).collect::<Value>(),
            "currentVersion": PROTOCOL_VERSION,
            "persistedOpState": state.as_str_name(),
            "persistedOpStateExpiryEpochSec": node.persisted_op_state_expiry(),
            "decommissioned": matches!(state, State::Decommissioning | State::Decommissioned),
            "maintenance": matches!(state, State::EnteringMaintenance | State::InMaintenance),
            "level": node.network_location().split('/').count() + 1,
            "cost": 0,
            "numOfLeaves": 1,
            "networkFullPath": format!("{}/{}", node.network_location(), node.uuid()),
            "networkLocation": node.network_location(),
            "networkName": node.uuid(),
        })
    }

    /// Returns the form inside other objects.
    pub(super) fn details(self) -> Value {
        let node = self.0;
        let port = |wanted| {
            self.ports()
                .find(|(name, _)| *name == wanted)
                .map(port_json)
        };
        let getters = json!({
            "id": id_json(node.uuid()),
            "uuidString": node.uuid(),
            "ratisPort": port(RATIS_PORT),
            "standalonePort": port(CLIENT_PORT),
        });
        merged(self.summary(), getters)
    }
}

/// Formats the id of a datanode.
pub(super) fn id_json(uuid: &str) -> Value {
    json!({ "uuid": uuid })
}

fn port_json((name, value): (&str, u32)) -> Value {
    json!({ "name": name, "value": value })
}
