//! Asks every OM and SCM for its report. Each is asked once and at the same time, so one that hangs hides no other.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use ozone_client::ClientConfig;
use ozone_common::clock::Clock;
use ozone_common::waiting::Wait;
use ozone_config::{Config, ServiceNode, om_nodes, scm_nodes};
use ozone_proto::monitor::om_monitor_service_client::OmMonitorServiceClient;
use ozone_proto::monitor::{InspectRequest, MemberReport, OmReport, ReplicaReport};
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_proto::scm::{ScmReport, Survey, SurveyRequest};
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::channel::Channels;
use ozone_rpc::failover::{Classify, Verdict};
use ozone_rpc::trust::describe;
use ozone_security::https::{self, Expiring};
use ozone_security::identity::Role;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::roster::{Node, Roster, is_same};
use super::{Failure, MUTED_KEY, Member, Observation, Oms, Scms, Service, muted_rules};
use crate::ReconError;

/// A server that takes longer counts as silent.
pub(super) const TIMEOUT: Duration = Duration::from_millis(2500);
/// How long a server that was silent may delay the answer of the leader.
const GRACE: Duration = Duration::from_millis(300);

/// Enough for SCM to visit tens of millions of containers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(120);

/// How old a survey may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It begins after the request.
    New,
    /// For callers that poll: SCM reuses a survey for a time that grows with the cluster.
    Recent,
}

/// Connections to the OMs and SCMs of a cluster.
pub struct Probe {
    channels: Channels,
    clock: Arc<dyn Clock>,
    oms: Roster,
    scms: Roster,
    https_certificate: Option<PathBuf>,
    /// This host's value of [`MUTED_KEY`].
    muted: String,
    is_installed: bool,
    /// The addresses that did not answer the last time.
    silent: Mutex<HashSet<String>>,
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

pub(super) fn om_client(channel: Channel) -> OmMonitorServiceClient<Channel> {
    OmMonitorServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn scm_client(channel: Channel) -> ScmAdminServiceClient<Channel> {
    ScmAdminServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn failure(status: &Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure::OtherService,
        Code::PermissionDenied | Code::Unauthenticated => Failure::Denied(describe(status)),
        _ if matches!(status.verdict(), Verdict::Untrusted) => Failure::Denied(describe(status)),
        _ => Failure::Down(describe(status)),
    }
}

/// A member, and its report without the part that every member has.
type Answer<R> = (Member, Option<R>);

/// Returns the members according to the leader, or else to another server.
fn listed_members<R>(answers: &[Answer<R>]) -> Vec<MemberReport> {
    answers
        .iter()
        .filter_map(|(member, _)| Some((member.leads, member.report.as_ref().ok()?)))
        .max_by_key(|(leads, _)| *leads)
        .map(|(_, report)| report.members.clone())
        .unwrap_or_default()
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
            oms: Roster::new(nodes(om_nodes(config)?)),
            scms: Roster::new(nodes(scm_nodes(config)?)),
            https_certificate: https::certificate_file(config),
            muted: config.get(MUTED_KEY).unwrap_or_default().to_owned(),
            is_installed: config.is_set("ozone.host.dir"),
            silent: Mutex::default(),
        })
    }

    /// Takes at most a few seconds, whatever the servers do.
    pub async fn observe(&self) -> Observation {
        let (oms, scms) = join(self.oms(), self.scms()).await;
        Observation {
            oms: Arc::new(oms),
            scms: Arc::new(scms),
            survey: None,
            https: self.https().await,
        }
    }

    pub(crate) async fn https(&self) -> Option<Expiring> {
        Expiring::in_file(self.https_certificate.clone()?).await
    }

    /// Like [`observe`](Self::observe), with the survey that a diagnosis needs.
    pub async fn examine(&self, freshness: Freshness) -> Observation {
        let mut seen = self.observe().await;
        let survey = self.survey(&seen, freshness).await;
        if survey.is_ok() {
            // The survey has renewed the reports of all disks.
            seen.scms = Arc::new(self.scms().await);
        }
        seen.survey = Some(survey);
        seen
    }

    /// Asks the SCM that leads in `seen` to probe all datanodes and count the copies of all data.
    pub(crate) async fn survey(
        &self,
        seen: &Observation,
        freshness: Freshness,
    ) -> Result<Arc<Survey>, String> {
        let mut scm = self.scm_leader(seen).map_err(|_| "no SCM was the leader")?;
        let request = SurveyRequest {
            allow_recent: freshness == Freshness::Recent,
            stopping: Vec::new(),
        };
        let _wait = Wait::begin(|| "SCM's survey of the datanodes");
        match timeout(SURVEY_TIMEOUT, scm.run_survey(request)).await {
            Ok(Ok(response)) => Ok(Arc::new(response.into_inner())),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(format!("SCM has not finished within {SURVEY_TIMEOUT:?}")),
        }
    }

    pub(crate) async fn oms(&self) -> Oms {
        let mut oms = Oms {
            at_ms: self.clock.wall_ms(),
            ..Oms::default()
        };
        let members = self.ask_all::<OmReport>(&self.oms).await;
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
        oms
    }

    pub(crate) async fn scms(&self) -> Scms {
        let mut scms = Scms {
            is_installed: self.is_installed,
            at_ms: self.clock.wall_ms(),
            ..Scms::default()
        };
        let members = self.ask_all::<ScmReport>(&self.scms).await;
        for (member, report) in members {
            scms.leader = scms.leader.or(report.filter(|_| member.leads));
            scms.members.push(member);
        }
        let settings = scms.leader.as_ref().and_then(|it| it.settings.as_ref());
        scms.muted_rules = muted_rules(settings, &self.muted);
        scms
    }

    /// Asks the known members, and then the members that these name besides. Omits those that the leader has removed.
    async fn ask_all<R: Report>(&self, roster: &Roster) -> Vec<Answer<R>> {
        let has_leader = CancellationToken::new();
        let (members, former) = roster.members_and_former();
        let mut answers = self.ask_each::<R>(&members, &has_leader).await;
        if !has_leader.is_cancelled() {
            // A recovery may have moved the service back to a former member.
            let others = self.ask_each::<R>(&former, &has_leader).await;
            answers.extend(others.into_iter().filter(|(member, _)| member.leads));
        }
        let mut further: Vec<Node> = Vec::new();
        for known in listed_members(&answers) {
            if !answers
                .iter()
                .any(|(it, _)| is_same(&known, &it.name, &it.address))
            {
                further.push((known.name, known.client_address));
            }
        }
        answers.extend(self.ask_each::<R>(&further, &has_leader).await);
        let listed = listed_members(&answers);
        if has_leader.is_cancelled() && !listed.is_empty() {
            let answered = answers.iter().filter(|(it, _)| it.report.is_ok());
            let reached = answered.map(|(it, _)| (it.name.clone(), it.address.clone()));
            roster.follow(&listed, &Vec::from_iter(reached));
            answers.retain(|(it, _)| {
                it.leads
                    || listed
                        .iter()
                        .any(|known| is_same(known, &it.name, &it.address))
            });
        }
        answers
    }

    async fn ask_each<R: Report>(
        &self,
        nodes: &[Node],
        has_leader: &CancellationToken,
    ) -> Vec<Answer<R>> {
        join_all(nodes.iter().map(|node| self.ask::<R>(node, has_leader))).await
    }

    async fn ask<R: Report>(
        &self,
        (name, address): &Node,
        has_leader: &CancellationToken,
    ) -> Answer<R> {
        let _wait = Wait::begin(|| format!("the {} at {address}", R::SERVICE));
        let was_silent = self.silent.lock().contains(address);
        let given_up = async {
            has_leader.cancelled().await;
            sleep(GRACE).await;
        };
        let asked = tokio::select! {
            asked = timeout(TIMEOUT, async { R::ask(self.channel(R::SERVICE, address)?).await }) => asked.ok(),
            () = given_up, if was_silent => None,
        };
        match asked {
            Some(_) => self.silent.lock().remove(address),
            None => self.silent.lock().insert(address.clone()),
        };
        let mut member = Member {
            service: R::SERVICE,
            name: name.clone(),
            address: address.clone(),
            leads: false,
            report: Err(Failure::Silent),
            clock_offset_ms: 0,
        };
        match asked {
            Some(Ok(response)) => {
                let mut report = response.into_inner();
                let (replica, leads) = report.take_replica();
                let their_ms = replica.server.as_ref().map_or(0, |server| server.wall_ms);
                member.clock_offset_ms = their_ms.wrapping_sub(self.clock.wall_ms()).cast_signed();
                if !replica.name.is_empty() {
                    member.name.clone_from(&replica.name);
                }
                (member.leads, member.report) = (leads, Ok(replica));
                if leads {
                    has_leader.cancel();
                }
                return (member, Some(report));
            }
            Some(Err(status)) => member.report = Err(failure(&status)),
            None => {}
        }
        (member, None)
    }

    /// Returns a connection to one member.
    pub fn channel(&self, service: Service, address: &str) -> Result<Channel, Status> {
        let role = match service {
            Service::Om => Role::Om,
            Service::Scm => Role::Scm,
        };
        self.channels
            .to(role)
            .get(address)
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    fn leader_channel(&self, seen: &Observation, service: Service) -> Result<Channel, Status> {
        let missing =
            || Status::unavailable(format!("no {service} leads: `ozone doctor` tells why"));
        self.channel(service, &seen.leader(service).ok_or_else(missing)?.address)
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
