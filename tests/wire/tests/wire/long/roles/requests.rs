//! Sends every request of the protocol files with the credentials of each role. A new request must be refused, or be
//! listed here.

use std::collections::BTreeSet;

use bytes::Bytes;
use ozone_proto::address::{CLIENT_PORT, PEER_PORT};
use ozone_proto::om::{OmRequest, Status};
use ozone_rpc::channel::ClientIdentity;
use ozone_security::credentials::Credentials;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use prost::Message;
use protox::prost_reflect::{DynamicMessage, Value};
use tonic::Code;

use super::assert_fails;
use crate::anonymous::without_certificate;
use crate::long::fuzz::protocol;
use crate::long::fuzz::protocol::{DATANODE, OM, Verb};
use crate::roles::{issue, using, words};
use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User};

/// The beginnings of the names of the calls that each caller may make. A token authorizes each command of `DATANODE`.
const FOR_ANYONE: &[&str] = &[
    "ScmSecurityService.GetCaCertificates",
    "ScmSecurityService.RedeemJoinToken",
];
const FOR_MEMBERS: &[&str] = &[
    DATANODE,
    "DiscoveryService",
    "ScmSecurityService.GetTrustList",
    "ScmSecurityService.RenewCertificate",
    "VirtualBlockService",
];
const FOR_DATANODES: &[&str] = &["ScmDatanodeService", "ScmSecurityService.GetSecretKeys"];
const FOR_RECON: &[&str] = &[
    OM,
    "OmMonitorService",
    "ScmAdminService.ChangeSettings",
    "ScmAdminService.CompareReplicas",
    "ScmAdminService.DescribeContainers",
    "ScmAdminService.Get",
    "ScmAdminService.Inspect",
    "ScmAdminService.List",
    "ScmAdminService.RunSurvey",
    "ScmAdminService.SetOperationalState",
    "ScmAdminService.SetReplicationManager",
    "ScmAdminService.SetSafeMode",
    "ScmAdminService.Status",
    "ScmAdminService.StopBalancer",
];

fn empty_request(verb: &Verb) -> Bytes {
    let mut request = DynamicMessage::new(verb.method.input());
    if let Some(body) = &verb.body {
        request.set_field(body, Value::default_value_for_field(body));
    }
    request.encode_to_vec().into()
}

/// Asserts that the listeners refuse all other calls that they serve.
async fn assert_limited(
    identity: &ClientIdentity,
    listeners: &[String],
    verbs: &[Verb],
    allowed: &[&[&str]],
) {
    let (channels, allowed) = (secure::channels(identity), allowed.concat());
    let mut served = Vec::new();
    for address in listeners {
        let mut refused = 0;
        for verb in verbs {
            if allowed.iter().any(|start| verb.name().starts_with(start)) {
                continue;
            }
            let channel = channels.get(address).unwrap();
            match protocol::call(channel, &verb.method, empty_request(verb)).await {
                Err(status) if status.code() == Code::PermissionDenied => refused += 1,
                Err(status) if status.code() == Code::Unimplemented => {}
                other => served.push((verb.name(), other.map(drop))),
            }
        }
        assert!(
            refused > 0 || allowed.contains(&"OmMonitorService"),
            "{address}"
        );
    }
    assert!(served.is_empty(), "beside {allowed:?}: {served:#?}");
}

/// Returns those of the OM's `verbs` that `user` is refused with one of `reasons`.
async fn refused(user: &User, verbs: &[Verb], reasons: &[&str]) -> Vec<Verb> {
    let mut found = Vec::new();
    for verb in verbs.iter().filter(|verb| verb.service() == OM) {
        let body = OmRequest::decode(empty_request(verb)).unwrap().body;
        let reply = user.call(body.unwrap()).await;
        if reply.status() == Status::PermissionDenied
            && reasons.iter().any(|it| reply.message().contains(it))
        {
            found.push(verb.clone());
        }
    }
    found
}

fn names(verbs: &[Verb]) -> BTreeSet<&str> {
    verbs
        .iter()
        .map(|verb| verb.body.as_ref().unwrap().name())
        .collect()
}

/// The first one is SCM's security port, and the last one the datanode's port for its peers.
async fn listeners(cluster: &Daemons) -> Vec<String> {
    let root = User::new(cluster, "root");
    let (_, block) = root.allocate(root.bucket("tree").await).await;
    let datanode = &block.pipeline.as_ref().unwrap().members[0];
    let local = |key| format!("127.0.0.1:{}", cluster.property(key));
    vec![
        cluster
            .property("ozone.scm.security.service.address")
            .to_owned(),
        cluster.property("ozone.scm.client.address").to_owned(),
        cluster.property("ozone.om.address").to_owned(),
        local("ozone.om.ratis.port"),
        local("ozone.scm.ratis.port"),
        datanode.address(CLIENT_PORT).unwrap(),
        datanode.address(PEER_PORT).unwrap(),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn mounts_and_datanodes_fail_at_every_administrative_request() {
    let mut cluster = secure::start(1);
    let verbs = protocol::verbs(&protocol::descriptors());
    let ports = listeners(&cluster).await;
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let administrative = refused(&user, &verbs, &["administrator", "internal"]).await;
    assert!(names(&administrative).is_superset(&["removeOm", "purge", "createS3Key"].into()));

    let for_gateways = "lookupS3Secret setVolumePropertyRequest signIn";
    let for_recon = "createS3Key deleteS3Key explainAccess getS3SecretRequest listIdentities listIssuers listS3Keys listUsers lookupS3Secret revokeS3SecretRequest \
                     setS3SecretRequest setUser setVolumePropertyRequest signOut syncIdentities";
    for (role, calls, exceptions) in [
        ("mount", &[OM][..], ""),
        ("gateway", &[OM][..], for_gateways),
        ("recon", FOR_RECON, for_recon),
    ] {
        let host = User::with_file(&cluster, "root", &issue(&cluster, role, &[]));
        host.bucket("tree").await;
        let denied = refused(&host, &administrative, &["the role"]).await;
        let admitted = &names(&administrative) - &names(&denied);
        assert_eq!(Vec::from_iter(admitted).join(" "), exceptions, "{role}");
        assert_limited(
            &host.identity,
            &ports,
            &verbs,
            &[FOR_ANYONE, FOR_MEMBERS, calls],
        )
        .await;
    }
    let dir = std::path::Path::new(cluster.datanode_property(1, "ozone.metadata.dirs")).join("dn");
    let datanode = secure::identity(Credentials::load(&dir).unwrap().unwrap());
    assert_limited(
        &datanode,
        &ports[..6],
        &verbs,
        &[FOR_ANYONE, FOR_MEMBERS, FOR_DATANODES],
    )
    .await;
    assert_limited(
        &without_certificate(&cluster),
        &ports[..1],
        &verbs,
        &[FOR_ANYONE],
    )
    .await;

    // The datanode has a certificate for the same host as the OM and SCM.
    for (line, key, role) in [
        ("sh volume list", "ozone.om.address", "OM"),
        ("admin safemode status", "ozone.scm.client.address", "SCM"),
    ] {
        let reason = format!("has the role DATANODE, not {role}");
        assert_fails(
            &cluster,
            &format!("{line} --set {key}={}", ports[5]),
            &reason,
        );
    }

    let recon = using(&secure::path(&cluster, "recon.pem"));
    cluster.spawn_with(Daemon::Recon, &[&recon]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Recon));
    wait_for(TIMEOUT, || {
        let doctor = cluster.ozone(&words(&format!("doctor {recon}")));
        matches!(doctor.status.code(), Some(0 | 1))
            .then_some(())
            .ok_or(format!("{doctor:?}"))
    });
}
