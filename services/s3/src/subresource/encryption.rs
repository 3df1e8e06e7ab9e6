//! The default encryption of a bucket. GET and PUT have a custom route, because `s3s` skips unknown elements.

use http::{Method, StatusCode, Uri};
use ozone_client::wire::encryption::KeyKind;
use ozone_client::wire::settings::Encryption as Setting;
use s3s::dto::*;
use s3s::xml::{DeError, DeResult, Deserializer};
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};

use crate::body::upload::stream_error;
use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::uri::{bucket_and_key, bucket_of, has_parameter};
use crate::http::xml;
use crate::object::encryption::{AES256, KMS, server_key};

const ROOT: &str = "ServerSideEncryptionConfiguration";
/// Maximum size of the document in bytes.
const MAX_DOCUMENT: usize = 16 << 10;

/// Whether the request is GetBucketEncryption or PutBucketEncryption.
pub(crate) fn is_match(method: &Method, uri: &Uri) -> bool {
    matches!(*method, Method::GET | Method::PUT)
        && has_parameter(uri, "encryption")
        && uri.path().len() > 1
        && bucket_and_key(uri.path()).is_none()
}

/// The only rule of a configuration.
#[derive(Default)]
struct Rule {
    by_default: Option<ServerSideEncryptionByDefault>,
    bucket_key_enabled: Option<bool>,
    blocked: Option<Vec<String>>,
}

impl Rule {
    fn parse(text: &[u8]) -> DeResult<Self> {
        let (mut document, mut rule) = (Deserializer::new(text), Self::default());
        document.named_element(ROOT, |root| {
            root.named_element("Rule", |it| {
                it.for_each_element(|element, name| rule.read(element, name))
            })
        })?;
        document.expect_eof()?;
        Ok(rule)
    }

    fn read(&mut self, element: &mut Deserializer<'_>, name: &[u8]) -> DeResult {
        match name {
            b"ApplyServerSideEncryptionByDefault" if self.by_default.is_none() => {
                self.by_default = Some(element.content()?)
            }
            b"BucketKeyEnabled" if self.bucket_key_enabled.is_none() => {
                self.bucket_key_enabled = Some(element.content()?)
            }
            b"BlockedEncryptionTypes" if self.blocked.is_none() => {
                self.blocked = Some(element.list_content("EncryptionType")?)
            }
            _ => return Err(DeError::UnexpectedTagName),
        }
        Ok(())
    }

    fn into_setting(self) -> S3Result<Setting> {
        let (kind, key_name) = match &self.by_default {
            Some(it) => server_key(it.sse_algorithm.as_str(), it.kms_master_key_id.as_deref())?,
            None => (KeyKind::Default, String::new()),
        };
        let blocks_customer_keys = match self.blocked.as_deref().unwrap_or_default() {
            [] => None,
            [only] if only == "NONE" => Some(false),
            [only] if only == "SSE-C" => Some(true),
            _ => {
                return Err(s3_error!(
                    InvalidArgument,
                    "BlockedEncryptionTypes takes either NONE or SSE-C"
                ));
            }
        };
        Ok(Setting {
            is_named: kind == KeyKind::Named,
            key_name,
            bucket_key_enabled: self.bucket_key_enabled == Some(true),
            blocks_customer_keys,
        })
    }
}

impl Gateway {
    pub(crate) async fn encryption_get(
        &self,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let bucket = bucket_of(request.uri.path());
        let Some(setting) = self.setting::<Setting>(request, &bucket).await? else {
            let message = "the bucket has no default encryption".to_owned();
            return Err(custom(
                "ServerSideEncryptionConfigurationNotFoundError",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        let algorithm = if setting.is_named { KMS } else { AES256 };
        let by_default = ServerSideEncryptionByDefault {
            sse_algorithm: ServerSideEncryption::from_static(algorithm),
            kms_master_key_id: setting.is_named.then_some(setting.key_name),
        };
        xml::response(|out| {
            out.element_with_ns(ROOT, xml::NAMESPACE, |out| {
                out.element("Rule", |out| {
                    out.content("ApplyServerSideEncryptionByDefault", &by_default)?;
                    if let Some(blocks) = setting.blocks_customer_keys {
                        let blocked = if blocks { "SSE-C" } else { "NONE" };
                        out.list("BlockedEncryptionTypes", "EncryptionType", [blocked])?;
                    }
                    out.content("BucketKeyEnabled", &setting.bucket_key_enabled)
                })
            })
        })
    }

    pub(crate) async fn encryption_put(
        &self,
        mut request: S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let text = request.input.store_all_limited(MAX_DOCUMENT).await;
        let rule = Rule::parse(&text.map_err(stream_error)?).map_err(|_| {
            s3_error!(
                MalformedXML,
                "the configuration needs exactly one valid rule"
            )
        })?;
        self.set_setting(
            &request,
            &bucket_of(request.uri.path()),
            rule.into_setting()?,
        )
        .await?;
        Ok(S3Response::new(Body::empty()))
    }

    pub(crate) async fn encryption_delete(
        &self,
        request: S3Request<DeleteBucketEncryptionInput>,
    ) -> HandlerResult<DeleteBucketEncryptionOutput> {
        self.remove_setting::<Setting>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
    }
}
