//! Asks the next start for a new epoch.

use ozone_backup::EpochRequest;
use ozone_config::Config;
use ozone_disk::RealDisk;

use crate::config::members::Members;
use crate::config::storage_dirs::Layout;
use crate::error::StartError;

/// Makes the stopped SCM begin a new epoch at its next start. `reason` is a clause for operators, such as "SCM was
/// restored from a backup". Fails if the directory of `VERSION` cannot be written. Blocking.
pub fn request_epoch(config: &Config, reason: &str) -> Result<(), StartError> {
    let dir = Layout::new(config, &Members::find(config)?)?.version;
    Ok(EpochRequest::write(&RealDisk, &dir, reason)?)
}
