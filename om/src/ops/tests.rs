//! `cargo test -p ozone-om --lib the_constants -- --nocapture` prints the table of all verbs.

use super::*;
use crate::access::rights::Access;
use crate::ops::operation::Space;

/// Returns the names of the flags that are set.
fn set(flags: &[(bool, &str)]) -> String {
    let names = flags.iter().filter(|(is_set, _)| *is_set);
    Vec::from_iter(names.map(|(_, name)| *name)).join(" ")
}

fn row(name: &str, verb: &Verb) -> String {
    let effects = set(&[
        (verb.effects.beyond_buckets, "global"),
        (verb.effects.system_call, "system-call"),
        (verb.effects.write_back, "write-back"),
        (verb.effects.queued, "queued"),
        (verb.effects.content, "content"),
        (verb.effects.acl, "acl"),
    ]);
    let flags = set(&[
        (verb.is_heartbeat, "heartbeat"),
        (verb.unblocks_others, "unblocks-others"),
        (verb.is_cancellable, "cancellable"),
        (verb.records_account, "records-account"),
        (verb.may_omit_unsent_changes, "may-omit-unsent"),
        (verb.checks_unread_path, "unread-path"),
        (verb.takes_snapshot, "takes-snapshot"),
        (verb.confirms_leadership, "confirms-leadership"),
        (!verb.needs_early_check, "no-early-check"),
    ]);
    let of_write = match verb.kind {
        Kind::Write => format!("{:?} | {} | {effects}", verb.space, verb.since_layout),
        Kind::Read | Kind::Leader => "| |".to_owned(),
    };
    format!(
        "| {name} | {:?} | {:?} | {} | {:?} | {:?} | {:?} | {:?} | {:?} | {of_write} | {flags} |",
        verb.kind,
        verb.access,
        verb.s3_action.unwrap_or_default(),
        verb.needed_by,
        verb.services,
        verb.facts,
        verb.rows,
        verb.content,
    )
}

/// `rights` and `plan` may replace any column but the kind and the flags. They must replace `ByMessage`.
#[test]
fn the_constants_of_all_verbs_leave_nothing_undecided() {
    println!(
        "| verb | kind | access | S3 action | mounts | services | facts | rows | content | space | layout | effects | flags |"
    );
    println!("{}|", "|---".repeat(13));
    for body in empty_messages() {
        let name = name(&body);
        println!("{}", row(name, verb(&body)));
        assert_ne!(rights_of(&body).access, Access::ByMessage, "{name}");
        assert_ne!(plan(&body).space, Space::ByMessage, "{name}");
    }
}

#[test]
fn a_conditional_patch_recalls_buffered_writes() {
    for etag in [None, Some("abc".to_owned())] {
        let mut patch = ozone_proto::om::PatchKeyRequest::default();
        patch.put.key_args.expected_e_tag = etag.clone();
        let plan = plan(&Body::PatchKey(patch));
        assert_eq!(plan.content.is_some(), etag.is_some());
    }
}
