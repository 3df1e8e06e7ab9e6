//! The part of each service that reports to SCM, and obeys `ozone host restart --all`.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use ozone_common::clock::{Clock, SystemClock};
use ozone_proto::scm::{ServiceOrder, ServiceReport};
use tokio::process::Command;

use super::service::{Service, port};
use super::site::Host;
use super::{control, settings};
use crate::daemon::blocking;
use crate::error::describe;
use crate::signals;

const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// In characters.
const MAX_FAULT: usize = 1000;

pub(super) struct Agent {
    host: Host,
    service: Service,
    /// Read once: after an upgrade, the path of this process names a deleted file.
    program: PathBuf,
    report: ServiceReport,
}

impl Agent {
    /// Returns `None` unless `service` is one of `host`.
    pub(super) fn new(host: &Host, service: Service) -> Option<Self> {
        let key = service.http_keys().first();
        let metrics_port = key.and_then(|key| port(&host.config, key).ok());
        host.runs(service).then(|| Self {
            host: host.clone(),
            service,
            program: crate::program::installed(),
            report: ServiceReport {
                host: host.address.clone(),
                service: service.to_string(),
                started_ms: SystemClock::new().wall_ms(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                settings: Some(settings::running(&host.config)),
                metrics_port: metrics_port.unwrap_or(0).into(),
                ..Default::default()
            },
        })
    }

    pub(super) async fn report(&mut self) -> ServiceReport {
        if !self.report.ready {
            let (host, service) = (self.host.clone(), self.service);
            let is_ready = blocking(move || control::check_ready(&host, service).is_ok());
            self.report.ready = is_ready.await.unwrap_or(false);
        }
        self.report.clone()
    }

    pub(super) async fn obey(&mut self, order: Option<ServiceOrder>) {
        let Some(order) = order.filter(|it| it.id != self.report.checked) else {
            return;
        };
        let fault = self
            .find_fault()
            .await
            .unwrap_or_else(|error| Some(describe(&error)));
        if order.restart && fault.is_none() {
            tracing::info!("restarting for `ozone host restart --all`");
            signals::restart();
        }
        self.report.checked = order.id;
        self.report.fault = fault.unwrap_or_default().chars().take(MAX_FAULT).collect();
    }

    /// The installed program checks the settings, because it may be newer than this process.
    async fn find_fault(&self) -> Result<Option<String>> {
        let mut command = Command::new(&self.program);
        command
            .args(["host", "check", self.report.service.as_str()])
            .env("OZONE_CONF_DIR", &self.host.conf_dir)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = tokio::time::timeout(CHECK_TIMEOUT, command.output())
            .await
            .context("the check of the settings hangs")?
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        Ok(settings::fault_in(&output))
    }
}
