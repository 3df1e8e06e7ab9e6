//! Chooses the workload and the faults of each round.

use std::time::Duration;

use ozone_tests::Daemon;
use ozone_tests::content::number;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::long::fixture::{Fault, Target};
use crate::long::workloads::Workload;

/// The longest silence of a mount that must not lead to its eviction.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(20);
/// A name that occurs twice is drawn twice as often. `suspend-mount` is a long stop, and `hang-mount` lasts beyond an
/// eviction. A run without options lacks the last one.
const FAULTS: [&str; 13] = [
    "none",
    "none",
    "stop-mount",
    "stop-mount",
    "suspend-mount",
    "kill-mount",
    "stop-om",
    "kill-om",
    "stop-scm",
    "kill-scm",
    "stop-datanode",
    "kill-datanode",
    "hang-mount",
];

#[derive(Debug)]
pub(crate) struct Plan<F> {
    pub(crate) workload: Workload,
    /// This mount works alone until the faults begin, so that it gets the delegations and buffers.
    pub(crate) alone: Option<usize>,
    pub(crate) faults: Vec<F>,
    pub(crate) outage: Duration,
}

/// Deals all its cards in random order before it repeats one, so that a short run has each.
pub(crate) struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Copy + std::fmt::Debug> Deck<T> {
    /// The cards that the environment variable lists, or all of them.
    pub(crate) fn selected(variable: &str, cards: &[T]) -> Self {
        let named = |name: &str| {
            let found = cards.iter().find(|card| {
                format!("{card:?}")
                    .trim_matches('"')
                    .eq_ignore_ascii_case(name)
            });
            *found.unwrap_or_else(|| panic!("{variable}: {name} is none of {cards:?}"))
        };
        let all = std::env::var(variable)
            .map_or(cards.to_vec(), |list| list.split(',').map(named).collect());
        Self {
            all,
            left: Vec::new(),
        }
    }

    pub(crate) fn draw(&mut self, rng: &mut StdRng) -> T {
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
            self.left.shuffle(rng);
        }
        self.left.pop().unwrap()
    }

    pub(crate) fn cards(&self) -> &[T] {
        &self.all
    }
}

pub(crate) struct Planner {
    workloads: Deck<Workload>,
    faults: Deck<&'static str>,
    mounts: usize,
    is_long: bool,
}

impl Planner {
    pub(crate) fn from_environment(mounts: usize) -> Self {
        let is_long = number("MINUTES", 0) > 0;
        let is_quick = !is_long && std::env::var_os("FAULTS").is_none();
        Self {
            workloads: Deck::selected("WORKLOADS", &Workload::ALL),
            faults: Deck::selected("FAULTS", &FAULTS[..FAULTS.len() - usize::from(is_quick)]),
            mounts,
            is_long,
        }
    }

    /// The number of rounds after which each workload and each fault has occurred.
    pub(crate) fn covering_rounds(&self) -> usize {
        self.workloads.cards().len().max(self.faults.cards().len())
    }

    pub(crate) fn includes(&self, workload: Workload) -> bool {
        self.workloads.cards().contains(&workload)
    }

    pub(crate) fn plan(&mut self, rng: &mut StdRng) -> Plan<Fault> {
        let (name, mount) = (self.faults.draw(rng), rng.random_range(0..self.mounts));
        let mut faults = Vec::from_iter(fault(name, mount, rng));
        if !faults.is_empty() && rng.random_bool(0.3) {
            let second = fault(self.faults.all.choose(rng).unwrap(), mount, rng);
            faults.extend(second.filter(|second| second.target() != faults[0].target()));
        }
        let outage = match name {
            "none" => Duration::from_millis(600),
            "suspend-mount" if self.is_long => rng.random_range(MAX_SILENCE / 4..=MAX_SILENCE),
            "suspend-mount" => Duration::from_secs(13),
            "hang-mount" => 2 * MAX_SILENCE,
            _ => Duration::from_millis(rng.random_range(500..3500)),
        };
        Plan {
            workload: self.workloads.draw(rng),
            alone: rng
                .random_bool(if name.ends_with("mount") { 0.6 } else { 0.3 })
                .then_some(mount),
            faults,
            outage,
        }
    }
}

fn fault(name: &str, mount: usize, rng: &mut StdRng) -> Option<Fault> {
    let (action, target) = name.split_once('-')?;
    let target = match target {
        "mount" => Target::Mount(mount),
        "om" => Target::Server(Daemon::Om),
        "scm" => Target::Server(Daemon::Scm),
        _ => Target::Server(Daemon::Datanode(rng.random_range(1..=3))),
    };
    Some(match action {
        "kill" => Fault::Kill(target),
        "hang" => Fault::Hang(mount),
        _ => Fault::Stop(target),
    })
}
