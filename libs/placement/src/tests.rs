use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::rng::{Rng, SeededRng};
use ozone_model::{DiskClass, Redundancy, Scheme};
use ozone_proto::scm::{BalancerConfig, StorageReport};
use uuid::Uuid;

use crate::balance::{self, Movable, Move, Participant};
use crate::*;

/// The bytes of a replica.
const UNIT: u64 = 1 << 30;
const STRIPES: Redundancy = Redundancy::ErasureCoded(Scheme::RS_3_2);

/// A datanode with one disk. Sizes are replicas.
#[derive(Debug, Clone)]
struct Host {
    location: Location,
    size: u64,
    used: u64,
    ssd: bool,
}

#[derive(Debug, Clone)]
struct Cluster {
    hosts: Vec<Host>,
    redundancy: Redundancy,
    /// The positions of the holders of each container.
    containers: Vec<Vec<usize>>,
}

fn id(at: usize) -> DatanodeId {
    DatanodeId(Uuid::from_u128(at as u128))
}

fn position(id: DatanodeId) -> usize {
    id.0.as_u128() as usize
}

impl Cluster {
    /// Each host has a rack and a size, and is a machine.
    fn of(redundancy: Redundancy, hosts: &[(&str, u64)]) -> Self {
        let mut cluster = Self {
            hosts: Vec::new(),
            redundancy,
            containers: Vec::new(),
        };
        hosts
            .iter()
            .for_each(|(rack, size)| cluster.add(rack, "", *size));
        cluster
    }

    fn add(&mut self, rack: &str, machine: &str, size: u64) {
        let location = Location::new(rack, machine, &self.hosts.len().to_string());
        self.hosts.push(Host {
            location,
            size,
            used: 0,
            ssd: false,
        });
    }

    /// Has up to `most` datanodes in uneven domains. Their sizes differ by a factor of up to 8. A map takes
    /// time by the square of its datanodes, so large ones are rare.
    fn random(most: u64, rng: &dyn Rng) -> Self {
        let wide =
            |data, parity| Redundancy::ErasureCoded(Scheme::new(data, parity, 1 << 20).unwrap());
        let redundancy = [
            Redundancy::THREE,
            Redundancy::THREE,
            STRIPES,
            wide(6, 3),
            wide(10, 4),
        ][rng.below(5) as usize];
        let least = redundancy.nodes() as f64;
        let count = (least * (most as f64 / least).powf((rng.below(101) as f64 / 100.0).powi(4)))
            .round() as u64;
        let (zones, racks, crowded) = (
            1 + rng.below(4),
            1 + rng.below(1 + count / 8),
            rng.below(4) == 0,
        );
        let mut cluster = Self::of(redundancy, &[]);
        for _ in 0..count {
            let rack = format!("/{}/{}", rng.below(zones), rng.below(racks));
            let machine = if crowded {
                rng.below(3).to_string()
            } else {
                String::new()
            };
            cluster.add(
                &rack,
                &machine,
                if count > 100 { 10 } else { 40 } << rng.below(4),
            );
        }
        cluster
    }

    fn map(&self) -> Arc<Map> {
        self.map_after(Rules::default())
    }

    fn map_after(&self, earlier: Rules) -> Arc<Map> {
        let disks = Vec::from_iter(self.hosts.iter().map(|it| StorageReport {
            capacity: it.size * UNIT,
            used: it.used * UNIT,
            remaining: (it.size - it.used) * UNIT,
            ssd: it.ssd,
            ..StorageReport::default()
        }));
        let datanode = |(at, disks)| Datanode {
            id: id(at),
            location: Location::clone(&self.hosts[at].location),
            disks,
        };
        Arc::new(Map::after(
            earlier,
            disks
                .chunks(1)
                .enumerate()
                .map(|it: (usize, _)| datanode(it))
                .collect(),
        ))
    }

    fn rule(&self) -> Rule {
        self.map().rules().of(self.redundancy)
    }

    fn limits(&self) -> [usize; 3] {
        Level::ALL.map(|level| self.rule().limit(level))
    }

    fn places(&self, holders: &[usize]) -> Vec<Place> {
        holders
            .iter()
            .map(|at| self.hosts[*at].location.place())
            .collect()
    }

    /// Returns the containers that are said to fit.
    fn announced(&self) -> u64 {
        let usable = self.map().usable(self.redundancy.on(DiskClass::Disk));
        (usable.available as f64 / (UNIT * self.redundancy.min_readable() as u64) as f64).round()
            as u64
    }

    /// Writes up to `most` containers, until the next one would break the rule. Datanodes report after each tenth of them,
    /// and when they are full.
    fn fill(&mut self, most: u64, class: DiskClass, rng: &dyn Rng) {
        let (rule, period) = (self.rule(), self.announced() / 10 + 1);
        let mut placer = None;
        for n in 0..most {
            if n % period == 0 || placer.is_none() {
                placer = Placer::with_room(&self.map(), self.redundancy.on(class), &|_| true);
            }
            let Some(drawn) = placer
                .as_ref()
                .and_then(|it| it.draw(&|_, share| share, rng))
            else {
                return;
            };
            let holders = Vec::from_iter(drawn.into_iter().map(position));
            assert_eq!(BTreeSet::from_iter(&holders).len(), self.redundancy.nodes());
            if !rule.allows(&self.places(&holders)) {
                return;
            }
            for at in &holders {
                let host = &mut self.hosts[*at];
                host.used += 1;
                placer.take_if(|_| host.used == host.size);
            }
            self.containers.push(holders);
        }
    }

    /// Returns the most containers that fit under the rule, by a search that shares nothing with the crate's. `n` fit if the
    /// maximum flow through the tree of domains has a replica for each holder.
    fn optimum(&self) -> u64 {
        let limits = self.limits();
        let fit = |n: &u64| {
            let names =
                |it: &Host| Vec::from(Level::ALL.map(|level| it.location.name(level).to_owned()));
            let mut flows =
                Vec::from_iter(self.hosts.iter().map(|it| (names(it), it.size.min(*n))));
            for depth in [3, 2, 1] {
                let mut sums = BTreeMap::<Vec<String>, u64>::new();
                for (names, flow) in flows {
                    *sums.entry(names[..depth].to_vec()).or_default() += flow;
                }
                flows = sums
                    .into_iter()
                    .map(|(names, sum)| (names, sum.min(limits[depth - 1] as u64 * n)))
                    .collect();
            }
            flows.iter().map(|it| it.1).sum::<u64>() >= self.redundancy.nodes() as u64 * n
        };
        Vec::from_iter(1..=self.hosts.iter().map(|it| it.size).sum()).partition_point(fit) as u64
    }

    fn participants(&self) -> Vec<Participant> {
        let participant = |(at, it): (usize, &Host)| Participant {
            id: id(at),
            place: it.location.place(),
            used: it.used * UNIT,
            size: it.size * UNIT,
            free: (it.size - it.used) * UNIT,
        };
        self.hosts.iter().enumerate().map(participant).collect()
    }

    /// Returns the moves of an iteration, and the number of datanodes whose containers were listed.
    fn plan(&self, config: &BalancerConfig) -> (BTreeMap<ContainerId, Move>, usize) {
        let (rule, listings, mut held) = (
            self.rule(),
            Cell::new(0),
            vec![Vec::new(); self.hosts.len()],
        );
        for (n, holders) in self.containers.iter().enumerate() {
            holders.iter().for_each(|at| held[*at].push(n));
        }
        let nodes = self.participants();
        let movable = |source| {
            listings.set(listings.get() + 1);
            let of = |n: &usize| {
                let holders = Vec::from_iter(self.containers[*n].iter().copied().map(id));
                let others = holders
                    .iter()
                    .filter(|it| **it != source)
                    .map(|it| nodes[position(*it)].place)
                    .collect();
                Movable {
                    id: ContainerId(*n as u64),
                    bytes: UNIT,
                    is_open: false,
                    rule,
                    holders,
                    others,
                }
            };
            held[position(source)].iter().map(of).collect()
        };
        (
            balance::plan(nodes.clone(), config, &movable),
            listings.get(),
        )
    }

    /// Runs iterations until one has no moves, checks the limits of each, and returns the number of moves.
    fn balance(&mut self, config: &BalancerConfig) -> u64 {
        let mut total = 0;
        for _ in 0..200 {
            let (moves, mut moved) = (self.plan(config).0, BTreeMap::<_, u64>::new());
            if moves.is_empty() {
                return total;
            }
            assert!(moves.len() as u64 * UNIT <= config.max_bytes);
            total += moves.len() as u64;
            for (container, it) in moves {
                let (source, target, n) = (
                    position(it.source),
                    position(it.target),
                    container.0 as usize,
                );
                let spread = |all: &Self| {
                    Level::ALL.map(|level| {
                        let places = all.places(&all.containers[n]);
                        places.iter().map(|it| it.neighbours(&places, level)).max()
                    })
                };
                let before = spread(self);
                assert!(!self.containers[n].contains(&target));
                *self.containers[n]
                    .iter_mut()
                    .find(|it| **it == source)
                    .unwrap() = target;
                assert!(
                    spread(self)
                        .iter()
                        .zip(&before)
                        .all(|(after, before)| after <= before)
                );
                self.hosts[source].used -= 1;
                self.hosts[target].used += 1;
                for (at, limit) in [
                    (source, config.max_bytes_leaving),
                    (target, config.max_bytes_entering),
                ] {
                    *moved.entry(at).or_default() += UNIT;
                    assert!(moved[&at] <= limit);
                }
            }
        }
        panic!("the run does not end");
    }
}

fn automatic() -> BalancerConfig {
    BalancerConfig {
        automatic: true,
        max_datanodes_percent: 100,
        max_bytes: u64::MAX,
        max_bytes_entering: 100 * UNIT,
        max_bytes_leaving: 50 * UNIT,
        ..BalancerConfig::default()
    }
}

/// Checks how far a random map fills, and how much moves to a new host when it is half full.
fn check_random_map(seed: u64, most: u64) {
    let rng = SeededRng::new(seed);
    let mut cluster = Cluster::random(most, &rng);
    let (announced, optimum) = (cluster.announced(), cluster.optimum());
    let mut grown = cluster.clone();
    cluster.fill(u64::MAX, DiskClass::Disk, &rng);
    let stored = cluster.containers.len() as u64;
    assert!(
        stored <= optimum && 10 * stored >= 9 * optimum,
        "seed {seed}: {stored} of {optimum} fit"
    );
    assert!(
        10 * announced.abs_diff(stored) <= stored,
        "seed {seed}: {stored} fit, {announced} were announced"
    );

    for holders in &cluster.containers[..cluster.containers.len() / 2] {
        holders.iter().for_each(|at| grown.hosts[*at].used += 1);
        grown.containers.push(holders.clone());
    }
    grown.balance(&automatic());
    let rack = grown.hosts[0].location.name(Level::Rack).to_owned();
    grown.add(&rack, "", 320);
    let moved = grown.balance(&automatic());

    // Within a rack, no move harms the spread. So the new host has all containers of each neighbour, or 0.9 of its
    // utilization, up to half a replica on each side.
    let new = grown.hosts.last().unwrap();
    let hosts = grown.hosts.iter();
    for old in hosts.filter(|it| it.location.name(Level::Rack) == rack) {
        assert!(
            new.used >= old.used
                || 10 * (2 * new.used + 1) * old.size >= 9 * (2 * old.used - 1) * new.size,
            "seed {seed}: {new:?} lacks its share beside {old:?}"
        );
    }
    let necessary = new.used;
    assert!(
        10 * moved <= 13 * necessary,
        "seed {seed}: {moved} moves, of which {necessary} filled the new host"
    );
}

#[test]
fn small_random_maps_fill_as_announced_and_move_little() {
    (0..100).for_each(|seed| check_random_map(seed, 40));
}

#[test]
#[ignore = "long: make soak"]
fn large_random_maps_fill_as_announced_and_move_little() {
    (0..1000).for_each(|seed| check_random_map(seed, 1000));
}

#[test]
fn a_rule_survives_the_loss_of_a_domain_wherever_that_is_possible() {
    let limits = |redundancy, racks: &str| {
        Cluster::of(
            redundancy,
            &Vec::from_iter(racks.split(' ').map(|it| (it, 100))),
        )
        .limits()
    };
    assert_eq!(limits(Redundancy::THREE, "/r /r /r"), [3, 3, 1]);
    assert_eq!(limits(Redundancy::THREE, "/a/1 /a/2 /a/3 /b/1"), [2, 1, 1]);
    assert_eq!(
        limits(Redundancy::THREE, "/a/1 /a/1 /b/1 /b/1 /c/1"),
        [1, 1, 1]
    );
    assert_eq!(limits(STRIPES, "/a/1 /a/1 /b/1 /b/1 /c/1"), [2, 2, 1]);
    let uneven = Cluster::of(
        Redundancy::THREE,
        &[("/a/1", 900), ("/a/1", 900), ("/a/1", 900), ("/b/1", 10)],
    );
    assert_eq!((uneven.limits()[0], uneven.announced()), (2, 10));
}

#[test]
fn datanodes_of_one_machine_share_a_container_only_without_an_alternative() {
    let mut cluster = Cluster::of(Redundancy::THREE, &[]);
    (0..3).for_each(|_| cluster.add("/r", "a", 100));
    assert_eq!((cluster.limits()[2], cluster.announced()), (3, 100));
    ["b", "c"]
        .into_iter()
        .for_each(|machine| cluster.add("/r", machine, 100));
    assert_eq!((cluster.limits()[2], cluster.announced()), (1, 100));
}

#[test]
fn the_first_host_of_a_zone_does_not_have_to_hold_more_than_its_size() {
    let mut cluster = Cluster::of(Redundancy::THREE, &[("/a/1", 900); 3]);
    cluster.fill(500, DiskClass::Disk, &SeededRng::new(1));
    cluster.add("/b/1", "", 100);
    assert_eq!(cluster.limits()[0], 3);
    let loose = cluster.map().rules();
    cluster.add("/b/1", "", 420);
    let limit = |cluster: &Cluster, earlier| {
        cluster
            .map_after(earlier)
            .rules()
            .of(Redundancy::THREE)
            .limit(Level::Zone)
    };
    assert_eq!(
        [cluster.map().rules(), loose].map(|it| limit(&cluster, it)),
        [2, 3],
        "the data just fits"
    );
    cluster.add("/b/1", "", 80);
    assert_eq!(limit(&cluster, loose), 2);
}

#[test]
fn the_named_disks_free_the_stranded_space() {
    let mut cluster = Cluster::of(Redundancy::THREE, &[("/r", 400), ("/r", 400), ("/r", 64)]);
    let (map, policy) = (cluster.map(), Redundancy::THREE.on(DiskClass::Disk));
    assert_eq!(
        (cluster.announced(), map.usable(policy).stranded / UNIT),
        (64, 672)
    );
    let (disks, fits) = map.additions(policy);
    assert_eq!(
        Vec::from_iter(disks.iter().map(|it| (it.0.id, it.1 / UNIT))),
        [(id(2), 336)]
    );
    cluster.hosts[2].size += 336;
    assert_eq!((cluster.announced(), fits / UNIT), (400, 400));
}

#[test]
fn a_class_takes_its_data_until_it_is_full() {
    let mut cluster = Cluster::of(
        Redundancy::THREE,
        &[
            ("/r", 10),
            ("/r", 10),
            ("/r", 10),
            ("/r", 50),
            ("/r", 50),
            ("/r", 50),
        ],
    );
    cluster.hosts[..3].iter_mut().for_each(|it| it.ssd = true);
    let usable = |class| cluster.map().usable(Redundancy::THREE.on(class)).available / UNIT;
    assert_eq!(DiskClass::ALL.map(usable), [50, 10]);
    cluster.fill(15, DiskClass::Ssd, &SeededRng::new(1));
    assert_eq!(
        Vec::from_iter(cluster.hosts.iter().map(|it| it.used)),
        [10, 10, 10, 5, 5, 5]
    );
}

/// Three datanodes that are 80 % full, and two empty ones, one of them larger.
fn lopsided(last_rack: &str) -> (Cluster, BalancerConfig) {
    let mut cluster = Cluster::of(Redundancy::THREE, &[("/a", 50), ("/b", 50), ("/c", 50)]);
    cluster.fill(40, DiskClass::Disk, &SeededRng::new(1));
    cluster.add("/d", "", 50);
    cluster.add(last_rack, "", 100);
    let config = BalancerConfig {
        threshold: 5.0,
        max_datanodes_percent: 100,
        max_bytes: 10 * UNIT,
        max_bytes_entering: 5 * UNIT,
        max_bytes_leaving: 3 * UNIT,
        ..BalancerConfig::default()
    };
    (cluster, config)
}

#[test]
fn iterations_keep_their_limits_and_end_balanced() {
    let (mut cluster, config) = lopsided("/e");
    cluster.balance(&config);
    assert!(
        balance::is_balanced(&cluster.participants(), 5.0),
        "{:?}",
        cluster.hosts
    );
}

#[test]
fn a_run_ends_although_the_racks_allow_no_balance() {
    let (mut cluster, config) = lopsided("/a");
    cluster.balance(&BalancerConfig {
        threshold: 0.0,
        ..config
    });
    assert!(!balance::is_balanced(&cluster.participants(), 5.0));
}

#[test]
fn an_automatic_run_fills_hosts_in_proportion_to_their_size() {
    let mut cluster = lopsided("/e").0;
    cluster.balance(&automatic());
    let percents = Vec::from_iter(cluster.hosts.iter().map(|it| 100 * it.used / it.size));
    assert!(
        percents.iter().all(|it| (35..=45).contains(it)),
        "{percents:?}"
    );
}

#[test]
fn a_small_share_of_datanodes_still_allows_one_pair() {
    let (cluster, config) = lopsided("/e");
    let (moves, listings) = cluster.plan(&BalancerConfig {
        max_datanodes_percent: 1,
        ..config
    });
    let pairs = BTreeSet::from_iter(moves.values().map(|it| (it.source, it.target)));
    assert_eq!((pairs.len(), listings), (1, 1));
}

#[test]
fn the_first_iteration_estimates_the_bytes_of_the_whole_run() {
    let (mut cluster, mut config) = lopsided("/e");
    config.automatic = true;
    let moves = cluster.plan(&config).0;
    let estimate =
        moves.len() as u64 + balance::later_bytes(&cluster.participants(), &moves) / UNIT;
    let moved = cluster.balance(&config);
    assert!(
        10 * estimate.abs_diff(moved) <= moved,
        "{moved} moves, {estimate} were estimated"
    );
}
