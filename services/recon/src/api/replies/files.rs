//! The result of an upload.

use serde::Serialize;
use utoipa::ToSchema;

/// A file that has been stored.
#[derive(Serialize, ToSchema)]
pub(crate) struct Uploaded {
    pub(crate) size: u64,
}
