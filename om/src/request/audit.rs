//! The OM's lines in the audit log.

use ozone_common::audit::{AuditLog, Event, Pending, shortened};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use serde_json::json;

use crate::ops;
use crate::request::peer::{Peer, Trust};
use crate::state::target::Target;

/// A request with more targets gets several lines, so that a batch omits no name.
const TARGETS_PER_LINE: usize = 4;

/// The lines of a request that waits for its result.
#[derive(Default)]
pub(crate) struct Entry(Vec<Pending>);

/// Converts `CreateVolumeRequest` to `CREATE_VOLUME`. The body decides, because `cmd_type` is not validated.
fn op_name(body: &Body) -> String {
    if let Some(name) = ops::plan(body).audit_name {
        return name.to_owned();
    }
    let mut name = String::new();
    for letter in ops::name(body).trim_end_matches("Request").chars() {
        name.extend((letter.is_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_uppercase());
    }
    name
}

impl Entry {
    /// The lines name the claimed user only if the peer may act for others. Heartbeats get no line.
    pub(crate) fn new(log: &AuditLog, request: &OmRequest, peer: &Peer) -> Self {
        let Some(body) = request
            .body
            .as_ref()
            .filter(|body| !ops::verb(body).is_heartbeat)
        else {
            return Self::default();
        };
        let mut all = Vec::new();
        ops::targets(body, &mut |target| {
            if !matches!(target, Target::Session(0)) {
                all.push(shortened(&target.to_string()));
            }
        });
        let user = match peer.trust() {
            Trust::AnyUser => request.user_info.as_ref().map_or("", |it| it.user_name()),
            Trust::Only(user) => user,
        };
        let op = op_name(body);
        let line = |targets| {
            let mut params = json!({ "targets": targets, "requestId": shortened(ozone_common::request::split(request.trace_id()).0) });
            if let Peer::Hadoop {
                real_user: Some(real),
                ..
            } = peer
            {
                params["realUser"] = json!(shortened(real));
            }
            log.begin(Event {
                user: shortened(user),
                ip: peer.address(),
                op: op.clone(),
                params,
                failure: None,
            })
        };
        let none = all.is_empty().then_some(&[][..]);
        Self(all.chunks(TARGETS_PER_LINE).chain(none).map(line).collect())
    }

    /// Writes the lines, and returns `response`.
    pub(crate) fn finish(self, response: OmResponse) -> OmResponse {
        for mut line in self.0 {
            if let Some(Reply::SignIn(key)) = &response.body {
                let identity = json!({
                    "issuer": key.issuer, "subject": key.subject, "user": key.user, "accessId": key.access_id,
                });
                line.note("signedIn", identity);
            }
            let status = response.status();
            line.finish(
                (status != Status::Ok)
                    .then(|| format!("{} {}", status.as_str_name(), response.message())),
            );
        }
        response
    }
}
