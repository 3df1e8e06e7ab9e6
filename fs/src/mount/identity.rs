//! Opens the ledger of a mount, and gives each of its servers the same identity at the OM.

use std::fs::File;
use std::io;
use std::sync::Arc;

use ozone_client::Client;
use ozone_common::ids::ClientId;
use prost::Message;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::cache::numbers::skip_handles;
use crate::ledger::change::watch_call;
use crate::ledger::{Kind, Ledger};
use crate::mount::MountError;
use crate::mount::options::MountOptions;

/// Each server has 2 to this power call ids, and as many handles.
const NUMBER_BITS: u32 = 40;

#[derive(Clone, PartialEq, Message)]
struct ClientRecord {
    #[prost(string, tag = "1")]
    id: String,
    /// The number of the present server, from 0.
    #[prost(uint64, tag = "2")]
    server: u64,
    #[prost(string, tag = "3")]
    cluster: String,
    /// The result of [`fixed_options`].
    #[prost(string, tag = "4")]
    options: String,
}

/// Returns an empty file for the ledger of a mount. It lasts as long as a process holds it.
pub fn new_ledger() -> io::Result<File> {
    Ok(memfd_create("ozone-ledger", MemfdFlags::CLOEXEC)?.into())
}

/// Opens the ledger in `file`. If it is not new, `client` takes the place of the last server's. Blocks.
pub(super) fn open(
    file: Arc<File>,
    client: &Client,
    options: &MountOptions,
) -> Result<Ledger, MountError> {
    let ledger = Ledger::open(file).map_err(|error| match error.kind() {
        io::ErrorKind::OutOfMemory => MountError::Abandoned(error.to_string()),
        _ => MountError::Takeover(error.to_string()),
    })?;
    let mut own = ClientRecord {
        id: client.identity().to_string(),
        server: 0,
        cluster: client.cluster_id().unwrap_or_default().to_owned(),
        options: fixed_options(options),
    };
    if let Some(last) = ledger.get::<ClientRecord>(Kind::Client, 0) {
        for (subject, was, is) in [
            ("cluster", &last.cluster, &own.cluster),
            ("options", &last.options, &own.options),
        ] {
            if was != is {
                let reason =
                    format!("it has the {subject} {was}, not {is}: keep that, or unmount first");
                return Err(MountError::Takeover(reason));
            }
        }
        let id = last
            .id
            .parse::<ClientId>()
            .map_err(|error| MountError::Abandoned(error.to_string()))?;
        (own.id, own.server) = (last.id, last.server + 1);
        client.succeed(id, own.server << NUMBER_BITS);
        skip_handles(own.server << NUMBER_BITS);
    }
    ledger.put(Kind::Client, 0, || own);
    client.watch_calls(watch_call);
    Ok(ledger)
}

/// Names the cluster and the options that all servers of a mount must share. The text must stay the same in later releases.
pub fn fixed_traits(client: &Client, options: &MountOptions) -> String {
    let mut options = options.clone();
    options.apply_limits(client.config());
    let cluster = client.cluster_id().unwrap_or_default();
    format!(
        "the cluster {cluster} and the options {}",
        fixed_options(&options)
    )
}

/// Lists the options that only a new mount can change. The text must stay the same in later releases.
fn fixed_options(options: &MountOptions) -> String {
    let flags = [
        ("ro", options.read_only),
        ("sync", options.sync),
        ("noexec", options.noexec),
        ("nosuid", options.nosuid),
        ("nodev", options.nodev),
        ("allow_other", options.allow_other),
        ("rights=om", options.asks_om),
    ];
    let mut list = format!("subdir=/{}", options.subdir.trim_matches('/'));
    for (name, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
        list.push(',');
        list.push_str(name);
    }
    list
}
