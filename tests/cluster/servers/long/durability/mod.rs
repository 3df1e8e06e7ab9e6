//! The long tests of [`crate::durability`].

mod prefixes;
mod streams;

use std::cell::RefCell;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::time::Instant;

use ozone_tests::content::{rng, rounds};
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rand::rngs::StdRng;

use prefixes::Prefixes;

use crate::durability::{
    End, Writer, start, start_writers, survive, survive_power_cuts, three_replicas,
};

/// A single writer, so that no other writer's fsync empties the write-back queue.
fn start_mix(dir: &Path, rng: &mut StdRng, acks: &Sender<()>) -> Vec<Writer> {
    let (path, seed, acks) = (dir.join("tree"), rng.random(), acks.clone());
    vec![start(move || Prefixes::run(&path, seed, &acks))]
}

const KILL: End<'static> = ("kill -9", &Cluster::kill9);

#[test]
fn fsynced_data_survives_kill() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    survive(&mut cluster, start_writers, rounds(3), KILL);
}

#[test]
fn replicated_fsynced_data_survives_kill() {
    let mut cluster = Cluster::start(three_replicas());
    survive(&mut cluster, start_writers, rounds(3), KILL);
}

#[test]
fn fsynced_data_survives_kills_during_start() {
    let start = Instant::now();
    let mut cluster = Cluster::start(ClusterOptions::default());
    let ready = start.elapsed();
    let rng = RefCell::new(rng());
    let end = |cluster: &mut Cluster| {
        cluster.kill9();
        for _ in 0..3 {
            let moment = ready.mul_f64(rng.borrow_mut().random_range(0.0..1.0));
            cluster.kill_during_start(moment);
        }
    };
    survive(
        &mut cluster,
        start_writers,
        rounds(3),
        ("kill -9, and three during the start", &end),
    );
}

#[test]
fn fsynced_data_survives_power_cuts() {
    survive_power_cuts(ClusterOptions::single_replica(), start_writers, rounds(3));
}

#[test]
fn a_kill_leaves_a_tree_that_existed() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    survive(&mut cluster, start_mix, rounds(3), KILL);
}

#[test]
fn a_power_cut_leaves_a_tree_that_existed() {
    survive_power_cuts(ClusterOptions::default(), start_mix, rounds(3));
}
