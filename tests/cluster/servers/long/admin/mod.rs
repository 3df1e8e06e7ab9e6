//! The long tests of [`crate::admin`].

mod balancer;
mod closing;
mod disks;
mod drain;
mod listings;
mod stripes;

use ozone_tests::Daemons;
use serde_json::Value;

use crate::admin::{admin, await_value};

/// Closes the containers of these files.
fn close_containers(cluster: &Daemons, files: std::ops::Range<u64>) {
    for n in files {
        let info = cluster.succeed(&["sh", "key", "info", &format!("vol/bucket/{n}")]);
        let id =
            &serde_json::from_str::<Value>(&info).unwrap()["ozoneKeyLocations"][0]["containerID"];
        admin(cluster, &format!("container close {id}"));
        await_value(
            cluster,
            &format!("container info {id}"),
            "/containerInfo/state",
            "CLOSED",
        );
    }
}
