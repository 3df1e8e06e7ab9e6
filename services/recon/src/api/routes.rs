//! The list of routes, with their rights and parameters. The schema of a GET reply is that of its handler's type.

use std::sync::Arc;

use ozone_telemetry::request;
use serde::Serialize;
use utoipa::ToSchema;

use super::openapi::{self, Verb};
use super::replies::actions::Outcome;
use super::replies::files::Uploaded;
use super::{
    Call, Json, Result, accounting, actions, browse, bucket, cluster, containers, files, hosts,
    keys, live, namespace, people, protection, restore, settings, share, sizes, undelete, users,
    versions,
};
use crate::Action;
use crate::web::App;

type Route = openapi::Route<Arc<App>>;

const PATH: &str = "`/VOLUME/BUCKET/KEY`, or a start of that";
const SNAPSHOT: &str = "A snapshot of the bucket; by default the current state";
const LAST_KEY: &str = "The `lastKey` of the previous page";
const LIMIT: &str = "The entries of a page: 1,000 by default and at most";
const STATE: &str = "Only this health state, such as `UNDER_REPLICATED`";

/// A GET route with a JSON reply, whose handler applies the rights of the visitor.
fn for_users<T, R>(path: &'static str, handler: fn(Call) -> R) -> Route
where
    T: Serialize + ToSchema + Send + 'static,
    R: Future<Output = Result<T>> + Send + 'static,
{
    let serve =
        move |call: Call| async move { request::begin("console", handler(call)).await.map(Json) };
    Route::new(Verb::Get, path, serve).replies::<T>()
}

/// Like [`for_users`], for data about the whole cluster.
fn for_operators<T, R>(path: &'static str, handler: fn(Call) -> R) -> Route
where
    T: Serialize + ToSchema + Send + 'static,
    R: Future<Output = Result<T>> + Send + 'static,
{
    let serve = move |call: Call| async move {
        call.visitor.check_sees_cluster()?;
        handler(call).await.map(Json)
    };
    Route::new(Verb::Get, path, serve)
        .tagged("operators")
        .replies::<T>()
}

pub(crate) fn routes() -> Vec<Route> {
    let of_apache_ozone = [of_cluster(), of_containers(), of_keys(), of_namespace()];
    let of_console = [of_monitoring(), of_users()];
    of_apache_ozone
        .into_iter()
        .chain(of_console)
        .flatten()
        .collect()
}

fn of_cluster() -> Vec<Route> {
    vec![
        for_operators("/clusterState", cluster::state).about("The totals of the cluster"),
        for_operators("/datanodes", cluster::datanodes).about("The datanodes and their disks"),
        for_operators("/pipelines", cluster::pipelines).about("The pipelines"),
        for_operators("/task/status", cluster::task_status).about("Recon's own tasks"),
        for_operators("/triggerdbsync/om", cluster::synchronize)
            .about("Waits for the OM's changes, and tells whether Recon has them all"),
    ]
}

fn of_containers() -> Vec<Route> {
    let after = "Only containers with a higher id";
    [
        for_operators("/containers", containers::list)
            .about("All containers")
            .with::<i64>("prevKey", after),
        for_operators("/containers/missing", containers::missing)
            .about("The missing containers")
            .with::<i64>("minContainerId", after),
        for_operators("/containers/unhealthy", containers::unhealthy)
            .about("The unhealthy containers")
            .with::<String>("state", STATE)
            .with::<i64>("minContainerId", after),
        for_operators("/containers/unhealthy/{state}", containers::unhealthy)
            .about("The containers in one health state")
            .with::<String>("state", STATE)
            .with::<i64>("minContainerId", after),
        for_operators("/containers/mismatch", containers::mismatch)
            .about("The containers that only the OM or only SCM uses")
            .with::<String>("missingIn", "`SCM`, the default, or `OM`")
            .with::<u64>("prevKey", after),
        for_operators("/containers/{id}/keys", containers::keys)
            .about("The files in a container; a file may be on several pages")
            .with::<u64>("id", "The container")
            .with::<String>("prevKey", LAST_KEY),
    ]
    .map(|route| route.with::<i64>("limit", LIMIT))
    .into()
}

fn of_keys() -> Vec<Route> {
    let paged = |route: Route| {
        route
            .with::<String>("startPrefix", "Only entries with this prefix")
            .with::<String>("prevKey", LAST_KEY)
            .with::<i64>("limit", LIMIT)
    };
    vec![
        paged(for_operators("/keys/open", keys::open))
            .about("The open keys")
            .with::<bool>("includeFso", "False omits buckets with directories")
            .with::<bool>("includeNonFso", "False omits object stores"),
        for_operators("/keys/open/summary", keys::open_summary).about("The totals of open keys"),
        for_operators("/keys/open/mpu/summary", keys::uploads_summary)
            .about("The totals of incomplete multipart uploads"),
        paged(for_operators("/keys/deletePending", keys::deleted))
            .about("The keys that wait to be purged"),
        for_operators("/keys/deletePending/summary", keys::deleted_summary)
            .about("The totals of keys that wait to be purged"),
        paged(for_operators(
            "/keys/deletePending/dirs",
            keys::deleted_directories,
        ))
        .about("The directories that wait to be purged"),
        for_operators(
            "/keys/deletePending/dirs/summary",
            keys::deleted_directories_summary,
        )
        .about("The number of directories that wait to be purged"),
    ]
}

fn of_namespace() -> Vec<Route> {
    vec![
        for_operators("/namespace/summary", namespace::summary)
            .about("The type, counts and attributes of a path")
            .with::<String>("path", PATH),
        for_operators("/namespace/usage", namespace::usage)
            .about("The size of a path and of its entries")
            .with::<String>("path", PATH)
            .with::<bool>("files", "Also lists files")
            .with::<bool>("replica", "Also gives the sizes with copies"),
        for_operators("/namespace/quota", namespace::quota)
            .about("The space quota of a path")
            .with::<String>("path", PATH),
        for_operators("/namespace/dist", namespace::distribution)
            .about("The numbers of files below a path, by size")
            .with::<String>("path", PATH),
        for_operators("/utilization/fileCount", namespace::file_count)
            .about("The numbers of files by bucket and size")
            .with::<String>("volume", "Only this volume")
            .with::<String>("bucket", "Only buckets with this name")
            .with::<u64>("fileSize", "Only the bin that ends at this size"),
        for_operators("/volumes", namespace::volumes)
            .about("The volumes")
            .with::<String>("prevKey", "The last volume of the previous page")
            .with::<i64>("limit", LIMIT),
        for_operators("/buckets", namespace::buckets)
            .about("The buckets")
            .with::<String>("volume", "Only this volume")
            .with::<String>(
                "prevKey",
                "The last bucket of the previous page; `VOLUME/BUCKET` without `volume`",
            )
            .with::<i64>("limit", LIMIT),
    ]
}

fn of_monitoring() -> Vec<Route> {
    vec![
        for_operators("/findings", live::findings).about("The findings of `ozone doctor`"),
        for_operators("/events", live::events)
            .about("The event history, the newest first")
            .with::<u64>("before", "Only events with a lower id")
            .with::<i64>("limit", LIMIT),
        for_operators("/history", live::history)
            .about("Capacity, throughput and latency over time")
            .with::<String>("span", "`week`; by default half an hour"),
        for_operators("/live", live::activity).about("The current load, servers and mounts"),
        for_operators("/load", live::load).about("The busiest users, clients, buckets and disks"),
        for_operators("/hosts", hosts::list).about("The hosts and their services"),
        for_operators("/settings", settings::show)
            .about("The settings of the cluster, their history, and the pending restarts"),
        for_operators("/users", users::list)
            .about("The users, with their states and quotas")
            .with::<String>("after", "The `next` of the previous page"),
        for_operators("/traces", live::traces).about("The newest sampled requests"),
        for_operators("/backups", protection::backups).about("The backups of each OM and SCM"),
        for_operators("/certificates", protection::certificates)
            .about("The certificates of the cluster")
            .with::<u64>("offset", "The number of entries to skip")
            .with::<i64>("limit", LIMIT),
        for_operators("/accounting", accounting::report)
            .about("The use of space; without parameters that of the cluster")
            .with::<String>("path", PATH)
            .with::<String>("user", "An owner of files; overrides `path`"),
    ]
}

fn of_users() -> Vec<Route> {
    vec![
        for_users("/browse", browse::list)
            .about("The entries of a path")
            .with::<String>("path", PATH)
            .with::<String>("snapshot", SNAPSHOT)
            .with::<String>("prefix", "Only the names that begin with this")
            .with::<String>("after", "The `next` of the previous page"),
        for_users("/browse/versions", versions::list)
            .about("The versions and delete markers in a directory")
            .with::<String>("path", PATH)
            .with::<String>("prefix", "Only the names that begin with this")
            .with::<String>("after", "The `next` of the previous page"),
        for_users("/browse/history", super::history::list)
            .about("The newest changes of a path, from the journal of its bucket")
            .with::<String>("path", PATH)
            .with::<i64>(
                "since",
                "Only changes from this time on, in ms since the epoch",
            )
            .with::<i64>("limit", LIMIT),
        for_users("/browse/sizes", sizes::sizes)
            .about("The largest entries of a path")
            .with::<String>("path", PATH),
        for_users("/browse/deleted", undelete::list)
            .about("The deleted and replaced files that are kept in and below a directory")
            .with::<String>("path", PATH)
            .with::<String>("prefix", "Only the names that begin with this"),
        for_users("/browse/diff", browse::diff)
            .about("The changes between two snapshots")
            .with::<String>("path", "`/VOLUME/BUCKET`")
            .with::<String>("from", "The first snapshot")
            .with::<String>("to", "The second snapshot"),
        for_users("/bucket", bucket::show)
            .about("The settings and mirrors of a bucket")
            .with::<String>("path", "`/VOLUME/BUCKET`"),
        for_users("/restore", restore::status)
            .about("The current or last restore of a bucket")
            .with::<String>("path", "`/VOLUME/BUCKET`"),
        for_users("/restore/preview", restore::preview)
            .about("The first changes that a restore would make")
            .with::<String>("path", PATH)
            .with::<String>("snapshot", "The snapshot to restore"),
        for_users("/people", people::usage).about("The owners of files"),
        for_users("/people/keys", people::keys)
            .about("The permanent S3 keys of a user")
            .with::<String>("user", "The owner of the keys")
            .with::<bool>(
                "madeForOthers",
                "Lists the keys that the user has made for others instead",
            ),
        for_users("/people/buckets", people::buckets).about("The quotas of volumes and buckets"),
        for_users("/people/rights", people::rights)
            .about("The actions that the visitor may take in a directory")
            .with::<String>("path", PATH),
        for_users("/people/grantees", people::grantees)
            .about("The rules that let users, groups and roles into a bucket")
            .with::<String>("path", "`/VOLUME/BUCKET`"),
        for_users("/people/policy", people::policy)
            .about("The policy of a bucket")
            .with::<String>("path", "`/VOLUME/BUCKET`"),
        Route::new(Verb::Get, "/file", files::download)
            .about("Downloads a file")
            .with::<String>("path", "`/VOLUME/BUCKET/KEY`")
            .with::<String>("snapshot", SNAPSHOT)
            .with::<String>("version", "The id of a version")
            .with::<bool>("preview", "Gives an image, or the first 64 KiB as text")
            .replies_bytes(),
        Route::new(Verb::Get, "/share", share::download)
            .about("Downloads the file of a share link, without a sign-in")
            .with::<String>("token", "The result of the action `share`")
            .replies_bytes(),
        Route::new(Verb::Put, "/file", files::upload)
            .about("Uploads a file")
            .with::<String>("path", "`/VOLUME/BUCKET/KEY`")
            .with::<bool>(
                "replace",
                "Replaces an existing file, instead of failing with 409",
            )
            .takes_bytes()
            .replies::<Uploaded>(),
        Route::new(Verb::Post, "/actions", actions::run)
            .about("Makes a change")
            .takes::<Action>()
            .replies::<Outcome>(),
    ]
}
