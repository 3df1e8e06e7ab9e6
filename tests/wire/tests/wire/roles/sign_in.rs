//! A gateway obtains no identity without a valid token.

use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::sign_in::change_issuer_request::Change;
use ozone_proto::sign_in::sign_in_request::Proof;
use ozone_proto::sign_in::{
    ChangeIssuerRequest, RecordSignInRequest, SignInRequest, StorePublishedRequest,
};

use super::issue;
use crate::secure::{self, User};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_gateway_can_only_pass_a_token_on() {
    let cluster = secure::start(1);
    let gateway = User::with_file(&cluster, "root", &issue(&cluster, "gateway", &[]));
    let sign_in = |proof| {
        Body::SignIn(SignInRequest {
            proof,
            seconds: 900,
            ..Default::default()
        })
    };
    let change = ChangeIssuerRequest {
        name: "corp".into(),
        change: Some(Change::Remove(true)),
        published: None,
    };
    for (body, expected) in [
        (sign_in(None), Status::InvalidRequest),
        (
            sign_in(Some(Proof::Token("a.b.c".into()))),
            Status::InvalidToken,
        ),
        (
            sign_in(Some(Proof::Code(Default::default()))),
            Status::PermissionDenied,
        ),
        (
            Body::RecordSignIn(RecordSignInRequest::default()),
            Status::PermissionDenied,
        ),
        (
            Body::StorePublished(StorePublishedRequest::default()),
            Status::PermissionDenied,
        ),
        (Body::ChangeIssuer(change), Status::PermissionDenied),
    ] {
        let reply = gateway.call(body).await;
        assert_eq!(reply.status(), expected, "{reply:?}");
    }
}
