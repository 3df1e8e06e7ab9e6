//! Expands the registry table into implementations of the operation traits for the request body.
//!
//! Every method forwards to the message inside the body. Dispatch is static, so no future is boxed. The fallback arms
//! cover the verbs of other sections, and replies that belong to another verb.

/// Defines `kind` and the trait implementations. Each entry is `request variant => response variant`.
macro_rules! registry {
    (
        write { $($write:ident => $write_reply:ident,)* }
        read { $($read:ident => $read_reply:ident,)* }
        leader { $($leader:ident => $leader_reply:ident,)* }
    ) => {
        /// Returns the section of the registry that lists the verb.
        pub(crate) fn kind(body: &Body) -> Kind {
            match body {
                $(Body::$write(_) => Kind::Write,)*
                $(Body::$read(_) => Kind::Read,)*
                $(Body::$leader(_) => Kind::Leader,)*
            }
        }

        /// Returns the name of the verb's variant.
        pub(crate) fn name(body: &Body) -> &'static str {
            match body {
                $(Body::$write(_) => stringify!($write),)*
                $(Body::$read(_) => stringify!($read),)*
                $(Body::$leader(_) => stringify!($leader),)*
            }
        }

        // The block keeps these imports out of the registry's module.
        const _: () = {
            use ozone_proto::namespace::Change;
            use ozone_proto::om::OzoneAclInfo;
            use $crate::access::rights::{Access, NeedVisitor};
            use $crate::state::principal::Principal;
            use $crate::state::apply::CommandContext;
            use $crate::store::BatchOverlay;
            use $crate::leader::grants::Grantor;
            use $crate::leader::Leader;
            use $crate::replica::Replica;
            use $crate::leader::grants::{Scope, Footprint, Leasable};
            use $crate::ops::operation::*;
            use $crate::state::retry_cache::RetryCache;
            use $crate::access::privileged_attributes::Owner;
            use $crate::store::layout_version::LayoutVersion;
            use $crate::ops::inode::incremental_truncate::Steps;

            registry!(@all $($write $write_reply)* $($read $read_reply)* $($leader $leader_reply)*);
            registry!(@write $($write $write_reply)*);
            registry!(@read $($read $read_reply)*);
            registry!(@leader $($leader $leader_reply)*);
        };
    };

    (@all $($verb:ident $reply:ident)*) => {
        #[deny(clippy::missing_trait_methods)]
        impl Operation for Body {
            type Reply = Reply;

            fn access(&self) -> Access<'_> {
                match self {
                    $(Body::$verb(op) => op.access(),)*
                }
            }

            fn targets(&self, visit: Visitor<'_>) {
                match self {
                    $(Body::$verb(op) => op.targets(visit),)*
                }
            }

            fn row_bound(&self) -> RowBound {
                match self {
                    $(Body::$verb(op) => op.row_bound(),)*
                }
            }

            fn needs(&self, visit: NeedVisitor<'_>) {
                match self {
                    $(Body::$verb(op) => op.needs(visit),)*
                }
            }

            fn needed_by(&self) -> $crate::access::rights::Mounts {
                match self {
                    $(Body::$verb(op) => op.needed_by(),)*
                }
            }

            fn admits(&self, role: ozone_security::identity::Role) -> bool {
                match self {
                    $(Body::$verb(op) => Operation::admits(op, role),)*
                }
            }

            fn add_facts(&self, facts: &mut ozone_proto::namespace::RequestFacts) {
                match self {
                    $(Body::$verb(op) => op.add_facts(facts),)*
                }
            }

            fn s3_action(&self) -> Option<&'static str> {
                match self {
                    $(Body::$verb(op) => op.s3_action(),)*
                }
            }

            fn audit_name(&self) -> Option<String> {
                match self {
                    $(Body::$verb(op) => op.audit_name(),)*
                }
            }

            fn unblocks_others(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.unblocks_others(),)*
                }
            }

            fn is_heartbeat(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.is_heartbeat(),)*
                }
            }

            fn usage_may_lag(&self) -> bool {
                match self {
                    $(Body::$verb(op) => Operation::usage_may_lag(op),)*
                }
            }

            fn may_omit_unsent_changes(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.may_omit_unsent_changes(),)*
                }
            }

            fn checks_unread_path(&self) -> bool {
                match self {
                    $(Body::$verb(op) => Operation::checks_unread_path(op),)*
                }
            }

            fn wanted_delegation(&self) -> Option<(Scope, u32)> {
                match self {
                    $(Body::$verb(op) => Operation::wanted_delegation(op),)*
                }
            }

            fn new_files(&self) -> Option<Footprint> {
                match self {
                    $(Body::$verb(op) => Operation::new_files(op),)*
                }
            }

            fn is_cancellable(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.is_cancellable(),)*
                }
            }

            fn records_account(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.records_account(),)*
                }
            }

            fn content_access(&self) -> Option<ContentAccess> {
                match self {
                    $(Body::$verb(op) => op.content_access(),)*
                }
            }

            fn leasable<'r>(&self, reply: &'r mut Reply) -> Option<Leasable<'r>> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.leasable(reply),)*
                    _ => None,
                }
            }

            fn mark_unsent(&self, reply: &mut Reply) {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.mark_unsent(reply),)*
                    _ => {}
                }
            }

            fn grant_delegations(&self, reply: &mut Reply, grantor: &Grantor<'_>) {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.grant_delegations(reply, grantor),)*
                    _ => {}
                }
            }
        }
    };

    (@write $($verb:ident $reply:ident)*) => {
        #[deny(clippy::missing_trait_methods)]
        impl WriteOperation for Body {
            fn space(&self) -> Space {
                match self {
                    $(Body::$verb(op) => op.space(),)*
                    _ => Space::Frees,
                }
            }

            fn since_layout(&self) -> LayoutVersion {
                match self {
                    $(Body::$verb(op) => op.since_layout(),)*
                    _ => LayoutVersion::FIRST,
                }
            }

            fn requested_redundancy(&self) -> Option<$crate::state::redundancy::RequestedRedundancy<'_>> {
                match self {
                    $(Body::$verb(op) => op.requested_redundancy(),)*
                    _ => None,
                }
            }

            fn needs_early_check(&self) -> bool {
                match self {
                    $(Body::$verb(op) => op.needs_early_check(),)*
                    _ => true,
                }
            }

            fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
                match self {
                    $(Body::$verb(op) => op.restrict(owner),)*
                    _ => Ok(()),
                }
            }

            fn acls_mut(&mut self) -> &mut [OzoneAclInfo] {
                match self {
                    $(Body::$verb(op) => op.acls_mut(),)*
                    _ => &mut [],
                }
            }

            fn new_owner(&self) -> Option<&str> {
                match self {
                    $(Body::$verb(op) => op.new_owner(),)*
                    _ => None,
                }
            }

            fn validate(&self) -> Result<()> {
                match self {
                    $(Body::$verb(op) => op.validate(),)*
                    _ => Ok(()),
                }
            }

            async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
                match self {
                    $(Body::$verb(op) => op.prepare(ctx).await,)*
                    _ => Ok(()),
                }
            }

            fn content(&mut self) -> Vec<Content<'_>> {
                match self {
                    $(Body::$verb(op) => WriteOperation::content(op),)*
                    _ => Vec::new(),
                }
            }

            async fn run_steps(&self, steps: &mut Steps<'_>) -> Result<()> {
                match self {
                    $(Body::$verb(op) => op.run_steps(steps).await,)*
                    _ => Ok(()),
                }
            }

            fn accepted_parts(&self, reply: &Reply) -> Vec<bool> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.accepted_parts(reply),)*
                    _ => Vec::new(),
                }
            }

            fn trailing_create(&self) -> Option<&ozone_proto::namespace::CreateRequest> {
                match self {
                    $(Body::$verb(op) => op.trailing_create(),)*
                    _ => None,
                }
            }

            fn skip_trailing_create(&mut self) {
                match self {
                    $(Body::$verb(op) => op.skip_trailing_create(),)*
                    _ => {}
                }
            }

            fn part_effects(&self) -> Vec<(u64, LeaseEffects)> {
                match self {
                    $(Body::$verb(op) => op.part_effects(),)*
                    _ => Vec::new(),
                }
            }

            fn new_directories(&self) -> Vec<(Scope, u64)> {
                match self {
                    $(Body::$verb(op) => op.new_directories(),)*
                    _ => Vec::new(),
                }
            }

            fn lease_effects(&self) -> LeaseEffects {
                match self {
                    $(Body::$verb(op) => op.lease_effects(),)*
                    _ => LeaseEffects::DEFAULT,
                }
            }

            fn apply(&self, ctx: &mut Apply<'_>) -> Result<Reply> {
                match self {
                    $(Body::$verb(op) => op.apply(ctx).map(Reply::$reply),)*
                    _ => Err(refuse::not_applicable()),
                }
            }

            fn apply_parts(&self, command: &CommandContext, rows: &mut BatchOverlay) -> Option<Result<(Reply, Vec<Change>)>> {
                match self {
                    $(Body::$verb(op) => {
                        let applied = op.apply_parts(command, rows)?;
                        Some(applied.map(|(reply, changes)| (Reply::$reply(reply), changes)))
                    },)*
                    _ => None,
                }
            }

            fn update_retry_cache(&self, reply: &Reply, client: &[u8], cache: &mut RetryCache) {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.update_retry_cache(reply, client, cache),)*
                    _ => {}
                }
            }

            fn snapshot_step(&self) -> Option<SnapshotStep> {
                match self {
                    $(Body::$verb(op) => op.snapshot_step(),)*
                    _ => None,
                }
            }

            fn register_opens(&self, reply: &Reply, leader: &Leader) {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.register_opens(reply, leader),)*
                    _ => {}
                }
            }

            fn secrets<'r>(&self, reply: &'r mut Reply) -> Vec<&'r mut String> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => WriteOperation::secrets(op, reply),)*
                    _ => Vec::new(),
                }
            }

            async fn after_apply(&self, reply: Option<&Reply>, client: &[u8], leader: &Leader) -> Result<()> {
                match self {
                    $(Body::$verb(op) => {
                        let reply = match reply {
                            Some(Reply::$reply(reply)) => Some(reply),
                            _ => None,
                        };
                        op.after_apply(reply, client, leader).await
                    },)*
                    _ => Ok(()),
                }
            }
        }
    };

    (@read $($verb:ident $reply:ident)*) => {
        #[deny(clippy::missing_trait_methods)]
        impl ReadOperation for Body {
            fn opens(&self) -> Option<(u64, u64)> {
                match self {
                    $(Body::$verb(op) => op.opens(),)*
                    _ => None,
                }
            }

            async fn prepare_read(&mut self, leader: &Leader, principal: Option<&Principal>) -> Result<()> {
                match self {
                    $(Body::$verb(op) => op.prepare_read(leader, principal).await,)*
                    _ => Ok(()),
                }
            }

            fn read(&self, rows: &impl Rows) -> Result<Reply> {
                match self {
                    $(Body::$verb(op) => op.read(rows).map(Reply::$reply),)*
                    _ => Err(refuse::not_supported()),
                }
            }

            fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Reply> {
                match self {
                    $(Body::$verb(op) => op.read_snapshot(bucket, rows).map(Reply::$reply),)*
                    _ => Err(refuse::not_supported()),
                }
            }

            fn read_snapshot_dir(&self, rows: &impl Rows) -> Result<Reply> {
                match self {
                    $(Body::$verb(op) => op.read_snapshot_dir(rows).map(Reply::$reply),)*
                    _ => Err(refuse::not_supported()),
                }
            }

            async fn complete(&self, reply: &mut Reply, replica: &Replica, principal: Option<&Principal>) -> Result<()> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.complete(reply, replica, principal).await,)*
                    _ => Ok(()),
                }
            }

            fn extent_map<'r>(&self, reply: &'r mut Reply) -> Option<&'r mut ozone_proto::namespace::GetExtentsResponse> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.extent_map(reply),)*
                    _ => None,
                }
            }

            fn resolved_inode(&self, reply: &Reply) -> Option<u64> {
                match (self, reply) {
                    $((Body::$verb(op), Reply::$reply(reply)) => op.resolved_inode(reply),)*
                    _ => None,
                }
            }
        }
    };

    (@leader $($verb:ident $reply:ident)*) => {
        #[deny(clippy::missing_trait_methods)]
        impl LeaderOperation for Body {
            fn needs_read_barrier(&self, leader: &Leader) -> bool {
                match self {
                    $(Body::$verb(op) => op.needs_read_barrier(leader),)*
                    _ => true,
                }
            }

            async fn serve(&self, ctx: &Serve<'_>) -> Result<Reply> {
                match self {
                    $(Body::$verb(op) => op.serve(ctx).await.map(Reply::$reply),)*
                    _ => Err(refuse::not_supported()),
                }
            }
        }
    };
}

pub(crate) use registry;
