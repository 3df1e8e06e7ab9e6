//! The programs of a round. Its directory starts with the directories `p` and `q`, and the empty file `file`.

mod appends;
mod cells;
mod claims;
mod locks;
mod names;
mod orphans;
pub(super) mod outputs;

use std::time::Duration;

use futures::future::join_all;
use libc::{O_DIRECTORY, O_RDWR};

use super::program::Program;
use super::round::Round;
use crate::fuse::Result;
use crate::kernel::pick;
use crate::plan::{Feature, Plan};

/// The wait after a round that could not begin, because its first mount is dead.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
pub(super) enum Workload {
    Names,
    Holders,
    Claims,
    Appends,
    Log,
    Flock,
    Fcntl,
    Records,
    Strides,
    Unlinks,
    Replacements,
    Outputs,
}

impl Workload {
    pub(super) fn choose(plan: &Plan) -> Self {
        use Workload::*;
        // A crash sets aside overwrites that others have read, and leaves files that S3 lacks. The checker has no such steps.
        if plan.has(Feature::MountedObjects) && plan.crashes_mounts() {
            return Outputs;
        }
        if plan.has(Feature::OnlyUnlinks) {
            return Unlinks;
        }
        if plan.has(Feature::OnlyReplacements) {
            return Replacements;
        }
        if plan.has(Feature::OnlyReaders) {
            return pick(&[Log, Strides]);
        }
        pick(&[
            Names,
            Holders,
            Claims,
            Appends,
            Log,
            pick(&[Flock, Fcntl]),
            Records,
            Strides,
            Unlinks,
            Unlinks,
            Replacements,
        ])
    }

    pub(super) async fn run(self, mut programs: Vec<Program<'_>>) {
        let first = &programs[0];
        if first
            .attempt("prepare", Box::pin(prepare(first)))
            .await
            .is_none()
        {
            return tokio::time::sleep(RETRY_DELAY).await;
        }
        join_all(programs.iter_mut().map(async |program| {
            program.enter().await?;
            match self {
                Self::Names => Box::pin(names::share(program)).await,
                Self::Holders => Box::pin(names::hold(program)).await,
                Self::Claims => Box::pin(claims::run(program)).await,
                Self::Appends => Box::pin(appends::share(program)).await,
                Self::Log => Box::pin(appends::log(program)).await,
                Self::Records => Box::pin(cells::update(program)).await,
                Self::Strides => Box::pin(cells::stride(program)).await,
                Self::Flock | Self::Fcntl => {
                    Box::pin(locks::run(program, matches!(self, Self::Flock))).await
                }
                Self::Outputs => Box::pin(outputs::run(program)).await,
                Self::Unlinks => Box::pin(orphans::unlink(program)).await,
                Self::Replacements => Box::pin(orphans::replace(program)).await,
            }
        }))
        .await;
    }

    /// Adds the final state to the history, as a client without a mount reads it.
    pub(super) async fn observe_stored(self, round: &Round) {
        match self {
            Self::Names | Self::Holders => names::observe_stored(round).await,
            Self::Appends | Self::Log => appends::observe_stored(round).await,
            Self::Records | Self::Strides => cells::observe_stored(round).await,
            Self::Flock | Self::Fcntl => locks::observe_stored(round).await,
            Self::Outputs => outputs::verify(round).await,
            Self::Claims | Self::Unlinks | Self::Replacements => {}
        }
    }
}

async fn prepare(program: &Program<'_>) -> Result<()> {
    let (thread, dir) = (&program.thread, program.round.dir());
    for suffix in ["", "/p", "/q"] {
        thread.mkdir(&format!("{dir}{suffix}")).await?;
    }
    program
        .create(&format!("{dir}/file"), O_RDWR)
        .await?
        .close()
        .await?;
    thread.open(dir, O_DIRECTORY).await?.fsync().await
}
