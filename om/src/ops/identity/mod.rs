//! Operations on the record of rights: groups, roles, named policies, accounts and administrators (docs/design/security.md).

mod edit;
mod explain;
mod grants;
mod lapses;
mod list;
mod record;
mod sync;
mod votes;

pub(crate) use self::edit::check_unused;
pub(crate) use self::lapses::Lapses;
pub(crate) use self::sync::{
    current_administrators, current_group_id, current_name, current_person, is_account_current,
    is_acl_switch_recorded, record_use, renew_administrators, renewed_person, settle_acl_switch,
};
