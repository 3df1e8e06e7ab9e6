//! The headers of server-side encryption: SSE-S3, SSE-KMS and SSE-C.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use ozone_client::Objects;
use ozone_client::objects::KeyName;
use ozone_client::wire::encryption::{CallerKeys, FileEncryption, KeyKind};
use s3s::crypto::{Checksum as _, Md5};
use s3s::{S3Error, S3ErrorCode, S3Response, S3Result, s3_error};

use crate::error::{error_with_message, to_s3_error};
use crate::object::get_request::text;

pub(crate) const AES256: &str = "AES256";
pub(crate) const KMS: &str = "aws:kms";
const ALGORITHM: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CUSTOMER_ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
const CUSTOMER_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";
/// The algorithm, the key and its digest.
const CUSTOMER: [&str; 3] = [
    CUSTOMER_ALGORITHM,
    "x-amz-server-side-encryption-customer-key",
    CUSTOMER_MD5,
];
const SOURCE_CUSTOMER: [&str; 3] = [
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

fn invalid(message: &str) -> S3Error {
    error_with_message(S3ErrorCode::InvalidArgument, message)
}

fn md5(key: &[u8]) -> String {
    STANDARD.encode(Md5::checksum(key))
}

/// Returns the kind and the name of the key that a header or a bucket's rule selects. A key's ARN stands for its name.
pub(crate) fn server_key(algorithm: &str, key_id: Option<&str>) -> S3Result<(KeyKind, String)> {
    match (algorithm, key_id.unwrap_or_default()) {
        (AES256, "") => Ok((KeyKind::Default, String::new())),
        (KMS, "alias/aws/s3") => Ok((KeyKind::Named, String::new())),
        (KMS, id) => {
            let name = id.rsplit(['/', ':']).find(|it| !it.is_empty());
            Ok((KeyKind::Named, name.unwrap_or(id).to_owned()))
        }
        ("aws:kms:dsse", _) => Err(s3_error!(
            NotImplemented,
            "two layers of encryption are not implemented: use aws:kms"
        )),
        (_, "") => Err(invalid(
            "the algorithm of server-side encryption must be AES256 or aws:kms",
        )),
        _ => Err(invalid("the id of a key needs the algorithm aws:kms")),
    }
}

/// Returns no bytes if the request has none of the headers.
fn customer_key(headers: &HeaderMap, names: [&'static str; 3]) -> S3Result<Bytes> {
    let (algorithm, key, digest) = match names.map(|name| text(headers, name)) {
        [None, None, None] => return Ok(Bytes::new()),
        [Some(algorithm), Some(key), Some(digest)] => (algorithm, key, digest),
        _ => {
            return Err(invalid(&format!(
                "a customer's key needs all of {}",
                names.join(", ")
            )));
        }
    };
    if algorithm != AES256 {
        return Err(s3_error!(
            InvalidEncryptionAlgorithmError,
            "the algorithm of a customer's key must be AES256"
        ));
    }
    match STANDARD.decode(key).ok().filter(|key| key.len() == 32) {
        Some(key) if md5(&key) == digest => Ok(key.into()),
        Some(_) => Err(invalid("the customer's key does not match its MD5")),
        None => Err(invalid("a customer's key must have 32 bytes, in Base64")),
    }
}

/// Fails unless `key` is the customer's key of the file, or there is neither.
fn check_key(file: Option<&FileEncryption>, key: &[u8]) -> S3Result<()> {
    let message = match file.filter(|it| it.is_customer()) {
        None if key.is_empty() => return Ok(()),
        None => "the object is not encrypted with a customer's key: send none",
        Some(file) if file.unlock(key).is_some() => return Ok(()),
        Some(_) => "the object is encrypted with a customer's key (SSE-C): send that key",
    };
    Err(error_with_message(S3ErrorCode::InvalidRequest, message))
}

/// The encryption headers of one request.
pub(crate) struct Sse(CallerKeys);

impl Sse {
    pub(crate) fn of_write(headers: &HeaderMap) -> S3Result<Self> {
        let mut keys = CallerKeys {
            write_key: customer_key(headers, CUSTOMER)?,
            read_key: customer_key(headers, SOURCE_CUSTOMER)?,
            ..Default::default()
        };
        match (
            text(headers, ALGORITHM),
            text(headers, KEY_ID),
            keys.write_key.is_empty(),
        ) {
            (None, None, true) => {}
            (None, None, false) => keys.set_kind(KeyKind::Customer),
            (algorithm, id, true) => {
                let (kind, name) = server_key(&algorithm.unwrap_or_default(), id.as_deref())?;
                (keys.kind, keys.key_name) = (Some(kind.into()), name);
            }
            (_, _, false) => {
                return Err(invalid(
                    "a customer's key excludes other server-side encryption",
                ));
            }
        }
        Ok(Self(keys))
    }

    /// Like [`of_write`](Self::of_write), but the refusal of a policy precedes that of a malformed header.
    pub(crate) async fn of_put(
        headers: &HeaderMap,
        objects: &Objects,
        name: KeyName<'_>,
    ) -> S3Result<Self> {
        let parsed = Self::of_write(headers);
        if parsed.is_err() {
            let mut upload = Box::new(objects.upload(name, None));
            Box::pin(upload.check()).await.map_err(to_s3_error)?;
        }
        parsed
    }

    pub(crate) fn of_read(headers: &HeaderMap) -> S3Result<Self> {
        if headers.contains_key(ALGORITHM) || headers.contains_key(KEY_ID) {
            return Err(invalid("a read takes no x-amz-server-side-encryption"));
        }
        Ok(Self(CallerKeys {
            read_key: customer_key(headers, CUSTOMER)?,
            ..Default::default()
        }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0 == CallerKeys::default()
    }

    /// Returns an interface that uses the keys.
    pub(crate) fn attach(&self, objects: Objects) -> Objects {
        if self.is_empty() {
            return objects;
        }
        objects.with_keys(self.0.clone())
    }

    /// Checks the key for an object that is read or copied.
    pub(crate) fn check_source(&self, file: Option<&FileEncryption>) -> S3Result<()> {
        check_key(file, &self.0.read_key)
    }

    /// Checks the key for a part. The start of the upload has decided the encryption.
    pub(crate) fn check_part(&self, upload: Option<&FileEncryption>) -> S3Result<()> {
        if upload.is_none() && self.0.kind.is_some() {
            return Err(invalid(
                "the upload is not encrypted: ask for encryption in CreateMultipartUpload",
            ));
        }
        check_key(upload, &self.0.write_key)
    }

    /// Returns the response headers that describe `file`.
    pub(crate) fn headers(&self, file: Option<&FileEncryption>) -> HeaderMap {
        let Some(file) = file else {
            return HeaderMap::new();
        };
        let key = [&self.0.write_key, &self.0.read_key]
            .into_iter()
            .find(|key| !key.is_empty());
        let pairs = match (file.kind(), key) {
            (KeyKind::Default, _) => vec![(ALGORITHM, AES256.to_owned())],
            (KeyKind::Named, _) => {
                vec![(ALGORITHM, KMS.to_owned()), (KEY_ID, file.key_name.clone())]
            }
            (KeyKind::Customer, Some(key)) => vec![
                (CUSTOMER_ALGORITHM, AES256.to_owned()),
                (CUSTOMER_MD5, md5(key)),
            ],
            (KeyKind::Customer, None) => Vec::new(),
        };
        pairs
            .into_iter()
            .filter_map(|(name, value)| {
                Some((
                    HeaderName::from_static(name),
                    HeaderValue::from_bytes(value.as_bytes()).ok()?,
                ))
            })
            .collect()
    }

    /// Returns the response to a write of `file`.
    pub(crate) fn response<T>(&self, file: Option<&FileEncryption>, output: T) -> S3Response<T> {
        S3Response::with_headers(output, self.headers(file))
    }
}
