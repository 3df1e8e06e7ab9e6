//! Direct access to block files on this host. A datanode passes their descriptors over its short-circuit socket
//! (docs/design/data-path.md).

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_proto::local::LocalRequest;
use ozone_rpc::local::LocalClient;
use parking_lot::Mutex;

/// Maximum wait for a connection that another request is using.
const BUSY_TIMEOUT: Duration = Duration::from_millis(10);

/// Short-circuit connections by datanode UUID. Each is opened on first use.
#[derive(Debug, Default)]
pub(crate) struct LocalDatanodes(DashMap<String, Arc<LocalDatanode>>);

#[derive(Debug)]
pub(crate) struct LocalDatanode {
    uuid: String,
    client: Mutex<Option<LocalClient>>,
}

impl LocalDatanodes {
    pub(crate) fn get(&self, uuid: &str) -> Arc<LocalDatanode> {
        let datanode = self.0.entry(uuid.to_owned()).or_insert_with(|| {
            Arc::new(LocalDatanode {
                uuid: uuid.to_owned(),
                client: Mutex::default(),
            })
        });
        datanode.clone()
    }
}

impl LocalDatanode {
    /// Requests a block file, and blocks until the reply. Fails with `ConnectionRefused` if the datanode is not running
    /// on this host, and with `ResourceBusy` during another request.
    pub(crate) fn request_file(
        &self,
        request: &LocalRequest,
        timeout: Duration,
    ) -> io::Result<File> {
        let slot = self.client.try_lock_for(BUSY_TIMEOUT);
        let mut slot = slot.ok_or(io::ErrorKind::ResourceBusy)?;
        let mut client = match slot.take() {
            Some(client) => client,
            None => LocalClient::connect(&self.uuid)?,
        };
        // A failed connection is dropped.
        let (reply, file) = client.call(request, timeout)?;
        *slot = Some(client);
        if !reply.success {
            return Err(io::Error::other(reply.error));
        }
        file.map(File::from)
            .ok_or_else(|| io::Error::other("no file descriptor received (fd limit?)"))
    }
}
