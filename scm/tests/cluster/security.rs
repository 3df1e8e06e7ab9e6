//! Secret keys, certificates and mutual TLS.

use std::time::Duration;

use ozone_common::clock::SystemClock;
use ozone_common::net::TcpNet;
use ozone_proto::hdds::block::{
    GetScmInfoRequestProto, Type, scm_block_location_request::Body as RequestBody,
    scm_block_location_response::Body as ResponseBody,
};
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_proto::scm::scm_security_service_client::ScmSecurityServiceClient;
use ozone_proto::scm::{
    GetCaCertificatesRequest, GetSecretKeysRequest, RegisterRequest, SignCertificateRequest,
};
use ozone_rpc::channel::{Channels, ClientIdentity};
use ozone_security::ca::{CertificateAuthority, Grant, KeyRequest, TrustLevel};
use ozone_security::chain::verify_chain;
use ozone_security::credentials::{Credentials, from_pem};
use ozone_security::identity::{Role, Subject};
use ozone_security::live::LiveCredentials;
use ozone_security::summary::Lineage;
use ozone_security::tls::client_config;

use crate::support::datanode::{FakeDatanode, heartbeat_until};
use crate::support::server::{config, start};
use crate::support::setup::single_datanode;

#[tokio::test(flavor = "multi_thread")]
async fn secret_keys_are_distributed_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let server = start(&config).await;
    let (om, mut datanodes) = single_datanode(&server).await;
    let address = format!("http://{}", server.addresses().security);
    let mut security = ScmSecurityServiceClient::connect(address).await.unwrap();
    let first_key = || async {
        let received = security
            .clone()
            .get_secret_keys(GetSecretKeysRequest {})
            .await;
        received.ok()?.into_inner().keys.pop()
    };
    heartbeat_until("secret key", &mut datanodes, first_key).await;
    datanodes[0].heartbeat().await;
    let keys = datanodes[0].keys.clone();
    assert_eq!(keys.len(), 1);
    assert_eq!(keys[0].key.len(), 32);
    let received = security
        .get_secret_keys(GetSecretKeysRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(received.keys, keys);
    let response = om.call(
        Type::GetScmInfo,
        RequestBody::GetScmInfoRequest(GetScmInfoRequestProto::default()),
    );
    let Some(ResponseBody::GetScmInfoResponse(info)) = response.await.body else {
        panic!("no info")
    };
    assert_eq!(info.cluster_id, server.identity().cluster_id);
    assert_eq!(info.peer_roles.len(), 1);
    server.shutdown().await;
    let server = start(&config).await;
    datanodes[0].reconnect(&server).await;
    assert_eq!(datanodes[0].keys, keys);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_chain_to_the_root_and_have_consecutive_serials() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let server = start(&config).await;
    for file in [
        "ca/certs/certificate.crt",
        "ca/keys/private.pem",
        "sub-ca/certs/2.crt",
        "sub-ca/certs/CA-1.crt",
    ] {
        assert!(dir.path().join("scm").join(file).is_file(), "{file}");
    }
    let address = format!("http://{}", server.addresses().security);
    let mut security = ScmSecurityServiceClient::connect(address).await.unwrap();
    let subject = Subject {
        role: Role::Om,
        host: "om1".to_owned(),
        id: "om-uuid".to_owned(),
        cluster_id: "CID-made-up".to_owned(),
    };
    let mut serials = Vec::new();
    for _ in 0..2 {
        let key = KeyRequest::generate(&subject, &["om1".to_owned()]).unwrap();
        let request = SignCertificateRequest {
            csr_pem: key.pem(),
            node_type: "OM".to_owned(),
            node_uuid: "om-uuid".to_owned(),
            host: "om1".to_owned(),
            ..Default::default()
        };
        let signed = security
            .sign_certificate(request)
            .await
            .unwrap()
            .into_inner();
        let certificate = from_pem(&signed.certificate_pem).unwrap();
        let chain: Vec<_> = signed
            .ca_chain_pem
            .iter()
            .map(|pem| from_pem(pem).unwrap())
            .collect();
        let now = ozone_common::clock::Clock::wall_ms(&SystemClock::new());
        verify_chain(&certificate, &chain, &chain[1..], now).unwrap();
        // SCM sets the cluster id and ignores the requested one.
        let found = Subject::of_certificate(&certificate).unwrap();
        assert_eq!(found.cluster_id, server.identity().cluster_id);
        serials.push(signed.serial);
    }
    assert_eq!(serials, ["3", "4"]);
    let received = security
        .get_ca_certificates(GetCaCertificatesRequest {})
        .await
        .unwrap();
    assert_eq!(received.into_inner().certificates_pem.len(), 2);
    let invalid = SignCertificateRequest {
        node_type: "OM".to_owned(),
        ..Default::default()
    };
    assert!(security.sign_certificate(invalid).await.is_err());
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_registration_requires_a_matching_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let secure = config(dir.path())
        .with([("ozone.security.enabled", "true")])
        .unwrap();
    let server = start(&secure).await;
    let address = format!("http://{}", server.addresses().datanode);
    let plain = ScmDatanodeServiceClient::connect(address).await;
    let refused = match plain {
        Ok(mut client) => client.register(RegisterRequest::default()).await.is_err(),
        Err(_) => true,
    };
    assert!(refused);
    // A datanode with a certificate of the cluster is accepted.
    let root = Credentials::load(&dir.path().join("scm/sub-ca"))
        .unwrap()
        .unwrap();
    let authority = CertificateAuthority::from_credentials(root).unwrap();
    let uuid = uuid::Uuid::from_u128(1);
    let subject = Subject {
        role: Role::Datanode,
        host: "localhost".to_owned(),
        id: uuid.to_string(),
        cluster_id: server.identity().cluster_id.clone(),
    };
    let key = KeyRequest::generate(&subject, &["127.0.0.1".to_owned()]).unwrap();
    let now_ms = ozone_common::clock::Clock::wall_ms(&SystemClock::new());
    let grant = Grant {
        subject,
        serial: 77,
        now_ms,
        lifetime: Duration::from_secs(60),
        trust_level: TrustLevel::Authenticated,
    };
    let issued = authority
        .sign_request(key.der(), &grant, Lineage::of(&grant), None)
        .unwrap();
    let own = key.into_credentials(issued).unwrap();
    let identity = ClientIdentity::Tls(client_config(&LiveCredentials::new(own).unwrap()).unwrap());
    let channels = Channels::new(TcpNet::shared(), identity);
    let port = server.addresses().datanode.port();
    let channel = channels.get(&format!("127.0.0.1:{port}")).unwrap();
    let datanode = FakeDatanode::over(channel, 1);
    assert!(datanode.send(datanode.registration()).await.accepted);
    // The datanode cannot register under another id.
    let other = RegisterRequest {
        datanode: FakeDatanode::over(channels.get(&format!("127.0.0.1:{port}")).unwrap(), 2)
            .registration()
            .datanode,
        ..datanode.registration()
    };
    let denied = datanode.try_send(other).await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied);
    server.shutdown().await;
}
