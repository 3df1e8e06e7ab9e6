//! Sizes and timeouts.

use std::time::Duration;

/// Sizes and timeouts of block reads and writes.
#[derive(Debug, Clone)]
pub struct BlockConfig {
    /// Maximum block length in bytes. A sequential write stays in one block up to this length.
    pub max_block_size: u64,
    /// Length in bytes at which a block of scattered writes is sealed. Garbage is collected only in sealed blocks.
    pub seal_size: u64,
    /// Age at which a block of scattered writes is sealed.
    pub seal_age: Duration,
    /// Maximum chunk length in bytes.
    pub chunk_size: usize,
    /// Bytes that one checksum covers.
    pub bytes_per_checksum: u32,
    /// Bytes per writer that are not durable yet, above which writes wait (backpressure). A fast stream gets up to twice
    /// as much, and a wide one two runs for each block.
    pub write_window: usize,
    /// Time without progress after which a read from one replica fails.
    pub read_timeout: Duration,
    /// Time without progress after which a read also goes to the next replica, if the budget allows.
    pub hedge_after: Duration,
    /// Time without progress after which a chunk or a commit fails.
    pub write_timeout: Duration,
    /// Maximum consecutive retries without progress before a flush fails.
    pub write_attempts: u32,
    /// Time that a failed datanode, pipeline or container stays on the exclude list.
    pub exclude_ttl: Duration,
    /// Reads prefer the replicas that are nearest to this rack.
    pub rack: Option<String>,
}

impl Default for BlockConfig {
    fn default() -> Self {
        Self {
            max_block_size: 1 << 30,
            seal_size: 32 << 20,
            seal_age: Duration::from_secs(30),
            chunk_size: 4 << 20,
            bytes_per_checksum: 16 << 10,
            write_window: 32 << 20,
            read_timeout: Duration::from_secs(30),
            // A read can meet a paused datanode twice, and still has to end within a second.
            hedge_after: Duration::from_millis(400),
            write_timeout: Duration::from_secs(30),
            write_attempts: 8,
            exclude_ttl: Duration::from_secs(30),
            rack: None,
        }
    }
}
