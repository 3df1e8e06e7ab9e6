//! The model of delegations (docs/design/caching.md). Its OM decides conflicts by the function of the real one.
//!
//! It builds on the results of the other model, and has neither kernels nor clocks: a lease ends at the mount and at the
//! OM in one step. A change takes effect when it is buffered, or executed by the OM. Its result and its effect must be
//! those on the *true tree*, which is the OM's tree with the unsent changes of all sessions that are not evicted. A read
//! must have its result on the true tree at some time during the read.

mod grants;
mod mount;
mod om;
pub(crate) mod scenarios;
mod tree;
mod world;

use self::tree::{Objects, Op};
use self::world::{Action, Fault, World};
use crate::checker::Model;
use crate::rules::{Rule, Rules};
use crate::spec::PROGRAMS;

/// The programs and bounds of a scenario.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    rules: Rules,
    /// One for each mount, and one that calls the OM directly.
    programs: [&'static [Op]; PROGRAMS],
    /// The directories that name the file at the start.
    links: Objects,
    /// Whether mounts request the row of the file while it has several names.
    asks_links: bool,
    budget: Budget,
}

/// How often each disturbance may happen. No request may need one to finish.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Budget {
    /// A mount is silent until its lease has ended.
    pauses: u8,
    /// The first mount pauses for good. Only then may a request need its eviction.
    halts: u8,
    /// An operator evicts the first mount.
    evictions: u8,
    failovers: u8,
    /// A mount closes the file, and so gives up its delegation.
    releases: u8,
    /// A return or a release arrives a second time.
    copies: u8,
    /// A mount reports the unsent writes of the recalled file.
    stalls: u8,
}

impl Model for Config {
    type State = World;
    type Action = Action;
    type Fault = Fault;

    const RULES: &[Rule] = &Rule::DELEGATIONS;

    fn with_rules(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    fn initial(&self) -> World {
        World::new(self)
    }

    fn successors(&self, world: &World, found: impl FnMut(Action, World)) {
        world.successors(self, found);
    }

    fn fault(world: &World) -> Option<Fault> {
        world.fault()
    }

    fn describe(&self, trace: &[Action]) -> Vec<String> {
        let mut world = World::new(self);
        trace
            .iter()
            .map(|action| world.narrate(*action, self))
            .collect()
    }
}
