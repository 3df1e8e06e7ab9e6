//! The journal of moves on the datanodes (docs/adr/0080). `journal` writes it, and `follower` reads it after a restore.

pub(crate) mod follower;
mod inspector;
pub(crate) mod journal;

use ozone_proto::namespace::JournalStep;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::content::move_journal;

async fn propose(runner: &Runner, step: JournalStep) -> Result<()> {
    runner
        .propose_checked(move_journal::command(step))
        .await
        .map(drop)
}
