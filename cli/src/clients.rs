//! `ozone client`: the sessions of mounts.

use std::time::Duration;

use clap::Subcommand;
use ozone_client::proto::FileLock;
use ozone_client::wire::monitor::{
    EvictClientRequest, ListClientsRequest, ListClientsResponse, LockReport, MountReport,
    WaitReport,
};
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_common::terminal::printable;
use ozone_common::units::rounded_duration;
use ozone_config::Config;
use ozone_shell::Result;
use serde_json::{Value, json};

use crate::admin::om::OmService;

/// The last byte of a lock that reaches to the end of any file.
const LAST_BYTE: u64 = i64::MAX.unsigned_abs();

/// The subcommands of `ozone client`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ClientCommand {
    /// Lists the sessions of mounts, their locks and delegations, and the clients that wait for them (administrators only)
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        service: OmService,
    },
    /// Ends a session now. Its mount loses its locks and the unsent writes of open files, and saves unsent closed files
    /// as recovered files (administrators only)
    Evict {
        #[command(flatten)]
        service: OmService,
        /// The session, as `ozone client list` shows it
        session: u64,
    },
}

pub(crate) async fn run(command: ClientCommand, config: &Config) -> Result<()> {
    match command {
        ClientCommand::List { service } => list(&service, config).await,
        ClientCommand::Evict { service, session } => evict(&service, session, config).await,
    }
}

async fn list(service: &OmService, config: &Config) -> Result<()> {
    let client = service.connect(config).await?;
    let request = Request::ListClients(ListClientsRequest {});
    let call = client.call_om(request, |reply| match reply {
        Reply::ListClients(listing) => Some(listing),
        _ => None,
    });
    let listing = call.await?;
    service.report(to_json(&listing), &to_text(&listing)).await
}

async fn evict(service: &OmService, session: u64, config: &Config) -> Result<()> {
    let client = service.connect(config).await?;
    let request = Request::EvictClient(EvictClientRequest { session });
    let call = client.call_om(request, |reply| match reply {
        Reply::EvictClient(reply) => reply.eviction,
        _ => None,
    });
    let done = call.await?;
    let mut lines = vec![format!("Evicted session {session}: {}", done.description)];
    lines.extend(done.paths.iter().map(|path| format!("  it held {path}")));
    let json = json!({ "session": session, "description": done.description, "paths": done.paths });
    service.report(json, &join(&lines)).await
}

/// Clients choose their descriptions and paths, which must not control the terminal.
fn join(lines: &[String]) -> String {
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
}

fn time(ms: u64) -> String {
    rounded_duration(Duration::from_millis(ms))
}

fn to_text(listing: &ListClientsResponse) -> String {
    let mut lines = Vec::new();
    for mount in &listing.mounts {
        let (session, silent) = (mount.session, time(mount.silent_ms));
        lines.push(format!(
            "Session {session}: {}, last heard {silent} ago",
            mount.description
        ));
        let buckets = mount.buckets.iter();
        lines.extend(buckets.map(|bucket| format!("  may have unsent changes in {bucket}")));
        let locks = listing.locks.iter().filter(|it| it.session == session);
        lines.extend(locks.map(describe_lock));
        let waits = listing.waits.iter().filter(|it| it.holder == session);
        lines.extend(waits.map(describe_wait));
        let jobs = mount.postponed_jobs.iter();
        lines.extend(jobs.map(|job| format!("  holds up the OM's job {job}")));
    }
    if lines.is_empty() {
        lines.push("No mount has a session.".to_owned());
    }
    if listing.omits_locks {
        lines.push("Further locks are not shown.".to_owned());
    }
    join(&lines)
}

fn describe_lock(held: &LockReport) -> String {
    let path = &held.path;
    let Some(lock) = &held.lock else {
        return format!("  grants the locks of {path} itself, until another mount asks for one");
    };
    let mode = if lock.exclusive { "write" } else { "read" };
    let extent = match (lock.flock, lock.start, lock.end) {
        (true, ..) => "flock".to_owned(),
        (false, start, LAST_BYTE..) => format!("bytes from {start}"),
        (false, start, end) => format!("bytes {start} to {end}"),
    };
    format!(
        "  process {} has a {mode} lock on {path} ({extent})",
        lock.pid
    )
}

fn describe_wait(wait: &WaitReport) -> String {
    let waiter = match wait.waiter {
        0 => "a client of S3 or the shell".to_owned(),
        session => format!("session {session}"),
    };
    let wanted = match wait.for_lock {
        true => "a lock on",
        false => "the changes in",
    };
    let waited = time(wait.waited_ms);
    format!("  {waiter} has waited {waited} for {wanted} {}", wait.path)
}

fn to_json(listing: &ListClientsResponse) -> Value {
    let mount = |it: &MountReport| {
        json!({
            "session": it.session,
            "description": it.description,
            "silentMs": it.silent_ms,
            "delegatedBuckets": it.buckets,
            "postponedJobs": it.postponed_jobs,
        })
    };
    let details = |it: &FileLock| {
        json!({
            "pid": it.pid,
            "flock": it.flock,
            "exclusive": it.exclusive,
            "start": it.start,
            "end": it.end,
        })
    };
    let lock = |it: &LockReport| {
        let lock = it.lock.as_ref().map(details);
        json!({ "session": it.session, "path": it.path, "lock": lock })
    };
    let wait = |it: &WaitReport| {
        json!({
            "waiter": it.waiter,
            "holder": it.holder,
            "path": it.path,
            "forLock": it.for_lock,
            "waitedMs": it.waited_ms,
        })
    };
    json!({
        "sessions": listing.mounts.iter().map(mount).collect::<Value>(),
        "locks": listing.locks.iter().map(lock).collect::<Value>(),
        "omitsLocks": listing.omits_locks,
        "waits": listing.waits.iter().map(wait).collect::<Value>(),
    })
}
