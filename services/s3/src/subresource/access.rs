//! The ACLs of buckets and keys, and bucket policies. The OM stores and enforces them.

use http::HeaderMap;
use ozone_client::Objects;
use ozone_client::objects::{AclTarget, KeyName};
use ozone_client::wire::om::GetBucketPolicyResponse;
use ozone_client::wire::om::ozone_obj::ObjectType;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::grants::Holder;
use crate::body::xml_digests;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::owner;
use crate::object::names;

/// A bucket or a key, with the client of the request's user.
struct Target<'a> {
    objects: Objects,
    holder: Holder,
    kind: ObjectType,
    volume: String,
    bucket: String,
    /// Empty for a bucket.
    key: &'a str,
}

impl Target<'_> {
    fn acl(&self) -> AclTarget<'_> {
        let name = KeyName {
            volume: &self.volume,
            bucket: &self.bucket,
            key: self.key,
        };
        AclTarget {
            kind: self.kind,
            name,
        }
    }

    async fn get(&self) -> S3Result<(Option<Grants>, Option<Owner>)> {
        let (entries, name) = self.objects.acl(self.acl()).await.map_err(to_s3_error)?;
        Ok((
            Some(self.holder.grants(&entries, &name)),
            Some(owner(&name)),
        ))
    }

    /// Replaces the entries that S3 shows. DEFAULT entries stay. A canned ACL closes to groups and addresses too.
    async fn put(&self, headers: &HeaderMap, body: Option<&AccessControlPolicy>) -> S3Result<()> {
        let entries = match (self.holder.requested(headers)?, body) {
            (Some(_), Some(body)) if body.grants.is_some() => {
                return Err(s3_error!(
                    UnexpectedContent,
                    "send the ACL either in headers or in the body"
                ));
            }
            (Some(requested), _) => requested,
            (None, Some(body)) => self
                .holder
                .of_grants(body.grants.as_deref().unwrap_or_default())?,
            (None, None) => {
                return Err(s3_error!(
                    MissingSecurityHeader,
                    "Your request has neither an ACL nor grants"
                ));
            }
        };
        if let Some(named) = body.and_then(|body| body.owner.as_ref()?.id.as_ref()) {
            let found = self.objects.as_process().acl(self.acl()).await;
            if found.map_err(to_s3_error)?.1 != *named {
                return Err(s3_error!(
                    AccessDenied,
                    "Owner names another user, but an ACL cannot change the owner"
                ));
            }
        }
        let canned = headers.get("x-amz-acl").and_then(|it| it.to_str().ok());
        let changed = self.objects.set_grants(self.acl(), entries, canned).await;
        changed.map_err(to_s3_error)
    }
}

impl Gateway {
    /// A bucket link stands for its source.
    async fn acl_target<'a, T>(
        &self,
        request: &S3Request<T>,
        bucket: &str,
        key: Option<&'a str>,
        expected_owner: Option<&String>,
    ) -> S3Result<Target<'a>> {
        let objects = self
            .objects_for_bucket(request, bucket, expected_owner)
            .await?;
        let (holder, kind, (volume, bucket)) = match key {
            Some(key) => {
                names::key(&objects, &self.volume, bucket, key).await?;
                (
                    Holder::Key,
                    ObjectType::Key,
                    (self.volume.clone(), bucket.to_owned()),
                )
            }
            None => {
                let source = objects
                    .as_process()
                    .resolve_bucket(&self.volume, bucket)
                    .await
                    .map_err(to_s3_error)?;
                (Holder::Bucket, ObjectType::Bucket, source)
            }
        };
        Ok(Target {
            objects,
            holder,
            kind,
            volume,
            bucket,
            key: key.unwrap_or_default(),
        })
    }

    pub(crate) async fn bucket_acl_get(
        &self,
        request: S3Request<GetBucketAclInput>,
    ) -> HandlerResult<GetBucketAclOutput> {
        let input = &request.input;
        let expected_owner = input.expected_bucket_owner.as_ref();
        let (grants, owner) = self
            .acl_target(&request, &input.bucket, None, expected_owner)
            .await?
            .get()
            .await?;
        Ok(S3Response::new(GetBucketAclOutput { grants, owner }))
    }

    pub(crate) async fn bucket_acl_put(
        &self,
        request: S3Request<PutBucketAclInput>,
    ) -> HandlerResult<PutBucketAclOutput> {
        xml_digests::verify(&request)?;
        let input = &request.input;
        let expected_owner = input.expected_bucket_owner.as_ref();
        let target = self
            .acl_target(&request, &input.bucket, None, expected_owner)
            .await?;
        target
            .put(&request.headers, input.access_control_policy.as_ref())
            .await?;
        Ok(S3Response::new(PutBucketAclOutput::default()))
    }

    pub(crate) async fn object_acl_get(
        &self,
        request: S3Request<GetObjectAclInput>,
    ) -> HandlerResult<GetObjectAclOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let expected_owner = input.expected_bucket_owner.as_ref();
        let (grants, owner) = self
            .acl_target(&request, &input.bucket, Some(&key), expected_owner)
            .await?
            .get()
            .await?;
        Ok(S3Response::new(GetObjectAclOutput {
            grants,
            owner,
            request_charged: None,
        }))
    }

    pub(crate) async fn object_acl_put(
        &self,
        request: S3Request<PutObjectAclInput>,
    ) -> HandlerResult<PutObjectAclOutput> {
        xml_digests::verify(&request)?;
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let expected_owner = input.expected_bucket_owner.as_ref();
        let target = self
            .acl_target(&request, &input.bucket, Some(&key), expected_owner)
            .await?;
        target
            .put(&request.headers, input.access_control_policy.as_ref())
            .await?;
        Ok(S3Response::new(PutObjectAclOutput::default()))
    }

    async fn policy<T>(
        &self,
        request: &S3Request<T>,
        action: &'static str,
        bucket_and_owner: fn(&T) -> (&str, &Option<String>),
    ) -> S3Result<GetBucketPolicyResponse> {
        let (bucket, owner) = bucket_and_owner(&request.input);
        let objects = self
            .objects_for_bucket(request, bucket, owner.as_ref())
            .await?;
        let found = objects
            .for_s3_action(action)
            .bucket_policy(&self.volume, bucket)
            .await
            .map_err(to_s3_error)?;
        match found.document {
            Some(_) => Ok(found),
            None => Err(s3_error!(
                NoSuchBucketPolicy,
                "The bucket policy does not exist"
            )),
        }
    }

    pub(crate) async fn policy_get(
        &self,
        request: S3Request<GetBucketPolicyInput>,
    ) -> HandlerResult<GetBucketPolicyOutput> {
        let found = self.policy(&request, "getbucketpolicy", |it| {
            (&it.bucket, &it.expected_bucket_owner)
        });
        Ok(S3Response::new(GetBucketPolicyOutput {
            policy: found.await?.document,
        }))
    }

    pub(crate) async fn policy_status(
        &self,
        request: S3Request<GetBucketPolicyStatusInput>,
    ) -> HandlerResult<GetBucketPolicyStatusOutput> {
        let found = self.policy(&request, "getbucketpolicystatus", |it| {
            (&it.bucket, &it.expected_bucket_owner)
        });
        let policy_status = Some(PolicyStatus {
            is_public: found.await?.is_public,
        });
        Ok(S3Response::new(GetBucketPolicyStatusOutput {
            policy_status,
        }))
    }

    pub(crate) async fn policy_put(
        &self,
        request: S3Request<PutBucketPolicyInput>,
    ) -> HandlerResult<PutBucketPolicyOutput> {
        xml_digests::verify(&request)?;
        let input = &request.input;
        if input.policy.is_empty() {
            return Err(s3_error!(
                MalformedPolicy,
                "the policy is empty: use DeleteBucketPolicy"
            ));
        }
        let objects = self
            .objects_for_bucket(
                &request,
                &input.bucket,
                input.expected_bucket_owner.as_ref(),
            )
            .await?;
        objects
            .set_bucket_policy(&self.volume, &input.bucket, &input.policy)
            .await
            .map_err(to_s3_error)?;
        Ok(S3Response::new(PutBucketPolicyOutput::default()))
    }

    pub(crate) async fn policy_delete(
        &self,
        request: S3Request<DeleteBucketPolicyInput>,
    ) -> HandlerResult<DeleteBucketPolicyOutput> {
        let input = &request.input;
        let objects = self
            .objects_for_bucket(
                &request,
                &input.bucket,
                input.expected_bucket_owner.as_ref(),
            )
            .await?;
        objects
            .set_bucket_policy(&self.volume, &input.bucket, "")
            .await
            .map_err(to_s3_error)?;
        Ok(S3Response::new(DeleteBucketPolicyOutput::default()))
    }
}
