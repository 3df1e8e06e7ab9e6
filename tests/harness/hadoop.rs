//! Hadoop's `FileSystem` and its streams in a [`Jvm`]. Each is also an [`Object`], for all other methods.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde_json::{Value, json};

use crate::java::{Exception, Jvm, Object, bytes, to_bytes};
use crate::{Cluster, Daemons};

/// The address of a filesystem, and the settings of its client.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// For example `ofs://127.0.0.1:9862`.
    pub uri: String,
    /// Keys of Hadoop and Ozone.
    pub settings: BTreeMap<String, String>,
}

impl Endpoint {
    /// Any filesystem, with the client's defaults.
    pub fn new(uri: &str) -> Self {
        Self {
            uri: uri.to_owned(),
            settings: BTreeMap::new(),
        }
    }

    /// `ofs://` at one OM. The client gives up after two attempts instead of 500.
    pub fn ofs(om: &str) -> Self {
        Self::new(&format!("ofs://{om}")).with("ozone.client.failover.max.attempts", "2")
    }

    /// Adds or replaces a setting.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.settings.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Adds the settings without which `hsync` and `hflush` send nothing.
    pub fn with_hsync(self) -> Self {
        self.with("ozone.fs.hsync.enabled", "true")
            .with("ozone.client.hbase.enhancements.allowed", "true")
    }
}

impl Cluster {
    /// `ofs://` of this cluster.
    pub fn ofs(&self) -> Endpoint {
        Endpoint::ofs(self.om_address())
    }
}

impl Daemons {
    /// `ofs://` of this cluster: of its service of OMs, with failover, or else of its only OM.
    pub fn ofs(&self) -> Endpoint {
        let Some(service) = self.properties().get("ozone.om.service.ids") else {
            return Endpoint::ofs(self.property("ozone.om.address"));
        };
        let prefixes = [
            "ozone.om.service.ids",
            "ozone.om.nodes.",
            "ozone.om.address.",
        ];
        let mut settings = self.properties().clone();
        settings.retain(|key, _| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        let uri = format!("ofs://{service}");
        Endpoint { uri, settings }
    }
}

impl Jvm {
    /// Creates a new client, which shares no cache with the others.
    #[track_caller]
    pub fn connect(&self, endpoint: &Endpoint) -> FileSystem {
        self.try_connect(endpoint).expect("a client")
    }

    /// Like [`connect`](Self::connect), but returns an exception.
    pub fn try_connect(&self, endpoint: &Endpoint) -> Result<FileSystem, Exception> {
        let args = json!([endpoint.uri, endpoint.settings]);
        self.steps().try_object("connect", args).map(FileSystem)
    }

    /// Returns a `Configuration` with the settings of `endpoint`.
    pub fn configuration(&self, endpoint: &Endpoint) -> Object {
        self.steps()
            .object("configuration", json!([endpoint.settings]))
    }

    fn steps(&self) -> Object {
        self.class("FileSystems")
    }
}

/// A Hadoop `FileSystem`. Paths are `/volume/bucket/key`.
#[derive(Clone, Debug)]
pub struct FileSystem(Object);

impl Deref for FileSystem {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.0
    }
}

impl FileSystem {
    /// Creates a directory with its parents, including the volume and the bucket.
    pub fn mkdirs(&self, path: &str) -> Result<bool, Exception> {
        Ok(self.try_call("mkdirs", json!([path]))? == true)
    }

    /// Creates or replaces a file, and closes it.
    pub fn write(&self, path: &str, content: &[u8]) -> Result<(), Exception> {
        let args = json!([self.handle(), path, bytes(content)]);
        self.jvm().steps().try_call("write", args).map(drop)
    }

    /// Reads a file to its end.
    pub fn read(&self, path: &str) -> Result<Vec<u8>, Exception> {
        let args = json!([self.handle(), path]);
        Ok(to_bytes(&self.jvm().steps().try_call("read", args)?))
    }

    /// Opens a new file for writing.
    pub fn create(&self, path: &str, overwrite: bool) -> Result<Stream, Exception> {
        self.try_object("create", json!([path, overwrite]))
            .map(Stream)
    }

    /// Opens a file for writing at its end.
    pub fn append(&self, path: &str) -> Result<Stream, Exception> {
        self.try_object("append", json!([path])).map(Stream)
    }

    /// Opens a file for reading.
    pub fn open(&self, path: &str) -> Result<Stream, Exception> {
        self.try_object("open", json!([path])).map(Stream)
    }

    /// Returns the `FileStatus`: `len`, `directory`, `owner`, `modificationTime` and so on.
    pub fn status(&self, path: &str) -> Result<Value, Exception> {
        self.try_call("getFileStatus", json!([path]))
    }

    /// Returns the names in a directory, in the order of `listStatus`.
    pub fn list(&self, path: &str) -> Result<Vec<String>, Exception> {
        let entries = self.try_call("listStatus", json!([path]))?;
        let name = |entry: &Value| {
            let path = entry["path"].as_str().expect("a path");
            path.rsplit('/').next().expect("a name").to_owned()
        };
        Ok(entries
            .as_array()
            .expect("a list")
            .iter()
            .map(name)
            .collect())
    }

    /// Renames a file or a directory.
    pub fn rename(&self, from: &str, to: &str) -> Result<bool, Exception> {
        Ok(self.try_call("rename", json!([from, to]))? == true)
    }

    /// Deletes a file or a directory.
    pub fn delete(&self, path: &str, recursive: bool) -> Result<bool, Exception> {
        Ok(self.try_call("delete", json!([path, recursive]))? == true)
    }
}

/// An `FSDataInputStream` or an `FSDataOutputStream`. Dropping it leaves it open.
#[derive(Clone, Debug)]
pub struct Stream(Object);

impl Deref for Stream {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.0
    }
}

impl Stream {
    /// Writes in one call.
    pub fn write(&self, content: &[u8]) -> Result<(), Exception> {
        self.try_call("write", json!([bytes(content)])).map(drop)
    }

    /// Needs [`Endpoint::with_hsync`] on `ofs://`.
    pub fn hsync(&self) -> Result<(), Exception> {
        self.try_call("hsync", json!([])).map(drop)
    }

    /// Reads the next `limit` bytes, or fewer at the end of the file.
    pub fn read(&self, limit: usize) -> Result<Vec<u8>, Exception> {
        let args = json!([self.handle(), limit]);
        Ok(to_bytes(&self.jvm().steps().try_call("readNext", args)?))
    }

    /// Reads exactly `len` bytes at `offset`.
    pub fn read_at(&self, offset: u64, len: usize) -> Result<Vec<u8>, Exception> {
        let args = json!([self.handle(), offset, len]);
        Ok(to_bytes(&self.jvm().steps().try_call("readAt", args)?))
    }

    /// Closes the stream.
    pub fn close(&self) -> Result<(), Exception> {
        self.try_call("close", json!([])).map(drop)
    }
}
