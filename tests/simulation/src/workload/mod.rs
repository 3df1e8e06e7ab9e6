//! The workloads of clients and of the S3 gateway. Each has buckets of its own, and verifies all that it reads.

mod archive;
mod keys;
mod objects;
mod overwrites;
mod register;
mod retention;
mod s3;
mod snapshots;

use std::fmt::Display;
use std::time::Duration;

use futures::future::join_all;
use ozone_client::{ClientError, Result};
use ozone_config::Config;
use tokio::time::sleep;

use self::archive::Archive;
use self::keys::SharedKeys;
use self::objects::ObjectClient;
use self::overwrites::Overwriter;
use self::retention::Retained;
use crate::admin::Admin;
use crate::mounts::Mounts;
use crate::plan::{Fault, Feature, Plan};
use crate::{kernel, trace};

#[derive(Default)]
pub(crate) struct Workloads<'a> {
    pub(crate) archive: Option<Archive<'a>>,
    keys: Option<SharedKeys>,
    objects: Vec<ObjectClient<'a>>,
    overwriter: Option<Overwriter<'a>>,
    mounts: Option<Mounts<'a>>,
    retained: Option<Retained<'a>>,
}

impl<'a> Workloads<'a> {
    /// Creates the buckets and the clients of the workloads in `plan`.
    pub(crate) async fn start(plan: &'a Plan, site: &Config, admin: &'a Admin) -> Result<Self> {
        let mut all = Self::default();
        if plan.injects(Fault::ClockDaysAhead) {
            all.retained = Some(Retained::start(plan, admin).await?);
        }
        if plan.has(Feature::Backups) {
            all.archive = Some(Archive::start(plan, site, admin).await?);
        }
        if plan.has(Feature::Keys) {
            all.keys = Some(SharedKeys::start(site, admin).await?);
        }
        if plan.has(Feature::Gateway) {
            all.objects = ObjectClient::start_all(plan, admin).await?;
        }
        if plan.has(Feature::Overwrites) {
            all.overwriter = Some(Overwriter::start(plan, site, admin).await?);
        }
        if plan.has(Feature::Mounts) {
            all.mounts = Some(Mounts::start(plan, site, admin).await);
        }
        Ok(all)
    }

    /// Starts operations until the time `end`.
    pub(crate) async fn run(&mut self, end: Duration) {
        tokio::join!(
            join_all(self.archive.iter_mut().map(|it| it.run(end))),
            join_all(self.keys.iter().map(|it| it.run(end))),
            join_all(self.objects.iter_mut().map(|it| it.run(end))),
            join_all(self.overwriter.iter_mut().map(|it| it.run(end))),
            join_all(self.mounts.iter().map(|it| it.run(end))),
        );
    }

    /// Reads everything, and repeats each read until it succeeds.
    pub(crate) async fn verify(&mut self) {
        tokio::join!(
            join_all(self.keys.iter().map(SharedKeys::verify)),
            join_all(self.objects.iter_mut().map(ObjectClient::verify)),
            join_all(self.overwriter.iter_mut().map(Overwriter::verify)),
            join_all(self.mounts.iter().map(Mounts::verify)),
            join_all(self.retained.iter().map(Retained::verify)),
        );
    }
}

async fn until_done(mut attempt: impl AsyncFnMut() -> Option<()>) {
    while attempt().await.is_none() {
        sleep(kernel::up_to_ms(500)).await;
    }
}

/// Whether an outage can cause `error`.
fn is_transient(error: &ClientError) -> bool {
    use ClientError::{NoOm, SessionExpired, Timeout, Unavailable, Unknown};
    matches!(
        error,
        NoOm { .. } | Timeout { .. } | Unavailable { .. } | Unknown { .. } | SessionExpired
    )
}

/// Returns `None` for an error that an outage explains, and panics on any other.
fn excuse<T>(plan: &Plan, result: Result<T>) -> Option<T> {
    if let Err(error) = &result {
        assert!(is_transient(error), "a call has failed with {error:?}");
        record_failure(plan, error);
    }
    result.ok()
}

fn record_failure(plan: &Plan, failure: impl Display) {
    assert!(
        plan.has_outages(),
        "a call has failed without an outage: {failure}"
    );
    trace::event("failed call", failure);
}
