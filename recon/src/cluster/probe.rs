//! Asks every OM and SCM for its report. Each is asked once and at the same time, so one that hangs hides no other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use ozone_client::ClientConfig;
use ozone_common::clock::Clock;
use ozone_common::config::{Config, ServiceNode, om_nodes, scm_nodes};
use ozone_proto::monitor::om_monitor_service_client::OmMonitorServiceClient;
use ozone_proto::monitor::{InspectRequest, MemberReport, OmReport, ReplicaReport};
use ozone_proto::scm::ScmReport;
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::channel::Channels;
use ozone_rpc::failover::{Classify, Verdict};
use ozone_rpc::trust::describe;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::{Failure, Member, Observation, Oms, Scms, Service};
use crate::ReconError;

/// A server that takes longer counts as silent.
const TIMEOUT: Duration = Duration::from_millis(2500);

/// The node id and the address of a server.
type Node = (String, String);

/// Connections to the OMs and SCMs of a cluster.
pub struct Probe {
    channels: Channels,
    clock: Arc<dyn Clock>,
    oms: Vec<Node>,
    scms: Vec<Node>,
}

/// The reply of one server.
trait Report: Sized {
    const SERVICE: Service;

    async fn ask(channel: Channel) -> Result<Response<Self>, Status>;

    /// Removes the part that every member has, and tells whether the server leads.
    fn take_replica(&mut self) -> (ReplicaReport, bool);
}

impl Report for OmReport {
    const SERVICE: Service = Service::Om;

    async fn ask(channel: Channel) -> Result<Response<Self>, Status> {
        om_client(channel).inspect(InspectRequest {}).await
    }

    fn take_replica(&mut self) -> (ReplicaReport, bool) {
        (
            self.replica.take().unwrap_or_default(),
            self.leader.is_some(),
        )
    }
}

impl Report for ScmReport {
    const SERVICE: Service = Service::Scm;

    async fn ask(channel: Channel) -> Result<Response<Self>, Status> {
        scm_client(channel).inspect(InspectRequest {}).await
    }

    fn take_replica(&mut self) -> (ReplicaReport, bool) {
        (
            self.replica.take().unwrap_or_default(),
            self.status.is_some(),
        )
    }
}

fn om_client(channel: Channel) -> OmMonitorServiceClient<Channel> {
    OmMonitorServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn scm_client(channel: Channel) -> ScmAdminServiceClient<Channel> {
    ScmAdminServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn failure(status: &Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure::Old,
        Code::PermissionDenied | Code::Unauthenticated => Failure::Denied(describe(status)),
        _ if matches!(status.verdict(), Verdict::Untrusted) => Failure::Denied(describe(status)),
        _ => Failure::Down(describe(status)),
    }
}

/// The answers of one service.
struct Answers<R> {
    members: Vec<(Member, Option<R>)>,
    /// How long the slowest answer took.
    took: Duration,
}

impl Probe {
    /// `client` supplies the network and the credentials, which must be those of an administrator.
    pub fn new(config: &Config, client: &ClientConfig) -> Result<Self, ReconError> {
        let nodes = |all: Vec<ServiceNode>| {
            all.into_iter()
                .map(|node| (node.id, node.address.to_string()))
                .collect()
        };
        Ok(Self {
            channels: Channels::new(client.net.clone(), client.identity.clone()),
            clock: client.clock.clone(),
            oms: nodes(om_nodes(config)?),
            scms: nodes(scm_nodes(config)?),
        })
    }

    /// Takes at most a few seconds, whatever the servers do.
    pub async fn observe(&self) -> Observation {
        let ((oms, _), (scms, _)) = join(self.oms(), self.scms()).await;
        Observation {
            oms: Arc::new(oms),
            scms: Arc::new(scms),
        }
    }

    /// Also returns how long the slowest OM took that has answered.
    pub(crate) async fn oms(&self) -> (Oms, Duration) {
        let mut oms = Oms {
            at_ms: self.clock.wall_ms(),
            ..Oms::default()
        };
        let Answers { members, took } = self.ask_all::<OmReport>(&self.oms).await;
        for (member, report) in members {
            let OmReport {
                interfaces, leader, ..
            } = report.unwrap_or_default();
            oms.interfaces.extend(
                interfaces
                    .into_iter()
                    .map(|count| (member.address.clone(), count)),
            );
            oms.leader = oms.leader.or(leader);
            oms.members.push(member);
        }
        (oms, took)
    }

    /// Like [`oms`](Self::oms).
    pub(crate) async fn scms(&self) -> (Scms, Duration) {
        let mut scms = Scms {
            at_ms: self.clock.wall_ms(),
            ..Scms::default()
        };
        let Answers { members, took } = self.ask_all::<ScmReport>(&self.scms).await;
        for (member, report) in members {
            scms.leader = scms.leader.or(report.filter(|_| member.leads));
            scms.members.push(member);
        }
        (scms, took)
    }

    /// Asks the configured servers, and then the members that these name besides.
    async fn ask_all<R: Report>(&self, configured: &[Node]) -> Answers<R> {
        let mut answers = join_all(configured.iter().map(|node| self.ask::<R>(node))).await;
        let answered = answers
            .iter()
            .filter_map(|(member, ..)| Some((member.leads, member.report.as_ref().ok()?)));
        let known = answered
            .max_by_key(|(leads, _)| *leads)
            .map(|(_, report)| report.members.clone());
        let is_asked = |known: &MemberReport| {
            answers.iter().any(|(member, ..)| {
                member.name == known.name || member.address == known.client_address
            })
        };
        let further = known.into_iter().flatten().filter(|known| !is_asked(known));
        let further: Vec<Node> = further
            .map(|known| (known.name, known.client_address))
            .collect();
        answers.extend(join_all(further.iter().map(|node| self.ask::<R>(node))).await);
        Answers {
            took: answers
                .iter()
                .map(|(.., took)| *took)
                .max()
                .unwrap_or_default(),
            members: answers
                .into_iter()
                .map(|(member, report, _)| (member, report))
                .collect(),
        }
    }

    async fn ask<R: Report>(&self, (name, address): &Node) -> (Member, Option<R>, Duration) {
        let started = Instant::now();
        let asked = tokio::time::timeout(TIMEOUT, async { R::ask(self.channel(address)?).await });
        let mut member = Member {
            service: R::SERVICE,
            name: name.clone(),
            address: address.clone(),
            leads: false,
            report: Err(Failure::Silent),
            clock_offset_ms: 0,
        };
        match asked.await {
            Ok(Ok(response)) => {
                let mut report = response.into_inner();
                let (replica, leads) = report.take_replica();
                let their_ms = replica.server.as_ref().map_or(0, |server| server.wall_ms);
                member.clock_offset_ms = their_ms.wrapping_sub(self.clock.wall_ms()).cast_signed();
                if !replica.name.is_empty() {
                    member.name.clone_from(&replica.name);
                }
                (member.leads, member.report) = (leads, Ok(replica));
                return (member, Some(report), started.elapsed());
            }
            Ok(Err(status)) => member.report = Err(failure(&status)),
            Err(_) => {}
        }
        (member, None, Duration::ZERO)
    }

    fn channel(&self, address: &str) -> Result<Channel, Status> {
        self.channels
            .get(address)
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    fn leader_channel(&self, seen: &Observation, service: Service) -> Result<Channel, Status> {
        let missing =
            || Status::unavailable(format!("no {service} leads: `ozone doctor` tells why"));
        self.channel(&seen.leader(service).ok_or_else(missing)?.address)
    }

    /// Returns a client of the OM that leads in `seen`.
    pub(crate) fn om_leader(
        &self,
        seen: &Observation,
    ) -> Result<OmMonitorServiceClient<Channel>, Status> {
        self.leader_channel(seen, Service::Om).map(om_client)
    }

    /// Returns a client of the SCM that leads in `seen`.
    pub(crate) fn scm_leader(
        &self,
        seen: &Observation,
    ) -> Result<ScmAdminServiceClient<Channel>, Status> {
        self.leader_channel(seen, Service::Scm).map(scm_client)
    }
}
