//! The access keys of users.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    CreateS3KeyRequest, DeleteS3KeyRequest, GetS3SecretRequest, ListS3KeysRequest,
    LookupS3SecretRequest, LookupS3SecretResponse, RevokeS3SecretRequest, S3Key,
    SetS3SecretRequest, SignOutRequest,
};

use super::Accounts;
use crate::objects::call;
use crate::{ClientError, Result};

impl Accounts<'_> {
    /// Creates a secret for a user that has none.
    pub async fn get_s3_secret(self, user: &str) -> Result<String> {
        let request = GetS3SecretRequest {
            kerberos_id: user.to_owned(),
            create_if_not_exist: Some(true),
            generated: None,
        };
        let response = call!(self.0, GetS3SecretRequest, GetS3SecretResponse, request)?;
        Ok(response.s3_secret.aws_secret)
    }

    /// Sets a user's secret.
    pub async fn set_s3_secret(self, user: &str, secret: &str) -> Result<()> {
        let request = SetS3SecretRequest {
            access_id: user.to_owned(),
            secret_key: secret.to_owned(),
        };
        call!(self.0, SetS3SecretRequest, SetS3SecretResponse, request).map(drop)
    }

    /// Revokes a user's secret.
    pub async fn revoke_s3_secret(self, user: &str) -> Result<()> {
        let request = RevokeS3SecretRequest {
            kerberos_id: user.to_owned(),
        };
        call!(
            self.0,
            RevokeS3SecretRequest,
            RevokeS3SecretResponse,
            request
        )
        .map(drop)
    }

    /// Ends a console session of a key on all Recons. Needs an administrator.
    pub async fn sign_out(self, access_id: &str, console_session: u64) -> Result<()> {
        let request = SignOutRequest {
            access_id: access_id.to_owned(),
            console_session,
        };
        call!(self.0, SignOut, SignOut, request).map(drop)
    }

    /// Returns the secret for verifying a user's signatures, and the limits of its key.
    pub async fn lookup_s3_secret(self, access_id: &str) -> Result<LookupS3SecretResponse> {
        let request = LookupS3SecretRequest {
            access_id: access_id.to_owned(),
        };
        call!(self.0, LookupS3Secret, LookupS3Secret, request)
    }

    /// Creates a further or a temporary S3 key, and returns it with its secret.
    pub async fn create_s3_key(self, request: CreateS3KeyRequest) -> Result<S3Key> {
        Ok(call!(self.0, CreateS3Key, CreateS3Key, request)?.key)
    }

    /// Lists the permanent S3 keys of a user.
    pub async fn list_s3_keys(self, user: &str) -> Result<Vec<S3Key>> {
        let request = ListS3KeysRequest {
            user: user.to_owned(),
            made_for_others: None,
        };
        Ok(call!(self.0, ListS3Keys, ListS3Keys, request)?.keys)
    }

    /// Lists up to 500 of the keys that a user has made for other users.
    pub async fn keys_made_for_others(self, user: &str) -> Result<Vec<S3Key>> {
        let request = ListS3KeysRequest {
            user: user.to_owned(),
            made_for_others: Some(true),
        };
        Ok(call!(self.0, ListS3Keys, ListS3Keys, request)?.keys)
    }

    /// Deletes an S3 key of a user, and with it the temporary keys that it has obtained.
    pub async fn delete_s3_key(self, user: &str, access_id: &str) -> Result<()> {
        let request = DeleteS3KeyRequest {
            user: user.to_owned(),
            access_id: access_id.to_owned(),
        };
        call!(self.0, DeleteS3Key, DeleteS3Key, request).map(drop)
    }
}
