//! The load of the cluster by user, client, bucket and disk, from the reports of the OMs and datanodes.

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use ozone_proto::monitor::load_row::Source;
use ozone_proto::monitor::{GetLoadRequest, GetLoadResponse, LoadReport};
use ozone_rpc::load::sort_by_load;
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::probe::{TIMEOUT, om_client};
use super::{Datanode, Member, Observation, Probe, Service};

/// Bounds each list.
const MAX_ROWS: usize = 1000;

/// The load of one user, client, bucket or disk in the last 5 to 10 seconds.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceRate {
    pub name: String,
    /// The session of a mount, for `ozone client evict`.
    pub session: Option<String>,
    /// At the OMs and the datanodes.
    pub requests_per_second: f64,
    pub read_bytes_per_second: f64,
    /// Only disks count the copies.
    pub written_bytes_per_second: f64,
}

/// The sources of the load. Each list has the busiest first.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Load {
    pub users: Vec<SourceRate>,
    pub clients: Vec<SourceRate>,
    pub buckets: Vec<SourceRate>,
    pub disks: Vec<SourceRate>,
    /// The OMs and datanodes that have given no report.
    pub missing: Vec<String>,
}

/// By name and session.
type Sums = BTreeMap<(String, Option<u64>), SourceRate>;

fn of_datanodes(seen: &Observation) -> Vec<(Datanode<'_>, &LoadReport)> {
    let heard = seen.datanodes().filter(|node| !node.is_silent());
    heard
        .filter_map(|node| Some((node, node.0.report.as_ref()?.load.as_ref()?)))
        .collect()
}

/// Datanodes know buckets only by their ids.
fn request_for(seen: &Observation) -> GetLoadRequest {
    let mut roots = BTreeMap::new();
    for row in of_datanodes(seen).into_iter().flat_map(|(_, it)| &it.rows) {
        if let Some(Source::BucketRoot(root)) = &row.source {
            roots.insert((root.volume_id, root.bucket_id), *root);
        }
    }
    GetLoadRequest {
        buckets: roots.into_values().collect(),
    }
}

fn ranked(sums: Sums) -> Vec<SourceRate> {
    let named = sums.into_iter().map(|((name, session), rate)| SourceRate {
        name,
        session: session.map(|it| it.to_string()),
        ..rate
    });
    let mut rows = Vec::from_iter(named);
    sort_by_load(&mut rows, |it| {
        [
            it.requests_per_second,
            it.read_bytes_per_second + it.written_bytes_per_second,
        ]
    });
    rows.truncate(MAX_ROWS);
    rows
}

impl Load {
    /// Asks the OMs, and adds the reports of the datanodes in `seen`. Takes at most a few seconds.
    pub async fn measure(probe: &Probe, seen: &Observation) -> Self {
        let (request, mut calls) = (request_for(seen), Vec::new());
        for om in &seen.oms.members {
            calls.push(ask(probe, om, request.clone()));
        }
        Self::of(seen, &join_all(calls).await)
    }

    /// `replies` are in the order of the OMs.
    fn of(seen: &Observation, replies: &[Option<GetLoadResponse>]) -> Self {
        let answered = replies.iter().flatten();
        let paths: HashMap<&u64, &String> =
            answered.clone().flat_map(|it| &it.bucket_paths).collect();
        let oms = answered.filter_map(|it| Some((String::new(), it.load.as_ref()?)));
        let datanodes = of_datanodes(seen)
            .into_iter()
            .map(|(node, it)| (node.address(), it));
        let [mut users, mut clients, mut buckets, mut disks] = <[Sums; 4]>::default();
        for (server, report) in oms.chain(datanodes) {
            let seconds = report.period_ms.max(1) as f64 / 1000.0;
            for row in &report.rows {
                let (sums, name, session) = match &row.source {
                    Some(Source::User(user)) => (&mut users, user.clone(), None),
                    Some(Source::Address(address)) => (&mut clients, address.clone(), None),
                    Some(Source::Session(id)) => {
                        let name = seen.mount(*id).map_or("unknown", |it| &it.description);
                        (&mut clients, name.to_owned(), Some(*id))
                    }
                    Some(Source::BucketPath(path)) => (&mut buckets, path.clone(), None),
                    Some(Source::BucketRoot(root)) => {
                        let id = root.bucket_id;
                        let path = paths.get(&id).copied().cloned();
                        (&mut buckets, path.unwrap_or_else(|| format!("#{id}")), None)
                    }
                    Some(Source::Disk(dir)) => (&mut disks, format!("{server} {dir}"), None),
                    None => continue,
                };
                let sum = sums.entry((name, session)).or_default();
                sum.requests_per_second += row.requests as f64 / seconds;
                sum.read_bytes_per_second += row.read_bytes as f64 / seconds;
                sum.written_bytes_per_second += row.written_bytes as f64 / seconds;
            }
        }
        let asked = seen.oms.members.iter().zip(replies);
        let failed = asked
            .filter(|(_, it)| it.is_none())
            .map(|(om, _)| om.to_string());
        let silent = seen.expected_datanodes().filter(|node| node.is_silent());
        let unlisted = seen.status().is_none().then(|| "all datanodes".to_owned());
        Self {
            users: ranked(users),
            clients: ranked(clients),
            buckets: ranked(buckets),
            disks: ranked(disks),
            missing: failed
                .chain(silent.map(|it| it.to_string()))
                .chain(unlisted)
                .collect(),
        }
    }
}

async fn ask(probe: &Probe, om: &Member, request: GetLoadRequest) -> Option<GetLoadResponse> {
    om.report.as_ref().ok()?;
    let mut client = om_client(probe.channel(Service::Om, &om.address).ok()?);
    let reply = timeout(TIMEOUT, client.get_load(request)).await;
    Some(reply.ok()?.ok()?.into_inner())
}
