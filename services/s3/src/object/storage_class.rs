//! Storage classes. As in Apache Ozone, `STANDARD_IA` stands for erasure coding.

use ozone_client::model::{Redundancy, Scheme};
use s3s::dto::StorageClass;
use s3s::{S3ErrorCode, S3Result};

use crate::error::error_with_message;

/// The user metadata that names a scheme.
const SCHEME_KEY: &str = "storage-config";

/// Returns the redundancy that a request asks for. Other classes leave it to the bucket, because many tools always
/// send `STANDARD`.
pub(crate) fn requested(
    class: Option<&StorageClass>,
    metadata: &[(String, String)],
) -> S3Result<Option<Redundancy>> {
    if class.is_none_or(|class| class.as_str() != StorageClass::STANDARD_IA) {
        return Ok(None);
    }
    let Some((_, name)) = metadata.iter().find(|(key, _)| key == SCHEME_KEY) else {
        return Ok(Some(Redundancy::ErasureCoded(Scheme::RS_3_2)));
    };
    match name.parse::<Redundancy>() {
        Ok(striped @ Redundancy::ErasureCoded(_)) => Ok(Some(striped)),
        _ => Err(error_with_message(
            S3ErrorCode::InvalidStorageClass,
            format!("{SCHEME_KEY} is {name:?}: use rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k"),
        )),
    }
}

pub(crate) fn name(is_erasure_coded: bool) -> &'static str {
    match is_erasure_coded {
        true => StorageClass::STANDARD_IA,
        false => StorageClass::STANDARD,
    }
}

pub(crate) fn of_upload(id: &str) -> StorageClass {
    StorageClass::from_static(name(Redundancy::of_upload_id(id).is_some()))
}
