//! The operations of WebHDFS.

mod attributes;
mod content;
mod names;
mod rights;
mod snapshots;
mod tokens;
mod usage;

use futures::future::BoxFuture;
use http::Method;
use ozone_gateway::Work;

pub(crate) use self::names::NoEffect;
pub(crate) use self::usage::defaults_of;
use crate::call::Call;
use crate::error::{Exception, Result};
use crate::query::{Query, invalid};
use crate::reply::Reply;

pub(crate) struct Operation {
    pub(crate) name: &'static str,
    method: &'static str,
    pub(crate) run: fn(Call) -> BoxFuture<'static, Result<Reply>>,
}

macro_rules! operations {
    ($($method:ident $name:ident => $handler:path,)*) => {
        const OPERATIONS: &[Operation] = &[$(Operation {
            name: stringify!($name),
            method: stringify!($method),
            run: |call| Box::pin($handler(call)),
        }),*];
    };
}

// The fuzzer reads this table.
operations! {
    GET OPEN => content::open,
    PUT CREATE => content::create,
    POST APPEND => content::append,
    POST TRUNCATE => content::truncate,
    POST CONCAT => content::concat,
    GET GETFILECHECKSUM => content::checksum,
    GET GETFILEBLOCKLOCATIONS => content::locations,
    GET GETFILESTATUS => names::status,
    GET GETFILELINKSTATUS => names::status,
    GET GETLINKTARGET => names::link_target,
    GET LISTSTATUS => names::list,
    GET LISTSTATUS_BATCH => names::list_batch,
    PUT MKDIRS => names::mkdirs,
    PUT RENAME => names::rename,
    DELETE DELETE => names::delete,
    GET GETHOMEDIRECTORY => names::home,
    GET GETTRASHROOT => names::trash_root,
    PUT SETTIMES => attributes::set_times,
    PUT SETREPLICATION => attributes::set_replication,
    GET GETXATTRS => attributes::get_xattrs,
    GET LISTXATTRS => attributes::list_xattrs,
    PUT SETXATTR => attributes::set_xattr,
    PUT REMOVEXATTR => attributes::remove_xattr,
    PUT SETPERMISSION => rights::set_permission,
    PUT SETOWNER => rights::set_owner,
    GET CHECKACCESS => rights::check_access,
    GET GETACLSTATUS => rights::acl_status,
    PUT SETACL => rights::set_acl,
    PUT MODIFYACLENTRIES => rights::modify_entries,
    PUT REMOVEACLENTRIES => rights::remove_entries,
    PUT REMOVEDEFAULTACL => rights::remove_default_acl,
    PUT REMOVEACL => rights::remove_acl,
    GET GETCONTENTSUMMARY => usage::content_summary,
    GET GETQUOTAUSAGE => usage::quota_usage,
    PUT SETQUOTA => usage::set_quota,
    GET GETSTATUS => usage::capacity,
    GET GETSERVERDEFAULTS => usage::server_defaults,
    PUT ALLOWSNAPSHOT => snapshots::allow,
    PUT CREATESNAPSHOT => snapshots::create,
    PUT RENAMESNAPSHOT => snapshots::rename,
    DELETE DELETESNAPSHOT => snapshots::delete,
    GET GETSNAPSHOTLIST => snapshots::list,
    GET GETSNAPSHOTDIFF => snapshots::diff,
    GET GETDELEGATIONTOKEN => tokens::get,
    PUT RENEWDELEGATIONTOKEN => tokens::renew,
    PUT CANCELDELEGATIONTOKEN => tokens::cancel,
}

impl Operation {
    pub(crate) fn work(&self) -> Work {
        match self.name {
            "LISTSTATUS" | "LISTSTATUS_BATCH" | "GETSNAPSHOTLIST" | "GETSNAPSHOTDIFF" => {
                Work::Listing
            }
            _ => Work::Plain,
        }
    }

    pub(crate) fn changes_files(&self) -> bool {
        self.method != "GET" && !self.name.ends_with("DELEGATIONTOKEN")
    }
}

/// Returns the operation that a request names.
pub(crate) fn find(method: &Method, query: &Query) -> Result<&'static Operation> {
    let name = query.required("op")?;
    match OPERATIONS
        .iter()
        .find(|operation| operation.name.eq_ignore_ascii_case(name))
    {
        Some(operation) if operation.method == method.as_str() => Ok(operation),
        Some(operation) => Err(invalid(
            "op",
            &format!("{} with the method {}", operation.name, operation.method),
        )),
        None => Err(Exception::Unsupported
            .with(format!("{name} is not supported: see docs/guide/hadoop.md"))),
    }
}
