//! Issuers of OpenID Connect, and the exchange of their tokens.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::sign_in::{
    ChangeIssuerRequest, ListIssuersRequest, ListedIssuer, SignInRequest, SignInResponse,
};

use super::Accounts;
use crate::error::{ClientError, Result};
use crate::objects::call;

impl Accounts<'_> {
    /// Changes an issuer or its rules, and returns the id of an added rule. Needs an administrator.
    pub async fn change_issuer(self, request: ChangeIssuerRequest) -> Result<u64> {
        call!(self.0, ChangeIssuer, ChangeIssuer, request).map(|reply| reply.rule)
    }

    /// Returns all issuers with their rules. Needs an administrator.
    pub async fn list_issuers(self) -> Result<Vec<ListedIssuer>> {
        call!(self.0, ListIssuers, ListIssuers, ListIssuersRequest {}).map(|reply| reply.issuers)
    }

    /// Has the OM verify a token or a code, and returns a temporary key. Needs a gateway or Recon.
    pub async fn sign_in(self, request: SignInRequest) -> Result<SignInResponse> {
        call!(self.0, SignIn, SignIn, request)
    }
}
