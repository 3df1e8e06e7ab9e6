//! The OM's lines in the audit log. Each part of a batch gets the line that it would have as a request of its own.

mod paths;

use std::sync::Arc;

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchRequest, BatchResponse};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_telemetry::audit::{AuditLog, Event, shortened};
use serde_json::json;

use self::paths::{Named, Paths};
use crate::ops::inode::batch;
use crate::ops::operation::{Operation, Targets};
use crate::ops::{self, special};
use crate::replica::Replica;
use crate::request::peer::{Peer, Trust};
use crate::state::target::Target;

/// An operation with more targets gets several lines, so that it omits no name.
const TARGETS_PER_LINE: usize = 4;

/// The lines of a request that waits for its result. They are also written if the request is cancelled.
#[derive(Default)]
pub(crate) struct Entry(Option<Box<Lines>>);

struct Lines {
    log: AuditLog,
    /// The fields that all lines have.
    shared: Event,
    /// The request, or the parts of its batch and then its trailing create.
    actions: Vec<Action>,
    paths: Paths,
}

/// One operation.
struct Action {
    op: String,
    /// The user that has written the data of a mount, or an empty text.
    writer: String,
    targets: Vec<Named>,
}

impl Action {
    fn new(op: String, writer: &str, list: impl FnOnce(&mut dyn FnMut(Target<'_>))) -> Self {
        let mut targets = Vec::new();
        list(&mut |target| {
            if !matches!(target, Target::Session(0)) {
                targets.push(Named::of(target));
            }
        });
        Self {
            op,
            writer: shortened(writer),
            targets,
        }
    }

    fn of_request(body: &Body) -> Self {
        let writer = special::writer(body);
        Self::new(op_name(body), writer, |visit| ops::targets(body, visit))
    }

    fn of_part(op: &str, writer: &str, part: &impl Operation) -> Self {
        Self::new(op.to_owned(), writer, |visit| {
            part.targets(&mut Targets::named(visit));
        })
    }

    fn of_batch(batch: &BatchRequest) -> Vec<Self> {
        let parts = batch.parts.iter().map(|part| match &part.change {
            Some(Part::Create(r)) => Self::of_part("CREATE", "", r),
            Some(Part::SetAttr(r)) => Self::of_part("SET_ATTR", "", r),
            Some(Part::Commit(r)) => Self::of_part("COMMIT", &r.writer, r),
            Some(Part::Unlink(r)) => Self::of_part("UNLINK", "", r),
            Some(Part::Rename(r)) => Self::of_part("RENAME", "", r),
            Some(Part::Link(r)) => Self::of_part("LINK", "", r),
            Some(Part::Publish(r)) => Self::of_part("PUBLISH", "", r),
            None => Self::new("BATCH".to_owned(), "", |_| ()),
        });
        let create = batch.create.iter().map(|r| Self::of_part("CREATE", "", r));
        parts.chain(create).collect()
    }
}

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

fn failure(status: Status, message: &str) -> Option<String> {
    (status != Status::Ok).then(|| format!("{} {message}", status.as_str_name()))
}

impl Entry {
    /// The lines name the claimed users only if the peer may act for others. Heartbeats get no line.
    pub(crate) fn new(log: &AuditLog, request: &OmRequest, peer: &Peer) -> Self {
        let Some(body) = request
            .body
            .as_ref()
            .filter(|body| !ops::verb(body).is_heartbeat)
        else {
            return Self::default();
        };
        let batch = special::as_batch(body);
        let mut actions = match batch.filter(|it| (1..=batch::MAX_PARTS).contains(&it.parts.len()))
        {
            Some(batch) => Action::of_batch(batch),
            None => vec![Action::of_request(body)],
        };
        let user = match peer.trust() {
            Trust::AnyUser => request.user_info.as_ref().map_or("", |it| it.user_name()),
            Trust::Only(user) => {
                actions.iter_mut().for_each(|it| it.writer.clear());
                user
            }
        };
        let id = ozone_telemetry::request::split(request.trace_id()).0;
        let mut params = json!({ "targets": [], "requestId": shortened(id) });
        if let Peer::Hadoop {
            real_user: Some(real),
            ..
        } = peer
        {
            params["realUser"] = json!(shortened(real));
        }
        let shared = Event {
            user: shortened(user),
            ip: peer.address(),
            params,
            ..Event::default()
        };
        Self(Some(Box::new(Lines {
            log: log.clone(),
            shared,
            actions,
            paths: Paths::default(),
        })))
    }

    /// Reads the paths of the targets that the request names by id. After a failure, the lines have the ids.
    pub(crate) async fn read_paths(&mut self, replica: &Replica) {
        let Some(lines) = &mut self.0 else { return };
        let targets = lines.actions.iter().flat_map(|it| &it.targets);
        let by_id = targets.filter(|it| !matches!(it, Named::Text(_)));
        let targets: Arc<[Named]> = by_id.cloned().collect();
        let paths = match targets.len() {
            0 => return,
            1..=TARGETS_PER_LINE => {
                Box::pin(replica.read_cached(move |rows| Paths::read(rows, &targets))).await
            }
            _ => Box::pin(replica.read(move |store| Paths::read(&store.view(), &targets))).await,
        };
        lines.paths = paths.unwrap_or_default();
    }

    /// Writes the lines, and returns `response`.
    pub(crate) fn finish(self, response: OmResponse) -> OmResponse {
        let Some(mut lines) = self.0 else {
            return response;
        };
        let actions = std::mem::take(&mut lines.actions);
        if let Some(Reply::SignIn(key)) = &response.body {
            lines.shared.params["signedIn"] = json!({
                "issuer": key.issuer, "subject": key.subject, "user": key.user, "accessId": key.access_id,
            });
        }
        match &response.body {
            Some(Reply::Batch(reply)) => lines.write_batch(&actions, reply),
            _ => {
                let failure = failure(response.status(), response.message());
                actions
                    .iter()
                    .for_each(|it| lines.write(it, Some(&failure)));
            }
        }
        response
    }
}

impl Lines {
    /// The operations without an outcome have had no effect, and get their lines when the mount sends them again.
    fn write_batch(&mut self, actions: &[Action], reply: &BatchResponse) {
        for (action, outcome) in actions.iter().zip(&reply.outcomes) {
            let status = Status::try_from(outcome.status.cast_signed());
            let failure = failure(status.unwrap_or(Status::InternalError), &outcome.message);
            self.write(action, Some(&failure));
            if matches!(action.op.as_str(), "CREATE" | "RENAME")
                && let Some(named) = outcome.inode.as_ref().and_then(|it| it.r#ref.as_ref())
            {
                self.paths.set(named);
            }
        }
        if let Some(create) = actions.last().filter(|_| reply.created.is_some()) {
            self.write(create, Some(&None));
        }
    }

    /// `outcome` is `None` if it is unknown, and otherwise has the reason of a failure.
    fn write(&self, action: &Action, outcome: Option<&Option<String>>) {
        let none = action.targets.is_empty().then_some(&[][..]);
        for targets in action.targets.chunks(TARGETS_PER_LINE).chain(none) {
            let mut event = self.shared.clone();
            event.op.clone_from(&action.op);
            event.params["targets"] = targets.iter().map(|it| self.paths.show(it)).collect();
            if !action.writer.is_empty() {
                event.user.clone_from(&action.writer);
            }
            let line = self.log.begin(event);
            if let Some(failure) = outcome {
                line.finish(failure.clone());
            }
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.actions.iter().for_each(|it| self.write(it, None));
    }
}
