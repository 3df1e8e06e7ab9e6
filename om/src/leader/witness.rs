//! The leader's knowledge of SCM's record of its position.

use ozone_proto::epoch::Position;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Witnessed {
    /// The position that SCM has last stored or confirmed.
    pub(crate) position: Option<Position>,
    /// The SCM process that first confirmed a position.
    pub(crate) first_scm: Option<u64>,
    /// Whether a restore has requested an epoch that has not begun yet.
    pub(crate) awaits_epoch: bool,
    /// Whether this leader has begun the present epoch.
    pub(crate) began_epoch: bool,
}
