//! The commands that concern all hosts: `ozone host list`, `ok-to-stop`, `remove` and `restart --all`.

pub(super) mod remove;
pub(super) mod restart;
pub(super) mod stop;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ozone_client::ClientConfig;
use ozone_common::report;
use ozone_config::Config;
use ozone_proto::scm::{HostInfo, HostedService, ServiceState, Survey, SurveyRequest};
use ozone_recon::cluster::{Observation, Probe, Service as Group};
use ozone_recon::hosts;
use ozone_scm::{AdminClient, ScmOptions};
use serde_json::{Value, json};

use super::block_on;
use super::credentials::{self, Holder};
use crate::output;

const GROUPS: [Group; 2] = [Group::Om, Group::Scm];
/// For a call to SCM, which may visit all containers.
const DEADLINE: Duration = Duration::from_secs(120);
/// For an election, or for replicas that catch up.
const SHORT_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// An administrator's connections.
struct Fleet {
    client: ClientConfig,
    probe: Probe,
    scm: AdminClient,
}

impl Fleet {
    fn connect(config: Config) -> Result<Self> {
        let config = credentials::select(config, &[Holder::Administrator])?;
        let client = ClientConfig::from_config(&config).context("run this as root on a manager")?;
        Ok(Self {
            probe: Probe::new(&config, &client)?,
            scm: AdminClient::with_identity(
                &ScmOptions::new(config),
                client.identity.clone(),
                DEADLINE,
            )?,
            client,
        })
    }

    async fn observe(&self) -> Result<Observation> {
        let seen = self.probe.observe().await;
        if let Some(denial) = seen.denial() {
            bail!("run this as an administrator, such as root on a manager: {denial}");
        }
        Ok(seen)
    }

    /// Like [`wait`], with a new observation for each `attempt`, in which both groups have a leader.
    fn wait<T>(
        &self,
        limit: Duration,
        mut attempt: impl FnMut(Observation) -> Result<Progress<T>>,
    ) -> Result<T> {
        wait(limit, || {
            let seen = block_on(self.observe())?;
            match GROUPS.into_iter().find(|it| seen.leader(*it).is_none()) {
                Some(group) => Ok(Progress::Waits(format!(
                    "no {group} leads: see `ozone doctor`"
                ))),
                None => attempt(seen),
            }
        })
    }
}

enum Progress<T> {
    Done(T),
    /// Has the reason.
    Waits(String),
}

impl Progress<()> {
    fn unless(reasons: &[String]) -> Self {
        if reasons.is_empty() {
            Self::Done(())
        } else {
            Self::Waits(reasons.join("\n  "))
        }
    }
}

/// Repeats `attempt`, and shows the reason for the wait. Fails with that reason after `limit`.
fn wait<T>(limit: Duration, mut attempt: impl FnMut() -> Result<Progress<T>>) -> Result<T> {
    let (began, mut shown) = (Instant::now(), Instant::now());
    loop {
        let reason = match attempt()? {
            Progress::Done(value) => return Ok(value),
            Progress::Waits(reason) => reason,
        };
        ensure!(began.elapsed() < limit, "{reason}");
        if shown.elapsed() >= NOTICE_INTERVAL {
            report!("ozone: waiting: {reason}");
            shown = Instant::now();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

async fn survey(scm: &AdminClient, stopping: &[String]) -> Result<Survey> {
    let request = &SurveyRequest {
        allow_recent: false,
        stopping: stopping.to_vec(),
    };
    Ok(scm
        .call(|mut scm| async move { scm.run_survey(request.clone()).await })
        .await?)
}

fn find(seen: &Observation, address: &str) -> Result<HostInfo> {
    let found = hosts::list(seen)
        .into_iter()
        .find(|it| it.address == address);
    found.with_context(|| format!("the cluster has no host {address}: see `ozone host list`"))
}

fn state_name(service: &HostedService) -> &'static str {
    match service.state() {
        ServiceState::Unknown => "unknown",
        ServiceState::Starting => "not ready",
        ServiceState::Up => "up",
        ServiceState::Down => "down",
    }
}

/// `ozone host list`.
pub(super) fn list(config: Config, as_json: bool) -> Result<()> {
    let seen = block_on(Fleet::connect(config)?.observe())?;
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for host in hosts::list(&seen) {
        let states = Vec::from_iter(host.services.iter().map(state_name));
        let state = match states.first() {
            _ if host.removing => "removing",
            Some(first) if states.iter().all(|it| it == first) => *first,
            _ => "degraded",
        };
        let (mut names, mut services) = (Vec::new(), Vec::new());
        for service in &host.services {
            let (name, own) = (&service.name, state_name(service));
            let is_plain = own == state || service.state() == ServiceState::Up;
            names.push(if is_plain {
                name.clone()
            } else {
                format!("{name} ({own})")
            });
            let version = service.report.as_ref().map(|it| &it.version);
            services.push(json!({ "service": name, "state": own, "version": version }));
        }
        objects.push(json!({ "host": host.address, "state": state, "services": services }));
        rows.push([host.address, state.to_owned(), names.join(", ")]);
    }
    output::either(
        as_json,
        Value::Array(objects),
        output::table(["HOST", "STATE", "SERVICES"], 0, rows),
    )?;
    ensure!(
        seen.scm().is_some(),
        "no SCM leads, so the list has only OMs and SCMs: see `ozone doctor`"
    );
    Ok(())
}
