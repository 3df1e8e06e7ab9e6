//! The rights in a read by a follower. A client would send other requests to the leader first.

use std::time::Duration;

use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{
    CallContext, InfoVolumeRequest, OmRequest, Status, TransferLeadershipRequest, UserInfo,
};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use tokio::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Sends a request to one OM, without a retry.
fn send(cluster: &Daemons, om: usize, user: &str, body: Body) -> Status {
    let request = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some(user.to_owned()),
            ..Default::default()
        }),
        context: Some(CallContext {
            follower_read: Some(true),
            ..Default::default()
        }),
        body: Some(body),
        ..Default::default()
    };
    let address = format!("http://{}", cluster.om_property("ozone.om.address", om));
    let status = Runtime::new().unwrap().block_on(async {
        let mut client = OzoneManagerServiceClient::connect(address).await.ok()?;
        Some(
            client
                .submit_request(request)
                .await
                .ok()?
                .get_ref()
                .status(),
        )
    });
    status.unwrap_or(Status::NotLeader)
}

#[test]
fn no_follower_serves_an_unchecked_read_under_a_new_leader_with_acls() {
    let mut options = DaemonOptions::single_replica();
    options.properties.push(("ozone.acl.enabled", "false"));
    let mut cluster = Daemons::with_oms(options, 3);
    cluster.succeed(&["sh", "volume", "create", "private"]);
    cluster.succeed(&["sh", "volume", "setacl", "--acl", "user:root:a", "private"]);
    let read = |cluster: &Daemons| {
        let volume_name = "private".to_owned();
        let body = Body::InfoVolumeRequest(InfoVolumeRequest { volume_name });
        send(cluster, 2, "games", body)
    };
    cluster.stop(Daemon::OmNode(1));
    wait_for(TIMEOUT, || {
        cluster.ozone(&["admin", "om", "transfer", "-id", "oms", "-n", "om3"]);
        let found = (cluster.om_leader(), read(&cluster));
        (found == (3, Status::Ok))
            .then_some(())
            .ok_or(format!("{found:?}"))
    });

    let command = cluster.om_command(1, &["--set", "ozone.acl.enabled=true"]);
    cluster.spawn_command(Daemon::OmNode(1), command);
    let tenures = || {
        let log = cluster.log(Daemon::OmNode(1));
        log.matches("this OM is the leader").count()
    };
    let before = tenures();
    wait_for(TIMEOUT, || {
        if tenures() > before {
            return Ok(());
        }
        let new_leader_id = "om1".to_owned();
        let body = Body::TransferLeadership(TransferLeadershipRequest { new_leader_id });
        Err(format!(
            "{:?}",
            [2, 3].map(|om| send(&cluster, om, "root", body.clone()))
        ))
    });
    let status = read(&cluster);
    assert!(
        [Status::NotLeader, Status::PermissionDenied].contains(&status),
        "{status:?}"
    );
}
