//! Direct access to block files on this host. A datanode passes their descriptors over its short-circuit socket
//! (docs/adr/0005).

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_proto::local::LocalRequest;
use ozone_rpc::local::LocalClient;
use parking_lot::Mutex;

/// Timeout for a datanode to share or release a block file.
pub(crate) const SHARE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for a connection that another request is using.
const BUSY_TIMEOUT: Duration = Duration::from_millis(10);

/// Short-circuit connections by datanode UUID. Each is opened on first use.
#[derive(Debug, Default)]
pub(crate) struct LocalDatanodes(DashMap<String, Arc<LocalDatanode>>);

#[derive(Debug)]
pub(crate) struct LocalDatanode {
    uuid: String,
    client: Mutex<Option<LocalClient>>,
    /// A second connection for files that the datanode does not track, so that its failure releases no backing file.
    untracked: Mutex<Option<LocalClient>>,
}

/// A datanode's reply on the short-circuit socket.
#[derive(Debug)]
pub(crate) enum LocalReply {
    Done(Option<File>),
    Refused { reason: String, unverified: bool },
}

impl LocalDatanodes {
    pub(crate) fn get(&self, uuid: &str) -> Arc<LocalDatanode> {
        let datanode = self.0.entry(uuid.to_owned()).or_insert_with(|| {
            Arc::new(LocalDatanode {
                uuid: uuid.to_owned(),
                client: Mutex::default(),
                untracked: Mutex::default(),
            })
        });
        datanode.clone()
    }
}

impl LocalDatanode {
    pub(crate) fn uuid(&self) -> &str {
        &self.uuid
    }

    /// Whether the connection for backing files is open. Blocks while it is in use.
    pub(crate) fn is_connected(&self) -> bool {
        self.client.lock().is_some()
    }

    /// Sends a request and blocks until the reply. Fails if the datanode is not running on this host.
    pub(crate) fn call(&self, request: &LocalRequest, timeout: Duration) -> io::Result<LocalReply> {
        call(&mut self.client.lock(), &self.uuid, request, timeout)
    }

    /// Like [`call`](Self::call), but fails with `ResourceBusy` while the connection is in use.
    pub(crate) fn call_if_idle(
        &self,
        request: &LocalRequest,
        timeout: Duration,
    ) -> io::Result<LocalReply> {
        self.try_call(&self.client, request, timeout)
    }

    /// Requests a file that the datanode does not track. Fails with `ResourceBusy` during another such request.
    pub(crate) fn request_file(
        &self,
        request: &LocalRequest,
        timeout: Duration,
    ) -> io::Result<LocalReply> {
        self.try_call(&self.untracked, request, timeout)
    }

    fn try_call(
        &self,
        connection: &Mutex<Option<LocalClient>>,
        request: &LocalRequest,
        timeout: Duration,
    ) -> io::Result<LocalReply> {
        match connection.try_lock_for(BUSY_TIMEOUT) {
            Some(mut slot) => call(&mut slot, &self.uuid, request, timeout),
            None => Err(io::ErrorKind::ResourceBusy.into()),
        }
    }
}

fn call(
    slot: &mut Option<LocalClient>,
    uuid: &str,
    request: &LocalRequest,
    timeout: Duration,
) -> io::Result<LocalReply> {
    let mut client = match slot.take() {
        Some(client) => client,
        None => LocalClient::connect(uuid)?,
    };
    // A failed connection is dropped, which releases all files that were shared through it.
    let (reply, file) = client.call(request, timeout)?;
    *slot = Some(client);
    Ok(match reply.success {
        true => LocalReply::Done(file.map(File::from)),
        false => LocalReply::Refused {
            reason: reply.error,
            unverified: reply.unverified,
        },
    })
}
