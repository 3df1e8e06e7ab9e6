//! Modes, owners and POSIX ACLs.

use ozone_client::acl::{ACCESS, DEFAULT, Tag};
use ozone_client::model::PosixAcl;
use ozone_client::ofs::{AclChange, AclSpec, FileStatus, acl_subject, parse_rwx, rwx};
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::Result;
use crate::query::invalid;
use crate::reply::{self, Reply};

const STICKY: u32 = 0o1000;
const SET_GID: u32 = 0o2000;

/// A directory keeps its set-gid bit, which the client can neither see nor send.
pub(super) async fn set_permission(call: Call) -> Result<Reply> {
    let mode = call
        .query
        .mode("permission")?
        .ok_or_else(|| invalid("permission", "a value"))?;
    let status = call.ofs.status(&call.path).await?;
    let kept = if status.is_directory() {
        status.mode & SET_GID
    } else {
        0
    };
    call.ofs.set_permission(&call.path, mode | kept).await?;
    Ok(reply::empty())
}

pub(super) async fn set_owner(call: Call) -> Result<Reply> {
    let [owner, group] = ["owner", "group"].map(|name| call.query.get(name).map(str::to_owned));
    if owner.is_none() && group.is_none() {
        return Err(invalid("owner", "an owner or a group"));
    }
    call.ofs.set_owner(&call.path, owner, group).await?;
    Ok(reply::empty())
}

pub(super) async fn check_access(call: Call) -> Result<Reply> {
    let wanted = parse_rwx(call.query.required("fsaction")?)
        .ok_or_else(|| invalid("fsaction", "rights such as r-x"))?;
    call.ofs.check_access(&call.path, wanted).await?;
    Ok(reply::empty())
}

pub(super) async fn acl_status(call: Call) -> Result<Reply> {
    let status = call.ofs.status(&call.path).await?;
    Ok(reply::document(
        &tokio::task::spawn_blocking(move || describe(&status)).await?,
    ))
}

/// Omits the entries that the mode shows. Blocks on the user database.
fn describe(status: &FileStatus) -> Value {
    let mut entries = Vec::new();
    for (name, scope) in [(ACCESS, ""), (DEFAULT, "default:")] {
        let Some(acl) = status.row().and_then(|row| row.acl(name)) else {
            continue;
        };
        let shown = acl.entries().filter(|(tag, _)| {
            name == DEFAULT || !matches!(tag, Tag::Owner | Tag::Mask | Tag::Other)
        });
        entries
            .extend(shown.map(|(tag, bits)| format!("{scope}{}:{}", acl_subject(tag), rwx(bits))));
    }
    json!({ "AclStatus": {
        "owner": reply::owner(status),
        "group": status.group,
        "permission": reply::permission(status),
        "stickyBit": status.mode & STICKY != 0,
        "entries": entries,
    } })
}

async fn spec(call: &Call, needs_permissions: bool) -> Result<AclSpec> {
    Ok(AclSpec::parse(call.query.required("aclspec")?, needs_permissions).await?)
}

async fn change_acl(call: &Call, change: AclChange) -> Result<Reply> {
    call.ofs.change_acl(&call.path, &change).await?;
    Ok(reply::empty())
}

pub(super) async fn set_acl(call: Call) -> Result<Reply> {
    change_acl(&call, AclChange::Set(spec(&call, true).await?)).await
}

pub(super) async fn modify_entries(call: Call) -> Result<Reply> {
    change_acl(&call, AclChange::Modify(spec(&call, true).await?)).await
}

pub(super) async fn remove_entries(call: Call) -> Result<Reply> {
    change_acl(&call, AclChange::Remove(spec(&call, false).await?)).await
}

pub(super) async fn remove_default_acl(call: Call) -> Result<Reply> {
    change_acl(&call, AclChange::RemoveDefault).await
}

pub(super) async fn remove_acl(call: Call) -> Result<Reply> {
    change_acl(&call, AclChange::RemoveAll).await
}
