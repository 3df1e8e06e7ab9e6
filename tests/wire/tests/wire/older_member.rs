//! A member of an older release prevents a finalization, and cannot join after one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::wire::om::{FinalizeLayoutRequest, om_request::Body};
use ozone_client::{Client, ClientConfig};
use ozone_config::Config;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::scm::RegisterRequest;
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_raft::{
    ApplyBatch, Group, GroupConfig, HostConfig, LayoutConfig, MemberInfo, RaftHost, RaftOptions,
    ServiceConfig, StateMachine, StateMachineError,
};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;

/// The layouts of the older release.
const OLD_OM: u32 = 17;
const OLD_SCM: u32 = 9;

/// Stands for the older release, of which the leader sees only the version that it announces.
struct Discard;

impl StateMachine for Discard {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        Ok(None)
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        Ok(vec![Bytes::new(); batch.commands.len()])
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        Ok(())
    }

    fn checkpoint(&self, _dir: &Path) -> Result<(), StateMachineError> {
        Ok(())
    }

    fn restore(&self, _dir: &Path) -> Result<(), StateMachineError> {
        Ok(())
    }
}

/// Joins the group whose only log is in `logs`, as the member `old`.
async fn join(logs: &Path, leader_port: &str, own_dir: &Path, layout: u32) -> Arc<Group> {
    let mut names = std::fs::read_dir(logs).unwrap().flatten();
    let group_id = names.find_map(|entry| entry.file_name().to_str()?.parse().ok());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let host = RaftHost::new(HostConfig::new(
        "00000000-0000-0000-0000-000000000007".parse().unwrap(),
    ))
    .unwrap();
    let router = tonic::transport::Server::builder().add_service(host.service());
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    let config = GroupConfig {
        group_id: group_id.unwrap(),
        storage_dir: own_dir.to_owned(),
        members: Vec::new(),
        options: RaftOptions::service(50_000),
    };
    let group = host.open_group(config, Arc::new(Discard)).await.unwrap();
    group.maintain(ServiceConfig {
        own: MemberInfo {
            name: "old".to_owned(),
            client_address: address.clone(),
            address,
            layout_version: layout,
        },
        layout: LayoutConfig {
            initial: layout,
            version_dir: None,
        },
        others: vec![format!("127.0.0.1:{leader_port}")],
        may_found: false,
        checksum_interval: Duration::from_secs(3600),
        scrub: None,
    });
    group
}

/// Starts a cluster at the OM layout `initial`, and an older OM that asks to join it.
fn with_older_member(initial: &'static str, check: impl FnOnce(&Daemons, &Runtime)) {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![("ozone.om.init.default.layout.version", initial)],
        ..DaemonOptions::single_replica()
    });
    cluster.start_servers();
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let (logs, port) = (
        cluster.dir().join("metadata/ratis"),
        cluster.property("ozone.om.ratis.port"),
    );
    let _member = runtime.block_on(join(&logs, port, dir.path(), OLD_OM));
    check(&cluster, &runtime);
}

fn wait_for_refusal(cluster: &Daemons, leader: Daemon, layout: u32) {
    wait_for(Duration::from_secs(120), || {
        let log = cluster.log(leader);
        log.contains(&format!("supports layout {layout}, but"))
            .then_some(())
            .ok_or(log)
    });
}

#[test]
fn the_leader_refuses_a_finalization_while_a_member_is_older() {
    with_older_member("17", |cluster, runtime| {
        wait_for(Duration::from_secs(120), || {
            let roles = cluster.succeed(&["admin", "om", "roles"]);
            roles.contains("FOLLOWER").then_some(()).ok_or(roles)
        });
        let config =
            Config::from_pairs([("ozone.om.address", cluster.property("ozone.om.address"))]);
        let config = ClientConfig::from_config(&config.unwrap()).unwrap();
        let client = runtime.block_on(Client::connect(config)).unwrap();
        let request = Body::FinalizeLayout(FinalizeLayoutRequest {});
        let finalize = || runtime.block_on(client.call_om(request.clone(), |_| Some(())));
        wait_for(Duration::from_secs(120), || {
            let error = finalize().unwrap_err().to_string();
            error
                .contains("runs an older release")
                .then_some(())
                .ok_or(error)
        });
        cluster.succeed(&["admin", "om", "decommission", "--nodeid", "old"]);
        finalize().unwrap();
    });
}

#[test]
fn an_older_server_cannot_join_a_finalized_service() {
    with_older_member("0", |cluster, _| {
        wait_for_refusal(cluster, Daemon::Om, OLD_OM);
        assert_eq!(
            cluster.succeed(&["admin", "om", "roles"]).lines().count(),
            1
        );
    });
}

#[test]
fn a_finalization_shuts_out_older_scms_and_datanodes() {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![("hdds.scm.init.default.layout.version", "9")],
        ..DaemonOptions::single_replica()
    });
    cluster.start_servers();
    // SCM refuses to start if this file has a newer layout than its own.
    let version_file = cluster.dir().join("metadata/scm/current/VERSION");
    let read = || std::fs::read_to_string(&version_file).unwrap();
    let [old, new] = [OLD_SCM, ozone_scm::LAYOUT_VERSION].map(|it| format!("layoutVersion={it}\n"));
    cluster.kill9(Daemon::Scm);
    std::fs::write(&version_file, read().replace(&new, &old)).unwrap();
    cluster.start_one(Daemon::Scm);
    assert!(read().contains(&old));
    wait_for(Duration::from_secs(120), || {
        let output = cluster.ozone(&["admin", "upgrade", "finalize"]);
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))?;
        read().contains(&new).then_some(()).ok_or_else(read)
    });

    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let address = format!("http://{}", cluster.property("ozone.scm.datanode.address"));
    let mut scm = runtime
        .block_on(ScmDatanodeServiceClient::connect(address))
        .unwrap();
    let request = RegisterRequest {
        datanode: Some(DatanodeDetailsProto {
            uuid: Some("00000000-0000-0000-0000-000000000008".to_owned()),
            ..Default::default()
        }),
        max_layout_version: OLD_SCM,
        ..Default::default()
    };
    let reply = runtime
        .block_on(scm.register(request))
        .unwrap()
        .into_inner();
    assert!(
        !reply.accepted && reply.error.contains("upgrade the datanode"),
        "{reply:?}"
    );

    let logs = cluster.dir().join("metadata/scm-ha");
    let port = cluster.property("ozone.scm.ratis.port");
    let _member = runtime.block_on(join(&logs, port, dir.path(), OLD_SCM));
    wait_for_refusal(&cluster, Daemon::Scm, OLD_SCM);
}
