//! Delegation tokens. The OM keeps them, so each is valid at all gateways.

use serde_json::json;

use crate::auth::Proof;
use crate::call::Call;
use crate::error::{Exception, Result};
use crate::reply::{self, Reply};

/// The OM sees only the gateway's certificate, and so cannot stop a token from outliving itself.
fn check_kerberos(call: &Call) -> Result<()> {
    if call.proof == Proof::Kerberos {
        return Ok(());
    }
    Err(Exception::AccessControl
        .with("Delegation tokens are issued and renewed only with a Kerberos ticket"))
}

pub(super) async fn get(call: Call) -> Result<Reply> {
    if call.proof == Proof::None {
        // Hadoop's client then continues with `user.name`.
        return Ok(reply::document(&json!({ "Token": null })));
    }
    check_kerberos(&call)?;
    let renewer = call
        .gateway
        .authenticator
        .user_of(call.query.get("renewer").unwrap_or(call.user()))
        .await?;
    let own_kind = if call.is_https() {
        "SWEBHDFS delegation"
    } else {
        "WEBHDFS delegation"
    };
    let (kind, authority) = (
        call.query.get("kind").unwrap_or(own_kind),
        call.authority()?,
    );
    let service = call.query.get("service").unwrap_or(authority.as_str());
    let token = call
        .ofs
        .client()
        .get_hadoop_token(&renewer, kind, service)
        .await?;
    Ok(reply::document(&json!({ "Token": { "urlString": token } })))
}

async fn id(call: &Call) -> Result<u64> {
    Ok(call
        .gateway
        .authenticator
        .token(call.query.required("token")?)
        .await?
        .id)
}

pub(super) async fn renew(call: Call) -> Result<Reply> {
    check_kerberos(&call)?;
    let token = call.ofs.client().renew_token(id(&call).await?).await?;
    Ok(reply::document(&json!({ "long": token.expires_ms })))
}

pub(super) async fn cancel(call: Call) -> Result<Reply> {
    call.ofs.client().cancel_token(id(&call).await?).await?;
    Ok(reply::empty())
}
