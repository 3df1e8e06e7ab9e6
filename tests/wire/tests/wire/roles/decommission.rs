//! A decommissioned OM loses its role.

use ozone_proto::om::ReadIndexRequest;
use ozone_proto::om::ozone_manager_peer_service_client::OzoneManagerPeerServiceClient;
use ozone_rpc::trust::describe;
use ozone_security::credentials::Credentials;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::secure::{self, TIMEOUT};

#[test]
fn the_group_refuses_the_certificate_of_a_decommissioned_om() {
    assert_revoked_by(|cluster, _, decommission| {
        cluster.succeed(decommission);
    });
}

/// `remove` gets the leader, and the command that decommissions another OM.
pub(crate) fn assert_revoked_by(remove: impl FnOnce(&mut Daemons, Daemon, &[&str])) {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 1,
        properties: vec![("ozone.security.enabled", "true")],
        ..DaemonOptions::single_replica()
    });
    cluster.configure_oms(1..=3);
    cluster.start_secure_scm();
    cluster.start_datanodes_and_oms(3);
    let leader = cluster.om_leader();
    let removed = leader % 3 + 1;
    let stolen = Credentials::load(&cluster.om_dir(removed).join("om"));
    let identity = secure::identity(stolen.unwrap().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let call_as_member = |cluster: &Daemons, om: usize| {
        let address = format!(
            "127.0.0.1:{}",
            cluster.om_property("ozone.om.ratis.port", om)
        );
        runtime.block_on(async {
            let channel = secure::channels(&identity).get(&address).unwrap();
            let mut om = OzoneManagerPeerServiceClient::new(channel);
            let reply = om.read_index(ReadIndexRequest::default()).await;
            reply.map_err(|status| describe(&status))
        })
    };
    wait_for(TIMEOUT, || call_as_member(&cluster, cluster.om_leader()));

    remove(
        &mut cluster,
        Daemon::OmNode(leader),
        &[
            "admin",
            "om",
            "decommission",
            "-nodeid",
            &format!("om{removed}"),
        ],
    );
    wait_for(TIMEOUT, || match call_as_member(&cluster, leader) {
        Err(reason) if reason.to_lowercase().contains("revoked") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.kill9(Daemon::OmNode(removed));
    cluster.succeed(&["sh", "volume", "create", "vol"]);
}
