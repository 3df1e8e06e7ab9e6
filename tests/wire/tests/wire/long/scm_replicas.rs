//! The SCMs stay equal under random operations and changes of leader. `STEPS` sets the number of operations.

use std::collections::HashSet;

use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::block::{
    AllocateScmBlockRequestProto, DeleteScmKeyBlocksRequestProto, KeyBlocks,
    ScmBlockLocationRequest, Status, Type,
};
use ozone_proto::hdds::{BlockId, ContainerBlockId, ReplicationFactor, ReplicationType};
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_proto::scm::scm_security_service_client::ScmSecurityServiceClient;
use ozone_proto::scm::{CloseContainerRequest, SetSafeModeRequest, SignCertificateRequest};
use ozone_tests::content::{number, rng};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

/// Minimum number of comparisons in a run. Each follows the death of the leader and of a datanode.
const ROUNDS: usize = 2;
/// Maximum number of operations between two comparisons. They make fewer than 10,000 log entries.
const MAX_ROUND: usize = 5_000;
/// Makes pipelines, copies and signing keys change within a run.
const QUICK: [(&str, &str); 7] = [
    ("ozone.scm.ha.ratis.log.purge.gap", "200"),
    ("hdds.heartbeat.interval", "200ms"),
    ("ozone.scm.heartbeat.thread.interval", "200ms"),
    ("ozone.scm.stale.node.interval", "1s"),
    ("ozone.scm.dead.node.interval", "2s"),
    ("hdds.secret.key.rotate.duration", "2s"),
    ("ozone.scm.container.size", "8MB"),
];

/// Calls one SCM as an OM, a joining server and an administrator would.
struct Caller {
    blocks: ScmBlockLocationProtocolServiceClient<Channel>,
    admin: ScmAdminServiceClient<Channel>,
    security: ScmSecurityServiceClient<Channel>,
}

/// The blocks that the SCMs have issued.
#[derive(Default)]
struct Issued {
    local_ids: HashSet<i64>,
    live: Vec<ContainerBlockId>,
}

impl Caller {
    fn of_leader(cluster: &Scms) -> Self {
        let leader = cluster.leader();
        let channel = |key| {
            let address = format!("http://{}", cluster.property(leader, key));
            Channel::from_shared(address).unwrap().connect_lazy()
        };
        Self {
            blocks: ScmBlockLocationProtocolServiceClient::new(channel(
                "ozone.scm.block.client.address",
            )),
            admin: ScmAdminServiceClient::new(channel("ozone.scm.client.address")),
            security: ScmSecurityServiceClient::new(channel("ozone.scm.security.service.address")),
        }
    }

    async fn send(&mut self, kind: Type, body: Body) -> Result<Option<Reply>, String> {
        let request = ScmBlockLocationRequest {
            cmd_type: kind.into(),
            body: Some(body),
            ..Default::default()
        };
        let reply = self.blocks.send(request).await.map_err(text)?.into_inner();
        match reply.status() {
            Status::Ok => Ok(reply.body),
            _ => Err(format!("{reply:?}")),
        }
    }

    async fn allocate(&mut self, rng: &mut impl RngExt, issued: &mut Issued) -> Result<(), String> {
        let factor = [ReplicationFactor::One, ReplicationFactor::Three].choose(rng);
        let body = Body::AllocateScmBlockRequest(AllocateScmBlockRequestProto {
            size: 1 << 20,
            num_blocks: rng.random_range(1..4),
            r#type: ReplicationType::Ratis.into(),
            factor: factor.map(|factor| *factor as i32),
            owner: "om".to_owned(),
            ..Default::default()
        });
        let Some(Reply::AllocateScmBlockResponse(reply)) =
            self.send(Type::AllocateScmBlock, body).await?
        else {
            panic!("no blocks in the reply");
        };
        for id in reply.blocks.iter().filter_map(|it| it.container_block_id) {
            assert!(
                issued.local_ids.insert(id.local_id),
                "{id:?} was issued twice"
            );
            issued.live.push(id);
        }
        Ok(())
    }

    async fn delete(&mut self, block: ContainerBlockId) -> Result<(), String> {
        let blocks = vec![BlockId {
            container_block_id: block,
            block_commit_sequence_id: None,
        }];
        let key_blocks = vec![KeyBlocks {
            blocks,
            ..Default::default()
        }];
        let body = Body::DeleteScmKeyBlocksRequest(DeleteScmKeyBlocksRequestProto { key_blocks });
        self.send(Type::DeleteScmKeyBlocks, body).await.map(drop)
    }

    async fn sign(&mut self) -> Result<(), String> {
        let key = rcgen::KeyPair::generate().unwrap();
        let csr = rcgen::CertificateParams::default().serialize_request(&key);
        let request = SignCertificateRequest {
            csr_pem: csr.unwrap().pem().unwrap(),
            node_type: "OM".to_owned(),
            node_uuid: "00000000-0000-0000-0000-000000000001".to_owned(),
            host: "localhost".to_owned(),
            ..Default::default()
        };
        self.security
            .sign_certificate(request)
            .await
            .map(drop)
            .map_err(text)
    }

    /// Makes one random operation. It may be refused, for example while no pipeline is open.
    async fn step(&mut self, rng: &mut impl RngExt, issued: &mut Issued) -> Result<(), String> {
        let Some(newest) = issued.live.last().copied() else {
            return self.allocate(rng, issued).await;
        };
        match rng.random_range(0..100) {
            0 => {
                let request = SetSafeModeRequest { on: true };
                let entered = self.admin.set_safe_mode(request).await;
                let left = self.admin.set_safe_mode(SetSafeModeRequest { on: false });
                left.await.and(entered).map(drop).map_err(text)
            }
            1..4 => {
                let container_id = newest.container_id;
                let closed = self
                    .admin
                    .close_container(CloseContainerRequest { container_id });
                closed.await.map(drop).map_err(text)
            }
            4..9 => self.sign().await,
            9..65 => {
                let block = issued
                    .live
                    .swap_remove(rng.random_range(0..issued.live.len()));
                self.delete(block).await
            }
            _ => self.allocate(rng, issued).await,
        }
    }
}

fn text(status: tonic::Status) -> String {
    status.to_string()
}

fn start() -> Scms {
    let mut cluster = Scms::three(DaemonOptions {
        datanodes: 4,
        properties: QUICK.to_vec(),
        ..DaemonOptions::default()
    });
    cluster.start_primary();
    ALL[1..].iter().for_each(|n| cluster.join(*n));
    (1..=4).for_each(|n| cluster.daemons.start_one(Daemon::Datanode(n)));
    cluster
}

#[test]
fn the_checksums_stay_equal_through_random_operations_and_failovers() {
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let (mut cluster, mut issued) = (start(), Issued::default());
    let (mut rng, steps) = (rng(), number("STEPS", 1500));
    let round = MAX_ROUND.min(steps / ROUNDS);
    let (mut caller, mut down) = (Caller::of_leader(&cluster), None);
    for step in 1..=steps {
        wait_for(TIMEOUT, || {
            let done = runtime.block_on(caller.step(&mut rng, &mut issued));
            done.inspect_err(|_| caller = Caller::of_leader(&cluster))
        });
        if step % round == round / 2 {
            let datanode = Daemon::Datanode(rng.random_range(1..=4));
            let (leader, _) = *down.insert((cluster.leader(), datanode));
            cluster.kill9(leader);
            cluster.daemons.kill9(datanode);
        }
        if let Some((scm, datanode)) = down.take_if(|_| step % round == 0) {
            cluster.start(scm);
            cluster.daemons.start_one(datanode);
            let report = cluster.daemons.assert_equal_replicas("scm");
            println!(
                "step {step}, index {}: {}",
                report["appliedIndex"], report["members"]
            );
        }
    }
    let report = cluster.daemons.assert_equal_replicas("scm");
    println!("{} blocks; {}", issued.local_ids.len(), report["tables"]);
}
