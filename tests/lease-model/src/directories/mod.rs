//! The model of directory delegations (docs/internals/leases.md, section 3).
//!
//! It builds on the results of the other model, and has neither kernels nor clocks: a lease ends at the mount and at the
//! OM in one step. Each operation takes effect at a fixed step: when it is buffered, read from a cache, or executed by the
//! OM. Its result and its effect must be those on the *true tree*, which is the OM's tree with all queued changes.
//! Changes whose lease has ended are late, and take effect when the OM applies them.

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
    /// The steps before the search begins.
    prelude: &'static [Action],
    /// Maximum number of leases that end. Without one, waiting for an expiry is a deadlock.
    pauses: u8,
    /// Maximum number of leader changes.
    failovers: u8,
}

impl Model for Config {
    type State = World;
    type Action = Action;
    type Fault = Fault;

    const RULES: &[Rule] = &Rule::DIRECTORIES;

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
