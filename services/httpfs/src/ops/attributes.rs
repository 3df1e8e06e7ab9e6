//! Times, replication and extended attributes.

use ozone_client::ofs::{Kind, Times, XAttrEncoding, XAttrFlags};
use serde_json::json;

use crate::call::Call;
use crate::error::Result;
use crate::reply::{self, Reply};

/// A time of -1 stays as it is.
pub(super) async fn set_times(call: Call) -> Result<Reply> {
    let given = |time: Option<i64>| time.and_then(|ms| u64::try_from(ms).ok());
    let times = Times {
        modified_ms: given(call.query.number("modificationtime")?),
        accessed_ms: given(call.query.number("accesstime")?),
    };
    call.ofs.set_times(&call.path, times).await?;
    Ok(reply::empty())
}

/// Replication is fixed when a file is written, so this succeeds only if nothing has to change.
pub(super) async fn set_replication(call: Call) -> Result<Reply> {
    let wanted: Option<u32> = call.query.number("replication")?;
    let status = call.ofs.status(&call.path).await?;
    Ok(reply::boolean(
        status.kind == Kind::File && wanted.is_none_or(|wanted| wanted == status.replication),
    ))
}

pub(super) async fn get_xattrs(call: Call) -> Result<Reply> {
    let encoding = XAttrEncoding::named(call.query.get("encoding"))?;
    let found = call
        .ofs
        .status(&call.path)
        .await?
        .xattrs(&call.query.all("xattr.name"))?;
    let xattrs: Vec<_> = found
        .iter()
        .map(|(name, value)| json!({ "name": name, "value": encoding.encode(value) }))
        .collect();
    reply::counted(&json!({ "XAttrs": xattrs }), &call.memory())
}

/// The protocol wraps this array in a string.
pub(super) async fn list_xattrs(call: Call) -> Result<Reply> {
    let names = call.ofs.status(&call.path).await?.xattr_names();
    reply::counted(
        &json!({ "XAttrNames": json!(names).to_string() }),
        &call.memory(),
    )
}

pub(super) async fn set_xattr(call: Call) -> Result<Reply> {
    let [create, replace] = call.query.words("flag", ["CREATE", "REPLACE"])?;
    let flags = XAttrFlags {
        create: create || !replace,
        replace: replace || !create,
    };
    let value = XAttrEncoding::decode(call.query.get("xattr.value").unwrap_or_default())?;
    call.ofs
        .set_xattr(&call.path, call.query.required("xattr.name")?, value, flags)
        .await?;
    Ok(reply::empty())
}

pub(super) async fn remove_xattr(call: Call) -> Result<Reply> {
    call.ofs
        .remove_xattr(&call.path, call.query.required("xattr.name")?)
        .await?;
    Ok(reply::empty())
}
