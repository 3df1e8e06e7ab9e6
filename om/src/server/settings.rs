//! Settings that the OM validates or derives from its configuration.

use ozone_backup::Location;
use ozone_config::Config;
use ozone_config::trash;
use ozone_kv::Machine;
use ozone_model::Redundancy;
use ozone_proto::om::BucketLayoutProto;
use ozone_proto::settings::Undelete;

use crate::error::{OmError, Result};
use crate::replica::keyring::Keyring;
use crate::replica::token_periods::Periods;
use crate::server::transport::hadoop::Methods;
use crate::server::{group, start};
use crate::state::namespace::kept_files::RETENTION_MS;
use crate::state::snapshots;
use crate::store::storage_dirs::StorageDirs;

/// The default cache size is the process's memory limit divided by this number.
const CACHE_SHARE: u64 = 8;
/// Lower limit of the default cache size, in bytes.
const MIN_CACHE_BYTES: u64 = 64 << 20;

/// Reads `config` as a start would, and changes nothing. Needs a blocking thread of a runtime.
pub fn check(config: &Config) -> Result<()> {
    let dirs = StorageDirs::from_config(config)?;
    group::split_nodes(config)?;
    group::layout_config(config, &dirs)?;
    Location::check(config, &dirs.backed_up()).map_err(start)?;
    Methods::from_config(config)?;
    tokio::runtime::Handle::current().block_on(Keyring::from_config(config)?.check_file())?;
    Periods::from_config(config).map_err(start)?;
    default_replication(config)?;
    default_bucket_layout(config)?;
    default_undelete(config)?;
    namespace_cache(config)?;
    snapshot_settings(config)?;
    if let Some(keep) = trash::retention(config).map_err(start)? {
        trash::checkpoint_interval(config, keep).map_err(start)?;
    }
    Ok(())
}

/// Returns the replication to use if neither the bucket nor the key sets one.
pub(crate) fn default_replication(config: &Config) -> Result<Redundancy> {
    let text = config
        .get_str("ozone.server.default.replication")
        .map_err(start)?;
    text.parse().map_err(|_| {
        OmError::Start(format!(
            "ozone.server.default.replication is {text:?}: expected ONE, THREE or a scheme such as rs-3-2-1024k"
        ))
    })
}

/// Returns the layout to use if CreateBucket names none.
pub(crate) fn default_bucket_layout(config: &Config) -> Result<BucketLayoutProto> {
    let key = "ozone.default.bucket.layout";
    let text = config.get_str(key).map_err(start)?;
    BucketLayoutProto::from_str_name(text.trim())
        .ok_or_else(|| start(config.bad(key, text, "FILE_SYSTEM_OPTIMIZED or OBJECT_STORE")))
}

/// Returns for how long a new bucket keeps deleted files.
pub(crate) fn default_undelete(config: &Config) -> Result<Option<Undelete>> {
    let key = "fs.undelete.default.retention";
    let time = config.get_duration(key).map_err(start)?;
    match u64::try_from(time.as_millis()).unwrap_or(u64::MAX) {
        0 => Ok(None),
        retention_ms if RETENTION_MS.contains(&retention_ms) => Ok(Some(Undelete { retention_ms })),
        _ => {
            let text = config.get_str(key).map_err(start)?;
            Err(start(config.bad(key, text, "0, or a time from 1s to 366d")))
        }
    }
}

/// Reads an integer setting, and fails if it does not fit into `T`.
pub(crate) fn number<T: TryFrom<u64>>(config: &Config, key: &str) -> Result<T> {
    let value = config.get_int(key).map_err(start)?;
    T::try_from(value).map_err(|_| {
        let source = config.source(key);
        OmError::Start(format!(
            "{source}: {key} is {value}: the value is too large"
        ))
    })
}

/// Returns the size of the database's block cache in bytes.
pub(crate) fn namespace_cache(config: &Config) -> Result<usize> {
    let key = "ozone.om.db.cache.size";
    let bytes = match config.get(key).filter(|value| !value.is_empty()) {
        Some(_) => config.get_size(key).map_err(start)?,
        None => (Machine::of_process().memory / CACHE_SHARE).max(MIN_CACHE_BYTES),
    };
    Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
}

pub(crate) fn snapshot_settings(config: &Config) -> Result<snapshots::Settings> {
    let switch = |key| config.get_bool(key).map_err(start);
    let diff_wait = config.get_duration("ozone.om.snapshot.diff.job.default.wait.time");
    Ok(snapshots::Settings {
        enabled: switch("ozone.filesystem.snapshot.enabled")?,
        limit: number(config, "ozone.om.fs.snapshot.max.limit")?,
        max_hold: config
            .get_duration("ozone.om.snapshot.hold.max")
            .map_err(start)?,
        rename_allowed: switch("ozone.om.snapshot.rename.allowed")?,
        diff_page: number(config, "ozone.om.snapshot.diff.max.page.size")?,
        diff_wait_ms: i64::try_from(diff_wait.map_err(start)?.as_millis()).unwrap_or(i64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_grows_with_the_machine_unless_its_size_is_set() {
        let cache = |pairs: &[(&str, &str)]| {
            namespace_cache(&Config::from_pairs(pairs.iter().copied()).unwrap()).unwrap()
        };
        assert_eq!(cache(&[("ozone.om.db.cache.size", "1GB")]), 1 << 30);
        assert!(cache(&[]) >= MIN_CACHE_BYTES as usize);
    }
}
