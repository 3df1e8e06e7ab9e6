//! An OM refuses to run with the SCM of another cluster, and requests only its identity.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::SystemClock;
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_config::Config;
use ozone_disk::RealDisk;
use ozone_om::store::storage_dirs::{ClusterIdentity, StorageDirs};
use ozone_om::{OmOptions, OmServer};
use ozone_proto::hdds::block::scm_block_location_protocol_service_server::{
    ScmBlockLocationProtocolService, ScmBlockLocationProtocolServiceServer,
};
use ozone_proto::hdds::block::scm_block_location_response::Body;
use ozone_proto::hdds::block::{
    GetScmInfoResponseProto, ScmBlockLocationRequest, ScmBlockLocationResponse,
    Status as ScmStatus, Type,
};
use ozone_proto::namespace::StatFsRequest;
use ozone_proto::om::om_request::Body as RequestBody;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{OmRequest, UserInfo};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

/// Upper bound on waits for events that must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A fake SCM that reports a cluster id and records the request types.
#[derive(Clone)]
pub(crate) struct Scm {
    cluster_id: Arc<Mutex<&'static str>>,
    pub(crate) requests: Arc<Mutex<Vec<Type>>>,
}

#[ozone_macros::boxed_async]
impl ScmBlockLocationProtocolService for Scm {
    async fn send(
        &self,
        call: Request<ScmBlockLocationRequest>,
    ) -> Result<Response<ScmBlockLocationResponse>, Status> {
        let request = call.into_inner();
        let (kind, own) = (request.cmd_type(), *self.cluster_id.lock());
        self.requests.lock().push(kind);
        let info = GetScmInfoResponseProto {
            cluster_id: own.to_owned(),
            scm_id: "scm".to_owned(),
            ..Default::default()
        };
        let status = match request.cluster_id {
            Some(theirs) if theirs != own => ScmStatus::ScmNotInitialized,
            _ => ScmStatus::Ok,
        };
        Ok(Response::new(ScmBlockLocationResponse {
            cmd_type: kind.into(),
            status: status.into(),
            body: Some(Body::GetScmInfoResponse(info)),
            ..Default::default()
        }))
    }
}

impl Scm {
    pub(crate) async fn serve(cluster_id: &'static str, at: SocketAddr) -> (Self, SocketAddr) {
        let scm = Self {
            cluster_id: Arc::new(Mutex::new(cluster_id)),
            requests: Arc::default(),
        };
        let listener = TcpListener::bind(at).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = ScmBlockLocationProtocolServiceServer::new(scm.clone());
        let server = Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        (scm, address)
    }
}

/// Initializes an OM of the cluster `CID-own`.
pub(crate) fn om_options(dir: &Path, scm: SocketAddr) -> OmOptions {
    let any = || "127.0.0.1:0".to_owned();
    let config = Config::from_pairs([
        ("ozone.metadata.dirs", dir.display().to_string()),
        ("ozone.om.address", any()),
        ("ozone.om.http-address", any()),
        ("ozone.om.ratis.port", "0".to_owned()),
        ("ozone.scm.block.client.address", scm.to_string()),
        (
            "ozone.scm.security.service.address",
            "127.0.0.1:1".to_owned(),
        ),
    ])
    .unwrap();
    let cluster = ClusterIdentity {
        cluster_id: "CID-own".to_owned(),
        scm_id: "scm".to_owned(),
    };
    let layout = StorageDirs::from_config(&config).unwrap();
    let uuid = uuid::Uuid::from_u128(7);
    layout.init(&RealDisk, &cluster, 0, uuid).unwrap();
    OmOptions {
        config,
        clock: Arc::new(SystemClock::new()),
        rng: Arc::new(OsRng),
        net: TcpNet::shared(),
        disk: Arc::new(RealDisk),
    }
}

pub(crate) fn assert_names_both(text: &str) {
    for words in ["VERSION", "CID-own", "CID-other"] {
        assert!(text.contains(words), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_om_does_not_start_with_a_foreign_scm() {
    let dir = tempfile::tempdir().unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let (scm, address) = Scm::serve("CID-other", any).await;
    let refused = OmServer::start(om_options(dir.path(), address)).await;
    assert_names_both(&refused.err().unwrap().to_string());
    assert_eq!(*scm.requests.lock(), [Type::GetScmInfo]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_om_stops_when_a_foreign_scm_replaces_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let (scm, address) = Scm::serve("CID-own", any).await;
    let om = OmServer::start(om_options(dir.path(), address))
        .await
        .unwrap();
    *scm.cluster_id.lock() = "CID-other";
    let address = format!("http://{}", om.addresses().client);
    let mut client = OzoneManagerServiceClient::connect(address).await.unwrap();
    // StatFs makes the OM call SCM.
    let request = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some("bilbo".to_owned()),
            ..Default::default()
        }),
        body: Some(RequestBody::StatFs(StatFsRequest::default())),
        ..Default::default()
    };
    let poll = async {
        loop {
            let response = client.submit_request(request.clone()).await.unwrap();
            assert!(!response.into_inner().success());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let ends = async {
        tokio::select! {
            never = poll => never,
            why = om.fatal_error() => why,
        }
    };
    let foreign = tokio::time::timeout(TIMEOUT, ends).await.unwrap();
    assert_names_both(&foreign.to_string());
    om.shutdown().await;
}
