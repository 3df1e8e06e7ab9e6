//! Expands the registry table into functions that call the methods of the message inside a request body.
//!
//! Dispatch is static, so no future is boxed. The fallback arms cover the verbs of other sections, and replies that
//! belong to another verb.

use super::{Operation, Verb};

/// Returns the constant of a verb. Does not compile if the registry lists the verb under another kind.
pub(crate) fn listed<T: Operation, const KIND: u8>(_: &T) -> &'static Verb {
    const { assert!(T::VERB.kind as u8 == KIND) };
    const { &T::VERB }
}

/// Each entry is `request variant => response variant`. Each function has the documentation of its trait method.
macro_rules! registry {
    (
        write { $($write:ident => $write_reply:ident,)* }
        read { $($read:ident => $read_reply:ident,)* }
        leader { $($leader:ident => $leader_reply:ident,)* }
    ) => {
        registry!(@all $(Write $write $write_reply)* $(Read $read $read_reply)* $(Leader $leader $leader_reply)*);
        registry!(@write $($write $write_reply)*);
        registry!(@read $($read $read_reply)*);

        pub(crate) async fn serve(body: &Body, ctx: &Serve<'_>) -> Result<Reply> {
            match body {
                $(Body::$leader(op) => op.serve(ctx).await.map(Reply::$leader_reply),)*
                _ => Err(refuse::not_supported()),
            }
        }
    };

    (@all $($kind:ident $verb:ident $reply:ident)*) => {
        /// Returns an empty message of each verb.
        #[cfg(test)]
        fn empty_messages() -> impl Iterator<Item = Body> {
            let all: &[fn() -> Body] = &[$(|| Body::$verb(Default::default()),)*];
            all.to_vec().into_iter().map(|empty| empty())
        }

        /// Returns the name of the verb's variant.
        pub(crate) fn name(body: &Body) -> &'static str {
            match body { $(Body::$verb(_) => stringify!($verb),)* }
        }

        pub(crate) fn verb(body: &Body) -> &'static Verb {
            match body { $(Body::$verb(op) => listed::<_, { Kind::$kind as u8 }>(op),)* }
        }

        pub(crate) fn rights_of(body: &Body) -> Rights<'_> {
            match body { $(Body::$verb(op) => Operation::rights(op),)* }
        }

        fn list_targets(body: &Body, targets: &mut Targets<'_>) {
            match body { $(Body::$verb(op) => Operation::targets(op, targets),)* }
        }

        pub(crate) fn plan(body: &Body) -> Plan {
            match body { $(Body::$verb(op) => Operation::plan(op),)* }
        }

        pub(crate) fn inputs(body: &mut Body) -> Inputs<'_> {
            match body { $(Body::$verb(op) => Operation::inputs(op),)* }
        }

        pub(crate) fn leasable<'r>(body: &Body, reply: &'r mut Reply) -> Option<Leasable<'r>> {
            match (body, reply) {
                $((Body::$verb(op), Reply::$reply(reply)) => op.leasable(reply),)*
                _ => None,
            }
        }

        pub(crate) fn grant_delegations(body: &Body, reply: &mut Reply, grantor: &Grantor<'_>) {
            match (body, reply) {
                $((Body::$verb(op), Reply::$reply(reply)) => op.grant_delegations(reply, grantor),)*
                _ => {}
            }
        }
    };

    (@write $($verb:ident $reply:ident)*) => {
        pub(crate) fn validate(body: &Body) -> Result<()> {
            match body {
                $(Body::$verb(op) => op.validate(),)*
                _ => Ok(()),
            }
        }

        pub(crate) async fn prepare(body: &mut Body, ctx: &mut Prepare<'_>) -> Result<()> {
            match body {
                $(Body::$verb(op) => op.prepare(ctx).await,)*
                _ => Ok(()),
            }
        }

        fn apply_unchecked(body: &Body, ctx: &mut Apply<'_>) -> Result<Reply> {
            match body {
                $(Body::$verb(op) => op.apply(ctx).map(Reply::$reply),)*
                _ => Err(refuse::not_applicable()),
            }
        }

        pub(crate) fn register_opens(body: &Body, reply: &Reply, leader: &Leader) {
            match (body, reply) {
                $((Body::$verb(op), Reply::$reply(reply)) => op.register_opens(reply, leader),)*
                _ => {}
            }
        }

        pub(crate) async fn finish(body: &Body, reply: Option<&Reply>, client: &[u8], leader: &Leader) -> Result<()> {
            match body {
                $(Body::$verb(op) => {
                    let reply = match reply {
                        Some(Reply::$reply(reply)) => Some(reply),
                        _ => None,
                    };
                    WriteOperation::finish(op, reply, client, leader).await
                },)*
                _ => Ok(()),
            }
        }
    };

    (@read $($verb:ident $reply:ident)*) => {
        /// Serves a read from `rows`, without block locations. Refuses other requests.
        pub fn read(body: &Body, rows: &impl Rows) -> Result<Reply> {
            match body {
                $(Body::$verb(op) => op.read(rows).map(Reply::$reply),)*
                _ => Err(refuse::not_supported()),
            }
        }

        pub(crate) fn read_snapshot(body: &mut Body, bucket: (&str, &str), rows: &impl Rows) -> Result<Reply> {
            match body {
                $(Body::$verb(op) => op.read_snapshot(bucket, rows).map(Reply::$reply),)*
                _ => Err(refuse::not_supported()),
            }
        }

        pub(crate) async fn complete(body: &Body, reply: &mut Reply, replica: &Replica, principal: Option<&Principal>) -> Result<()> {
            match (body, reply) {
                $((Body::$verb(op), Reply::$reply(reply)) => op.complete(reply, replica, principal).await,)*
                _ => Ok(()),
            }
        }
    };
}

pub(crate) use registry;
