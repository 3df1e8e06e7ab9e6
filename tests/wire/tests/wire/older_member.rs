//! A leader logs no command that a member of an older release cannot apply.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_raft::{
    ApplyBatch, Group, GroupConfig, HostConfig, MemberInfo, RaftHost, RaftOptions, ServiceConfig,
    StateMachine, StateMachineError,
};
use ozone_tests::wait::wait_for;
use ozone_tests::{DaemonOptions, Daemons};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;

/// The layout of the OM and the command version of SCM in the older release.
const OLD_VERSION: u32 = 2;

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
async fn join(logs: &Path, leader_port: &str, own_dir: &Path) -> Arc<Group> {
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
            layout_version: OLD_VERSION,
        },
        others: vec![format!("127.0.0.1:{leader_port}")],
        may_found: false,
        checksum_interval: Duration::from_secs(3600),
        scrub: None,
    });
    group
}

/// Adds an older member to the `om` or `scm` group, and runs `meanwhile`. Then removes it.
fn with_older_member(cluster: &Daemons, service: &str, logs: &str, meanwhile: impl FnOnce()) {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let port = cluster.property(&format!("ozone.{service}.ratis.port"));
    let _member = runtime.block_on(join(&cluster.dir().join(logs), port, dir.path()));
    wait_for(Duration::from_secs(120), || {
        let roles = cluster.succeed(&["admin", service, "roles"]);
        roles.contains("FOLLOWER").then_some(()).ok_or(roles)
    });
    meanwhile();
    cluster.succeed(&["admin", service, "decommission", "--nodeid", "old"]);
}

fn assert_needs_upgrade(cluster: &Daemons, args: &[&str]) {
    let output = cluster.ozone(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("upgrade or decommission"), "{output:?}");
}

fn start() -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    cluster
}

#[test]
fn a_newer_command_waits_for_the_oldest_scm() {
    let (cluster, enter) = (start(), ["admin", "safemode", "enter"]);
    with_older_member(&cluster, "scm", "metadata/scm-ha", || {
        assert_needs_upgrade(&cluster, &enter);
        cluster.succeed(&["freon", "ockg", "-n", "1", "-s", "1MB"]);
    });
    cluster.succeed(&enter);
}

#[test]
fn a_gdpr_bucket_waits_for_the_oldest_om() {
    let (cluster, create) = (start(), ["sh", "bucket", "create", "-g", "vol/gdpr"]);
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    with_older_member(&cluster, "om", "metadata/ratis", || {
        assert_needs_upgrade(&cluster, &create);
    });
    cluster.succeed(&create);
}

#[test]
fn quotas_wait_for_the_oldest_om() {
    let cluster = start();
    let limit = [
        "sh",
        "bucket",
        "setquota",
        "vol1/bucket1",
        "--namespace-quota",
        "4",
    ];
    with_older_member(&cluster, "om", "metadata/ratis", || {
        cluster.succeed(&["freon", "ockg", "-n", "3", "-s", "10", "-p", "dir"]);
        assert_needs_upgrade(&cluster, &limit);
    });
    wait_for(Duration::from_secs(120), || {
        let status = cluster.succeed(&["repair", "om", "quota", "status"]);
        (status == "/vol1/bucket1 : corrected directories: 2\n")
            .then_some(())
            .ok_or(status)
    });
    let summary = cluster.succeed(&["admin", "namespace", "summary", "/vol1/bucket1/dir"]);
    assert!(summary.ends_with("Keys : 3\n"), "{summary}");
    cluster.succeed(&limit);
    assert!(
        !cluster
            .ozone(&["fs", "-touch", "/vol1/bucket1/fifth"])
            .status
            .success()
    );
}
