//! Write-back: decides which changes may stay in memory, queues them, and sends them in batches.

pub(crate) mod approvals;
pub(crate) mod batches;
pub(crate) mod content;
pub(crate) mod directory_delegation;
pub(crate) mod local_opens;
pub(crate) mod metadata;
pub(crate) mod quota_modes;
pub(crate) mod quotas;
pub(crate) mod recovery;
pub(crate) mod releases;
pub(crate) mod write_delegation;
