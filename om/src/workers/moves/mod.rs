//! The move log on the datanodes (docs/design/snapshots.md). `writer` writes it, and `follower` reads it after a restore.

pub(crate) mod follower;
mod inspector;
pub(crate) mod writer;

use ozone_proto::namespace::JournalStep;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::content::move_log;

async fn propose(runner: &Runner, step: JournalStep) -> Result<()> {
    runner
        .propose_checked(move_log::command(step))
        .await
        .map(drop)
}
