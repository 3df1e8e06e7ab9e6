//! Chooses between a start, `ozone join` and `ozone init`.
//!
//! An empty volume does not tell a new cluster from a lost disk. So only the first manager creates a cluster, and only
//! after each other server has answered that it is empty too. Suppose that the only manager loses its volume while a
//! datanode is off. The datanode is silent at first, and later answers that it has data. The manager waits in both cases.
//! After the loss of all volumes, no server can object. So the manager also waits for `ozone host create`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, ensure};
use ozone_config::HostPort;
use ozone_security::join::JoinToken;

use super::calls::{self, Invitation, Phase};
use super::declaration::Declaration;
use super::secret::Kind;
use super::until;
use crate::error::describe;
use crate::host::account::Tier;
use crate::host::credentials::{self, Holder};
use crate::host::restore::{self, RestoreArgs};
use crate::host::service::port;
use crate::host::site::{Host, Plan};
use crate::host::{control, files, settings, setup};

/// Exists while this host creates the cluster. No other host can join meanwhile, so the next start may continue.
fn creation_marker(host: &Host) -> PathBuf {
    host.conf_dir.join("creating")
}

/// Sets the host up if necessary, and starts its services. `report` gets the answer for the first manager.
pub(super) fn start(declared: &Declaration, plan: &Plan, report: impl Fn(Phase)) -> Result<Host> {
    let marker = creation_marker(&plan.host);
    let host = match &plan.earlier {
        Some(earlier) if is_complete(declared, earlier, plan) => resume(earlier)?,
        _ if marker.exists() => create(plan)?,
        _ => {
            let is_empty = is_empty(plan)?;
            if is_empty {
                report(Phase::Empty);
            }
            setup::resume_quorums(plan)?;
            let found = until("the cluster", || {
                find(declared, &plan.host.address, is_empty)
            });
            report(Phase::NotReady);
            match found {
                Some((manager, invitation)) => join(plan, &manager, &invitation)?,
                None => create(plan)?,
            }
        }
    };
    if marker.exists() {
        std::fs::remove_file(&marker).with_context(|| marker.display().to_string())?;
    }
    Ok(host)
}

/// Whether an earlier setup has given the host all roles of its kind.
fn is_complete(declared: &Declaration, earlier: &Host, plan: &Plan) -> bool {
    let is_administrator = Holder::Administrator.file(&earlier.dir).exists();
    credentials::completed(earlier).is_some()
        && earlier.services() == plan.host.services()
        && (is_administrator || declared.kind() != Kind::Administrator)
}

fn is_empty(plan: &Plan) -> Result<bool> {
    Ok(plan.earlier.is_none()
        && !credentials::has_cluster(&plan.host)
        && restore::used_disk(&plan.host)?.is_none())
}

/// Does not wait for the services: after an outage, they need other hosts.
fn resume(earlier: &Host) -> Result<Host> {
    let host = settings::fetch(earlier)?;
    settings::check_setup(&host, &host.services())?;
    control::start(&host, &host.services())?;
    Ok(host)
}

/// Returns a manager with its invitation, or `None` if this host must create the cluster.
fn find(
    declared: &Declaration,
    address: &str,
    is_empty: bool,
) -> Result<Option<(String, Invitation)>> {
    let mut reasons = BTreeSet::new();
    for manager in declared.other_managers()? {
        match calls::invitation(declared.secrets()?, declared.kind(), &manager, address) {
            Ok(invitation) => return Ok(Some((manager, invitation))),
            Err(error) => reasons.insert(describe(&error)),
        };
    }
    if declared.is_first_manager()? {
        match check_may_create(declared, is_empty) {
            Ok(()) => return Ok(None),
            Err(error) => reasons.insert(format!(
                "this host creates no cluster, because {} (see \"Lost volumes\" in docs/operations/kubernetes.md)",
                describe(&error)
            )),
        };
    }
    Err(anyhow!(Vec::from_iter(reasons).join("; ")))
}

fn check_may_create(declared: &Declaration, is_empty: bool) -> Result<()> {
    ensure!(is_empty, "it has a part of one");
    for (kind, hosts) in [
        (Kind::Manager, declared.other_managers()?),
        (Kind::Datanode, declared.datanodes()?),
    ] {
        for host in hosts {
            ensure!(
                calls::phase(declared.secrets()?, kind, &host)? == Phase::Empty,
                "{host} is not empty"
            );
        }
    }
    ensure!(
        declared.may_create(),
        "it may have lost one: restore that, or run `ozone host create`"
    );
    Ok(())
}

fn create(plan: &Plan) -> Result<Host> {
    let _lock = setup::prepare(plan)?;
    files::publish(&creation_marker(&plan.host), "")?;
    setup::create(plan, &RestoreArgs::default())
}

fn join(plan: &Plan, manager: &str, invitation: &Invitation) -> Result<Host> {
    let token: JoinToken = invitation.token.parse()?;
    let manager = HostPort::new(manager, port(&plan.host.config, setup::JOIN_PORT_KEY)?);
    let _lock = setup::prepare(plan)?;
    let host = setup::enrol(plan, &manager, &token)?;
    if let Some(bundle) = &invitation.administrator {
        let (file, owner) = (
            Holder::Administrator.file(&host.dir),
            host.account(Tier::Servers)?,
        );
        files::replace(&file, bundle, Some(owner))?;
    }
    Ok(host)
}
