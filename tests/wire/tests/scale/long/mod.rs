//! The tests that `make test` leaves to `make long-test`.

mod fleet;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ozone_config::Config;
use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::scm_block_location_request::Body as Query;
use ozone_proto::hdds::block::scm_block_location_response::Body as Answer;
use ozone_proto::hdds::block::{AllocateScmBlockRequestProto, ScmBlockLocationRequest, Type};
use ozone_proto::hdds::{ReplicationFactor, ReplicationType};
use ozone_proto::monitor::InspectRequest;
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_proto::scm::{GetContainerReportRequest, ReplicaState, StatusRequest, StatusResponse};
use ozone_tests::memory::{peak_kib, resident_kib};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use self::fleet::{Fleet, full_replica, number, replica};

struct Site {
    runtime: Runtime,
    cluster: Daemons,
    fleet: Arc<Fleet>,
    admin: ScmAdminServiceClient<Channel>,
    /// The number of closed containers at the start.
    closed: u64,
    timeout: Duration,
}

impl Site {
    /// Returns a cluster with about `each` containers on each datanode, whose SCM is stopped.
    fn prepare(
        datanodes: usize,
        each: u64,
        heartbeat: Duration,
        properties: &[(&'static str, &'static str)],
    ) -> Self {
        let mut cluster = Daemons::new(DaemonOptions {
            datanodes: 0,
            properties: [&[("hdds.heartbeat.interval", "3s")], properties].concat(),
            ..DaemonOptions::default()
        });
        cluster.succeed(&["scm", "--init"]);
        cluster.start_one(Daemon::Scm);
        let runtime = Runtime::new().unwrap();
        let (fleet, admin) = runtime.block_on(async {
            let admin = Channel::from_shared(format!(
                "http://{}",
                cluster.property("ozone.scm.client.address")
            ));
            let admin = ScmAdminServiceClient::new(admin.unwrap().connect_lazy());
            (
                Fleet::start(
                    cluster.property("ozone.scm.datanode.address"),
                    datanodes,
                    heartbeat,
                ),
                admin.max_decoding_message_size(ozone_rpc::MAX_MESSAGE),
            )
        });
        let closed = datanodes as u64 * each / 3;
        let timeout = Duration::from_secs(120 + each / 20);
        let mut site = Self {
            runtime,
            cluster,
            fleet,
            admin,
            closed,
            timeout,
        };
        site.wait("open pipelines on all datanodes", || {
            let pipelines = site.status()?.pipelines;
            let threes = pipelines
                .iter()
                .filter(|it| it.members.len() == 3 && it.state().as_str_name() == "PIPELINE_OPEN");
            let members: BTreeSet<_> = threes
                .flat_map(|it| &it.members)
                .map(|it| it.uuid())
                .collect();
            Some(
                members.len() == datanodes
                    && pipelines
                        .iter()
                        .all(|it| it.state().as_str_name() != "PIPELINE_ALLOCATED"),
            )
        });
        site.cluster.stop(Daemon::Scm);
        let pairs = site.cluster.properties().iter();
        let config =
            Config::from_pairs(pairs.map(|(key, value)| (key.as_str(), value.as_str()))).unwrap();
        ozone_scm::add_synthetic_containers(
            &config,
            closed,
            &full_replica(),
            |id, pipeline, members| {
                let container = (id.get().cast_signed(), pipeline);
                for member in members {
                    let mut node = site.fleet.node(number(*member));
                    if id.get() <= closed {
                        node.closed.push(container);
                    } else {
                        let mut open = replica(container);
                        open.set_state(ReplicaState::ReplicaOpen);
                        node.written.push(open);
                    }
                }
            },
        )
        .unwrap();
        site
    }

    fn wait(&self, what: &str, holds: impl Fn() -> Option<bool>) {
        wait_for(self.timeout, || match holds() {
            Some(true) => Ok(()),
            _ => {
                // Frequent questions would distort the measurement of a large cluster.
                sleep(Duration::from_micros(self.closed / 10));
                Err(format!("waiting for {what}"))
            }
        });
    }

    fn status(&self) -> Option<StatusResponse> {
        let status = self
            .runtime
            .block_on(self.admin.clone().status(StatusRequest::default()));
        Some(status.ok()?.into_inner())
    }

    /// Returns the number of containers in each state and health.
    fn counts(&self) -> Option<BTreeMap<String, u64>> {
        let report = self.runtime.block_on(
            self.admin
                .clone()
                .get_container_report(GetContainerReportRequest::default()),
        );
        let groups = report.ok()?.into_inner().groups.into_iter();
        groups
            .map(|it| Some((it.name, it.containers?.count)))
            .collect()
    }

    fn wait_for_log(&self, from: usize, text: &str, times: usize) {
        self.wait(text, || {
            Some(self.cluster.log(Daemon::Scm)[from..].matches(text).count() >= times)
        });
    }

    fn wait_until_healthy(&self) {
        self.wait("healthy containers", || {
            let counts = self.counts()?;
            let healthy = *counts.get("HEALTHY")?;
            Some(healthy >= self.closed && healthy == counts["CLOSED"])
        });
    }

    fn cpu_seconds(&self) -> f64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.cluster.pid(Daemon::Scm)))
            .unwrap();
        let ticks = stat.split(' ').skip(13).take(2);
        ticks.map(|it| it.parse::<f64>().unwrap()).sum::<f64>() / 100.0
    }
}

impl Site {
    /// Allocates `count` single blocks, as an OM does. Returns the members of their pipelines.
    fn allocate(&self, count: usize) -> BTreeSet<String> {
        let address = self.cluster.property("ozone.scm.block.client.address");
        let request = ScmBlockLocationRequest {
            cmd_type: Type::AllocateScmBlock.into(),
            body: Some(Query::AllocateScmBlockRequest(
                AllocateScmBlockRequestProto {
                    size: 1 << 20,
                    num_blocks: 1,
                    r#type: ReplicationType::Ratis.into(),
                    factor: Some(ReplicationFactor::Three.into()),
                    owner: "om".to_owned(),
                    ..Default::default()
                },
            )),
            ..Default::default()
        };
        self.runtime.block_on(async {
            let scm = ScmBlockLocationProtocolServiceClient::connect(format!("http://{address}"));
            let (mut scm, mut members) = (scm.await.unwrap(), BTreeSet::new());
            for _ in 0..count {
                let reply = scm.send(request.clone()).await.unwrap().into_inner();
                let Some(Answer::AllocateScmBlockResponse(mut allocated)) = reply.body else {
                    panic!("{reply:?}")
                };
                let pipeline = allocated.blocks.remove(0).pipeline.unwrap();
                members.extend(pipeline.members.iter().map(|it| it.uuid().to_owned()));
            }
            members
        })
    }
}

#[test]
fn single_blocks_reach_all_datanodes_of_a_cluster_with_more_pipelines_than_a_request_sees() {
    let mut site = Site::prepare(60, 3, Duration::from_millis(500), &[]);
    site.cluster.start_one(Daemon::Scm);
    site.wait_until_healthy();
    let pipelines = site.status().unwrap().pipelines;
    assert!(pipelines.iter().filter(|it| it.members.len() == 3).count() > 32);
    site.wait("all datanodes", || Some(site.allocate(400).len() == 60));
}

const DEATH: &str = "health=DEAD";
const ALLOCATIONS: usize = 10_000;

#[test]
fn dead_datanodes_are_rebuilt_from_many_peers_and_last_copies_go_first() {
    let properties = [
        ("ozone.scm.pipeline.rotation.containers", "16"),
        ("ozone.scm.stale.node.interval", "9s"),
        ("hdds.scm.replication.datanode.replication.limit", "2"),
        ("hdds.scm.replication.thread.interval", "1d"),
    ];
    let mut site = Site::prepare(24, 300, Duration::from_millis(500), &properties);
    site.cluster.start_one(Daemon::Scm);
    site.wait_until_healthy();
    site.cluster
        .succeed(&["admin", "replicationmanager", "stop"]);

    let held = |n| -> BTreeSet<i64> { site.fleet.node(n).closed.iter().map(|it| it.0).collect() };
    let partner = (1..24)
        .max_by_key(|n| (&held(0) & &held(*n)).len())
        .unwrap();
    let (endangered, affected) = (&held(0) & &held(partner), &held(0) | &held(partner));
    for n in [0, partner] {
        site.fleet.node(n).is_dead = true;
    }
    site.wait_for_log(0, DEATH, 2);
    site.wait("the count of the affected containers", || {
        Some(*site.counts()?.get("UNDER_REPLICATED")? >= affected.len() as u64)
    });
    site.cluster
        .succeed(&["admin", "replicationmanager", "start"]);
    site.wait_until_healthy();

    let orders = site.fleet.orders();
    assert!(orders.len() > 16, "{} sources", orders.len());
    let mut last_copies = 0;
    for own in orders
        .iter()
        .filter(|own| own.iter().any(|id| endangered.contains(id)))
    {
        last_copies += own
            .iter()
            .take_while(|id| endangered.contains(*id))
            .collect::<BTreeSet<_>>()
            .len();
    }
    assert!(
        last_copies >= endangered.len(),
        "{endangered:?} in {orders:?}"
    );

    // The running SCM rotates pipelines too.
    let sets = || -> Option<BTreeSet<BTreeSet<String>>> {
        let pipelines = site.status()?.pipelines.into_iter();
        let open = pipelines.filter(|it| it.state().as_str_name() == "PIPELINE_OPEN");
        Some(
            open.map(|it| it.members.iter().map(|it| it.uuid().to_owned()).collect())
                .collect(),
        )
    };
    let before = sets().unwrap();
    site.wait("pipelines with other members", || {
        site.cluster.ozone(&["admin", "container", "create"]);
        let has_rotated = site.cluster.log(Daemon::Scm).contains("get other partners");
        Some(has_rotated && sets()?.difference(&before).count() >= 2)
    });
}

/// Returns the time of day, in seconds, of the first line with `text`, and the log from that line on.
fn find_line<'a>(log: &'a str, text: &str) -> (f64, &'a str) {
    let start = log[..log.find(text).unwrap()]
        .rfind('\n')
        .map_or(0, |at| at + 1);
    let time = log[start..].split(['T', 'Z']).nth(1).unwrap();
    (
        time.split(':')
            .fold(0.0, |sum, part| sum * 60.0 + part.parse::<f64>().unwrap()),
        &log[start..],
    )
}

fn measure(datanodes: usize, each: u64) -> String {
    let properties = [
        ("ozone.scm.stale.node.interval", "60s"),
        ("ozone.scm.dead.node.interval", "70s"),
        ("ozone.scm.heartbeat.thread.interval", "3s"),
    ];
    eprintln!("{datanodes} datanodes: writing the database");
    let mut site = Site::prepare(datanodes, each, Duration::from_secs(3), &properties);
    eprintln!("{datanodes} datanodes: restarting SCM");
    let (from, began) = (site.cluster.log(Daemon::Scm).len(), Instant::now());
    site.cluster.spawn(Daemon::Scm);
    site.wait_for_log(from, "left safe mode", 1);
    let restart = began.elapsed().as_secs_f64();
    site.wait_for_log(from, "datanode registered", datanodes);
    site.wait_for_log(from, "checked the replicas of all containers", 1);
    site.wait_until_healthy();
    let replica_us = site.cpu_seconds() * 1e6 / (3 * site.closed) as f64;
    eprintln!(
        "{datanodes} datanodes: all healthy after {:.0?}",
        began.elapsed()
    );

    // Datanodes that have just registered send more heartbeats.
    sleep(Duration::from_secs(20));
    let (cpu, began) = (site.cpu_seconds(), Instant::now());
    for _ in 0..12 {
        site.runtime
            .block_on(site.admin.inspect(InspectRequest::default()))
            .unwrap();
        sleep(Duration::from_secs(5));
    }
    let cores = (site.cpu_seconds() - cpu) / began.elapsed().as_secs_f64();
    let heartbeat_us = cores * 3e6 / datanodes as f64;
    // The first allocations create containers.
    site.allocate(ALLOCATIONS);
    let (cpu, began) = (site.cpu_seconds(), Instant::now());
    site.allocate(ALLOCATIONS);
    let seconds = site.cpu_seconds() - cpu - cores * began.elapsed().as_secs_f64();
    let allocation_us = seconds * 1e6 / ALLOCATIONS as f64;
    eprintln!("{datanodes} datanodes: {cores:.2} cores; ending one");

    assert!(
        site.fleet.orders().is_empty(),
        "the restart has caused copies"
    );
    let from = site.cluster.log(Daemon::Scm).len();
    site.fleet.node(0).is_dead = true;
    let awaited = site.fleet.node(0).closed.len().min(1000 + 10 * datanodes);
    site.wait("copies", || {
        Some(site.fleet.orders().concat().len() >= awaited)
    });
    let log = site.cluster.log(Daemon::Scm);
    let (died, rest) = find_line(&log[from..], DEATH);
    // The datanode's open containers may be repaired before its death.
    let order = rest.lines().find(|line| {
        let fields = line.split("scheduled replication task container=").nth(1);
        let id = fields.and_then(|it| it.split(' ').next()?.parse::<u64>().ok());
        id.is_some_and(|id| id <= site.closed)
    });
    let first_order = (find_line(order.unwrap(), "scheduled").0 - died).rem_euclid(86_400.0);
    let pid = site.cluster.pid(Daemon::Scm);
    format!(
        "| {datanodes} | {} | {} MiB | {} MiB | {cores:.3} | {restart:.1} s | {first_order:.2} s | {} \
         | {replica_us:.1} | {heartbeat_us:.0} | {allocation_us:.0} |",
        site.closed,
        resident_kib(pid) >> 10,
        peak_kib(pid) >> 10,
        site.fleet.orders().len()
    )
}

#[test]
#[ignore = "a measurement that takes a quarter of an hour and 6 GiB"]
fn print_the_costs_of_scm_by_the_number_of_datanodes() {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let each = variable("CONTAINERS", "40000").parse().unwrap();
    let sizes = variable("DATANODES", "10,100,1000");
    ozone_common::descriptors::raise_limit().unwrap();
    let rows: Vec<_> = sizes
        .split(',')
        .map(|size| measure(size.parse().unwrap(), each))
        .collect();
    println!(
        "| datanodes | containers | memory | peak | cores for heartbeats | restart | first order | sources \
         | µs for a replica | a heartbeat | an allocation |"
    );
    println!("|{}\n{}", "---|".repeat(11), rows.join("\n"));
}
