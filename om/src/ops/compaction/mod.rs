//! The requests for compaction, and the commands of [its worker](crate::workers::compaction).

mod request;
mod rewrite;
mod settle;
