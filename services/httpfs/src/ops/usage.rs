//! Usage, quotas, and the defaults of the cluster.

use ozone_client::model::Redundancy;
use ozone_client::namespace::ROOT;
use ozone_client::objects::{KeyName, QuotaChange};
use ozone_config::{Config, ConfigError};
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::Result;
use crate::reply::{self, Reply};

/// Hadoop's number of the checksum type.
const CRC32C: u8 = 2;
/// The value that leaves a quota as it is.
const KEEP_QUOTA: i64 = i64::MAX;

pub(super) async fn content_summary(call: Call) -> Result<Reply> {
    let (sum, quota) = call.ofs.usage(&call.path).await?;
    let (space, names) = quota.to_signed();
    Ok(reply::document(&json!({ "ContentSummary": {
        "directoryCount": sum.directories,
        "fileCount": sum.files,
        "length": sum.length,
        "quota": names,
        "spaceConsumed": sum.consumed,
        "spaceQuota": space,
        "typeQuota": {},
    } })))
}

pub(super) async fn quota_usage(call: Call) -> Result<Reply> {
    let (sum, quota) = call.ofs.usage(&call.path).await?;
    let (space, names) = quota.to_signed();
    Ok(reply::document(&json!({ "QuotaUsage": {
        "fileAndDirectoryCount": sum.directories + sum.files,
        "quota": names,
        "spaceConsumed": sum.consumed,
        "spaceQuota": space,
        "typeQuota": {},
    } })))
}

pub(super) async fn set_quota(call: Call) -> Result<Reply> {
    let change = QuotaChange {
        space: call
            .query
            .number::<i64>("storagespacequota")?
            .filter(|limit| *limit != KEEP_QUOTA),
        names: call
            .query
            .number::<i64>("namespacequota")?
            .filter(|limit| *limit != KEEP_QUOTA),
    };
    let key = call.path.key();
    let name = KeyName {
        volume: call.path.volume(),
        bucket: call.path.bucket(),
        key: &key,
    };
    call.ofs.client().objects().set_quota(name, change).await?;
    Ok(reply::empty())
}

pub(super) async fn capacity(call: Call) -> Result<Reply> {
    let sizes = call.ofs.client().namespace().stat_fs(ROOT).await?;
    Ok(reply::document(
        &json!({ "FsStatus": { "capacity": sizes.capacity, "used": sizes.used, "remaining": sizes.available } }),
    ))
}

pub(super) async fn server_defaults(call: Call) -> Result<Reply> {
    Ok(reply::document(&call.gateway.defaults))
}

/// Returns the reply to GETSERVERDEFAULTS.
pub(crate) fn defaults_of(config: &Config) -> Result<Value, ConfigError> {
    let replication = config
        .get_str("ozone.server.default.replication")?
        .parse::<Redundancy>();
    let trash_minutes = match config.get_int("ozone.fs.trash.interval")? {
        0 => config.get_int("fs.trash.interval")?,
        minutes => minutes,
    };
    Ok(json!({ "FsServerDefaults": {
        "blockSize": config.get_size("ozone.scm.block.size")?,
        "bytesPerChecksum": config.get_size("ozone.client.bytes.per.checksum")?,
        "checksumType": CRC32C,
        "replication": replication.unwrap_or(Redundancy::THREE).nodes(),
        "trashInterval": trash_minutes,
        "writePacketSize": 65_536,
        "fileBufferSize": 4096,
        "encryptDataTransfer": false,
        "keyProviderUri": "",
    } }))
}
