//! `ozone version`.

use anyhow::Result;

use crate::output;

pub(crate) const REVISION: &str = env!("OZONE_REVISION");

/// Prints the version and build information.
pub(crate) fn print() -> Result<()> {
    output::line(format_args!(
        "Ozone (Rust) {}\nRevision: {}\nLayout versions: OM {}, SCM {}\nPlatform: {}-{}\nDebug assertions: {}",
        env!("CARGO_PKG_VERSION"),
        REVISION,
        ozone_om::store::layout_version::LayoutVersion::CURRENT,
        ozone_scm::LAYOUT_VERSION,
        std::env::consts::OS,
        std::env::consts::ARCH,
        if cfg!(debug_assertions) { "on" } else { "off" }
    ))
}
