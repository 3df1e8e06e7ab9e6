//! Writes a file to the blocks of a session.

use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::{BlockAllocator, BlockWriter, LocatedBlock};
use ozone_model::Scheme;
use ozone_proto::namespace::BlockSource;
use ozone_proto::om::Status;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::DataEnv;
use super::pool::BlockPool;
use crate::session::Session;
use crate::{ClientError, Result};

/// Writes new data for one file.
pub type FileWriter = BlockWriter<SessionAllocator>;

/// Supplies blocks from a session's pool. The OM frees the uncommitted ones when the session ends.
#[derive(Debug)]
pub struct SessionAllocator {
    pub(super) session: Arc<Session>,
    pub(super) pool: Arc<BlockPool>,
    pub(super) striped: Arc<BlockPool>,
    /// How long the writer waits for unreachable datanodes, beyond its usual attempts.
    pub(super) deadline: Duration,
    pub(super) env: Arc<DataEnv>,
    /// When the writer began, or last [confirmed](super::uncommitted::confirm) its blocks.
    pub(super) confirmed: Mutex<Instant>,
}

impl BlockAllocator for SessionAllocator {
    type Error = ClientError;

    fn check(&self) -> Result<()> {
        self.session.check()
    }

    fn is_fatal(error: &ClientError) -> bool {
        matches!(error, ClientError::SessionExpired)
    }

    fn waits_out(&self, error: &ClientError, elapsed: Duration) -> bool {
        // The connection to the OM has already waited for its own deadline before it reports one of these.
        let has_waited = matches!(
            error,
            ClientError::NoOm { .. } | ClientError::Timeout { .. }
        ) || error.om_status() == Some(Status::ScmInSafeMode);
        error.is_transient() && !has_waited && !Self::is_fatal(error) && elapsed < self.deadline
    }

    fn deadline(&self) -> Option<Duration> {
        Some(self.deadline).filter(|it| !it.is_zero())
    }

    async fn take(&self) -> Result<Arc<LocatedBlock>> {
        self.pool.take().await
    }

    async fn take_healthy(&self) -> Option<Arc<LocatedBlock>> {
        self.pool.take_healthy().await
    }

    fn spares(&self) -> Vec<Arc<LocatedBlock>> {
        self.pool.spares()
    }

    fn take_spare(&self, block: &Arc<LocatedBlock>) -> bool {
        self.pool.take_spare(block)
    }

    fn restock(&self) {
        self.pool.restock();
    }

    async fn scheme(&self) -> Result<Option<Scheme>> {
        self.pool.scheme().await
    }

    async fn take_striped(&self) -> Option<Arc<LocatedBlock>> {
        self.striped.take_healthy().await
    }

    async fn throttle(&self, bytes: usize) {
        self.pool.throttle(bytes).await;
    }

    async fn expects_space(&self) -> Result<bool> {
        self.pool.expects_space().await
    }

    fn put_back(&self, block: Arc<LocatedBlock>) {
        self.pool.put_back(block);
    }

    fn discard(&self) {
        self.pool.discard();
        self.striped.discard();
    }

    fn finished(&self, blocks: Vec<BlockSource>) {
        self.pool.finished(blocks);
    }
}
