//! The redundancy and the class of disks that a request asks for.

use ozone_model::{DiskClass, Redundancy, Scheme, StoragePolicy};
use ozone_proto::hdds::{
    DefaultReplicationConfig, EcReplicationConfig, ReplicationFactor, ReplicationType,
};
use ozone_proto::namespace::{BucketRow, Replication};
use ozone_proto::om::{KeyArgs, StorageTypeProto};

use crate::error::{Result, refuse};

/// The unchecked fields of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestedRedundancy<'a> {
    kind: i32,
    factor: i32,
    scheme: Option<&'a EcReplicationConfig>,
}

impl<'a> RequestedRedundancy<'a> {
    pub fn of_key(args: &'a KeyArgs) -> Self {
        Self {
            kind: args.r#type.unwrap_or_default(),
            factor: args.factor.unwrap_or_default(),
            scheme: args.ec_replication_config.as_ref(),
        }
    }

    pub fn of_bucket(config: &'a DefaultReplicationConfig) -> Self {
        Self {
            kind: config.r#type,
            factor: config.factor.unwrap_or_default(),
            scheme: config.ec_replication_config.as_ref(),
        }
    }

    /// Returns `None` unless the request asks for erasure coding. Refuses a missing or unsupported scheme.
    pub fn scheme(self) -> Result<Option<Scheme>> {
        if self.kind != i32::from(ReplicationType::Ec) && self.scheme.is_none() {
            return Ok(None);
        }
        let scheme = self.scheme.and_then(Scheme::from_config);
        scheme.map(Some).ok_or_else(|| {
            refuse::invalid("this erasure coding is not supported: use rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k")
        })
    }

    /// Returns the form that rows store. Refuses an unknown factor or scheme.
    pub fn to_row(self) -> Result<Replication> {
        if let Some(scheme) = self.scheme()? {
            return Ok(Redundancy::ErasureCoded(scheme).into());
        }
        let factor = self.factor;
        if ReplicationFactor::try_from(factor).is_err() {
            return Err(refuse::invalid(format!(
                "replication factor {factor} is not supported: use ONE or THREE"
            )));
        }
        Ok(Replication {
            r#type: self.kind,
            factor,
            ..Default::default()
        })
    }
}

/// Returns the redundancy of a row, or `None` if it names neither a factor nor a scheme.
pub fn named(replication: Option<Replication>) -> Option<Redundancy> {
    replication
        .is_some_and(|it| it.factor > 0 || it.data > 0)
        .then(|| Redundancy::of_row(replication))
}

/// Like [`named`], with the class.
pub fn policy(replication: Option<Replication>) -> Option<StoragePolicy> {
    named(replication).map(|_| StoragePolicy::of_row(replication))
}

/// Returns `replication` on the disks of the class of `bucket`.
pub fn in_bucket(bucket: &BucketRow, replication: Replication) -> Replication {
    Replication {
        ssd: bucket.ssd,
        ..replication
    }
}

/// Returns the replication of a new file in `bucket` that asks for none. `default` is that of the cluster.
pub fn of_new_file(bucket: &BucketRow, default: Option<Replication>) -> Option<Replication> {
    bucket
        .replication
        .or(default)
        .map(|it| in_bucket(bucket, it))
}

/// Returns the class for a storage type of Ozone's protocol. Refuses the types that have none.
pub fn requested_class(storage_type: i32) -> Result<DiskClass> {
    match StorageTypeProto::try_from(storage_type) {
        Ok(StorageTypeProto::Ssd) => Ok(DiskClass::Ssd),
        Ok(StorageTypeProto::Disk) | Err(_) => Ok(DiskClass::Disk),
        Ok(other) => Err(refuse::invalid(format!(
            "storage type {} is not supported: use SSD or DISK",
            other.as_str_name()
        ))),
    }
}
