//! Answers the probes of the container's runtime, and the [calls](super::calls) of other hosts.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::TcpNet;
use ozone_http::HttpServer;
use ozone_scm::{CertificateFor, ScmOptions};
use ozone_security::hosts::addresses_of;
use ozone_security::join::JoinTerms;
use ozone_security::subtree::MountLimits;
use parking_lot::Mutex;
use tokio::time::timeout;
use uuid::Uuid;

use super::calls::{Answer, CONTEXT, Call, Invitation, Joining, PATH, PORT, Phase, Request};
use super::declaration::Declaration;
use super::secret::Kind;
use crate::daemon::blocking;
use crate::error::describe;
use crate::host::service::Service;
use crate::host::site::Host;
use crate::host::{block_on, control};

/// A deadline.
const SCM_TIMEOUT: Duration = Duration::from_secs(10);
/// The caller redeems its token at once.
const TOKEN_VALIDITY: Duration = Duration::from_secs(600);
/// `ozone join` allows a far smaller difference between the clocks.
const MAX_CALL_AGE_MS: u64 = 60_000;

pub(super) struct Listener {
    declared: Arc<Declaration>,
    process: Uuid,
    phase: Mutex<Phase>,
    /// Set once this host is a manager of a cluster.
    manager: OnceLock<Host>,
    recent: Mutex<RecentCalls>,
}

impl Listener {
    /// Listens until the second result is dropped.
    pub(super) async fn start(declared: Arc<Declaration>) -> Result<(Arc<Self>, HttpServer)> {
        let listener = Arc::new(Self {
            declared,
            process: Uuid::new_v4(),
            phase: Mutex::new(Phase::NotReady),
            manager: OnceLock::new(),
            recent: Mutex::default(),
        });
        let router = Router::new()
            .route("/live", get(|| async { StatusCode::OK }))
            .route("/ready", get(ready))
            .route(PATH, get(receive))
            .with_state(listener.clone());
        let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
        let http = HttpServer::start(&TcpNet, (address, true), router).await;
        Ok((
            listener,
            http.context("does another `ozone host run` run?")?,
        ))
    }

    pub(super) fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    /// A host that has begun to stop never becomes ready again.
    pub(super) fn report(&self, next: Phase) {
        let mut phase = self.phase.lock();
        if next.is_stopping() || !phase.is_stopping() {
            *phase = next;
        }
    }

    /// Begins to admit other hosts, if `host` is a manager.
    pub(super) fn invite_from(&self, host: &Host) {
        if host.runs(Service::Scm) {
            self.manager.get_or_init(|| host.clone());
        }
    }

    /// Blocks.
    fn answer(&self, kind: Kind, call: Call) -> Result<Answer> {
        if let Request::Creation(process) = call.request {
            ensure!(
                kind == Kind::Manager && self.declared.is_first_manager()?,
                "only the first of --managers creates a cluster: call that one, with {}",
                Kind::Manager.variable()
            );
            ensure!(process == self.process, "it has restarted: repeat the call");
            self.declared.allow_creation();
        }
        let mut invitation = None;
        if let Request::Invitation(Joining { address, ip }) = call.request
            && let Some(host) = self.manager.get()
        {
            self.declared.check_listed(kind, &address)?;
            // SCM would refuse the join. A name server may still have the address of the previous container.
            ensure!(
                !kind.is_server() || ip.is_none_or(|it| addresses_of(&address).contains(&it)),
                "{address} does not resolve to this host there yet"
            );
            let now_ms = SystemClock::new().wall_ms();
            self.recent.lock().add(&address, call.time_ms, now_ms)?;
            invitation = Some(invite(&host.reloaded()?, kind, address)?);
        }
        Ok(Answer {
            address: self.declared.address(),
            process: self.process,
            phase: self.phase(),
            is_managing: self.manager.get().is_some(),
            invitation,
        })
    }
}

async fn ready(State(listener): State<Arc<Listener>>) -> StatusCode {
    match listener.phase() {
        Phase::Ready => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

async fn receive(State(listener): State<Arc<Listener>>, uri: Uri) -> Result<String, StatusCode> {
    let sealed = uri.query().unwrap_or_default();
    let declared = listener.declared.clone();
    let secrets = declared.secrets().map_err(|_| StatusCode::FORBIDDEN)?;
    let (secret, call) = secrets
        .all()
        .iter()
        .find_map(|it| Some((it, it.open::<Call>(CONTEXT, sealed)?)))
        .ok_or(StatusCode::FORBIDDEN)?;
    let kind = secret.kind();
    let answer = blocking(move || listener.answer(kind, call)).await;
    let answer = answer.flatten().map_err(|error| describe(&error));
    secret
        .seal(sealed, &answer)
        .map(|it| secrets.managers.sign(sealed, &it))
        .map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

/// Creates a token for the host `address`. Blocks.
fn invite(host: &Host, kind: Kind, address: String) -> Result<Invitation> {
    const NO_LEADER: &str = "the SCMs have no leader: start a majority of the managers";
    // After an outage, SCM may lead before any OM listens. The join would fail, and end the caller.
    for service in [Service::Scm, Service::Om] {
        control::check_ready(host, service).with_context(|| {
            format!("its {service} is not ready: start a majority of the managers")
        })?;
    }
    let options = ScmOptions::new(host.config.clone());
    let terms = JoinTerms {
        roles: kind.roles().iter().copied().collect(),
        limits: MountLimits::default(),
        address: kind.is_server().then_some(address),
        valid: TOKEN_VALIDITY,
        uses: 1,
    };
    let created = ozone_scm::create_join_token(&options, &terms);
    let token = block_on(timeout(SCM_TIMEOUT, created)).context(NO_LEADER)??;
    let mut administrator = None;
    if kind == Kind::Administrator {
        let dir = tempfile::tempdir_in(&host.dir)?;
        let (root, file) = (
            CertificateFor::User("root".to_owned()),
            dir.path().join("root.pem"),
        );
        let issued = ozone_scm::issue(&options, root, None, &file);
        block_on(timeout(SCM_TIMEOUT, issued)).context(NO_LEADER)??;
        administrator = Some(std::fs::read_to_string(&file)?);
    }
    Ok(Invitation {
        token: token.to_string(),
        administrator,
    })
}

/// The times and the senders of the last requests for an invitation. Replays could otherwise exhaust the tokens of SCM.
#[derive(Default)]
struct RecentCalls(BTreeSet<(u64, String)>);

impl RecentCalls {
    fn add(&mut self, address: &str, time_ms: u64, now_ms: u64) -> Result<()> {
        let is_recent = |at_ms: u64| at_ms.abs_diff(now_ms) <= MAX_CALL_AGE_MS;
        ensure!(
            is_recent(time_ms),
            "its clock differs from that of {address}: set both with NTP"
        );
        self.0.retain(|it| is_recent(it.0));
        ensure!(
            self.0.insert((time_ms, address.to_owned())),
            "it has answered this call before"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_answered_once_also_after_it_is_forgotten() {
        let (mut recent, late) = (RecentCalls::default(), 10 * MAX_CALL_AGE_MS);
        recent.add("a", 5, 6).unwrap();
        recent.add("b", 5, 6).unwrap();
        recent.add("a", 5, 7).unwrap_err();
        recent.add("a", late, late).unwrap();
        assert_eq!(recent.0.len(), 1);
        recent.add("a", 5, late).unwrap_err();
    }
}
