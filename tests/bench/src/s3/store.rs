//! The S3 load generator. Each client has its own connection. All clients share one thread, which leaves the other
//! cores to the store.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use http_body_util::BodyExt;
use ozone_tests::s3::{Request, S3};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

use super::connection::{Connection, Content, FullResponse};
use super::{Amounts, PART_SIZE, Target};
use crate::error::{BenchError, Result, io_error};

const LARGE: &str = "large";
/// Connections that transfer the parts or ranges of a large object.
const CONNECTIONS: usize = 4;
/// Bytes of a ranged GET: the default of boto3.
const RANGE_SIZE: usize = 8 << 20;

/// An S3 endpoint under test.
pub(crate) struct Store {
    name: &'static str,
    /// The path of the bucket.
    bucket: &'static str,
    s3: S3,
    runtime: Runtime,
    small: Content,
    part: Content,
}

/// Returns an unsigned request without a body.
pub(crate) fn request(method: &'static str, path: &str, query: &[(&str, &str)]) -> Request {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    Request {
        method,
        path: path.to_owned(),
        query: query.iter().map(owned).collect(),
        ..Request::default()
    }
}

impl Store {
    /// Connects to the store and creates the benchmark's bucket.
    pub(crate) fn new(name: &'static str, s3: S3, small: &[u8], part: &[u8]) -> Result<Self> {
        Self::in_bucket(name, "/bench", s3, small, part)
    }

    /// Returns the same store with a new bucket, and sets the `subresource` of that bucket to `document`.
    pub(super) fn with_setting(
        &self,
        bucket: &'static str,
        subresource: &str,
        document: &str,
    ) -> Result<Self> {
        let store = Self::in_bucket(
            self.name,
            bucket,
            self.s3.clone(),
            &self.small.bytes,
            &self.part.bytes,
        )?;
        let content = Content::new(document.as_bytes().to_vec());
        store.call_once(request("PUT", bucket, &[(subresource, "")]), &content)?;
        Ok(store)
    }

    /// Returns the same store and bucket, with another content of the small objects.
    pub(crate) fn with_objects(&self, small: &[u8]) -> Result<Self> {
        Self::open(self.name, self.bucket, self.s3.clone(), small, &[])
    }

    pub(super) fn in_bucket(
        name: &'static str,
        bucket: &'static str,
        s3: S3,
        small: &[u8],
        part: &[u8],
    ) -> Result<Self> {
        let store = Self::open(name, bucket, s3, small, part)?;
        store.call_once(request("PUT", bucket, &[]), &Content::empty())?;
        Ok(store)
    }

    fn open(
        name: &'static str,
        bucket: &'static str,
        s3: S3,
        small: &[u8],
        part: &[u8],
    ) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Self {
            name,
            bucket,
            s3,
            runtime: runtime.map_err(io_error("start threads for", bucket.as_ref()))?,
            small: Content::new(small.to_vec()),
            part: Content::new(part.to_vec()),
        })
    }

    /// Distributes the indexes `0..count` over `clients` concurrent connections.
    fn distribute<F, W>(&self, count: usize, clients: usize, work: F) -> Result<()>
    where
        F: Fn(Connection, Rc<Cell<usize>>) -> W,
        W: Future<Output = Result<()>> + 'static,
    {
        let left = Rc::new(Cell::new(count));
        let local = LocalSet::new();
        local.block_on(&self.runtime, async {
            let mut tasks = Vec::new();
            for _ in 0..clients {
                let connection = Connection::open(&self.s3).await?;
                tasks.push(tokio::task::spawn_local(work(connection, left.clone())));
            }
            for task in tasks {
                task.await.map_err(|_| BenchError::Panicked)??;
            }
            Ok(())
        })
    }
}

/// Claims the next index.
fn next(left: &Cell<usize>) -> Option<usize> {
    let next = left.get().checked_sub(1)?;
    left.set(next);
    Some(next)
}

fn key(prefix: &str, n: usize) -> String {
    format!("{prefix}/{}/{n:06}", n % 10)
}

impl Target for Store {
    fn name(&self) -> &'static str {
        self.name
    }

    fn put(&self, prefix: &str, count: usize, clients: usize) -> Result<()> {
        self.distribute(count, clients, |mut connection, left| {
            let (prefix, content) = (self.path(prefix), self.small.clone());
            async move {
                while let Some(n) = next(&left) {
                    let put = request("PUT", &key(&prefix, n), &[]);
                    connection.call(put, &content).await?;
                }
                Ok(())
            }
        })
    }

    fn get(&self, prefix: &str, count: usize, clients: usize) -> Result<()> {
        self.distribute(count, clients, |mut connection, left| {
            let (prefix, content) = (self.path(prefix), self.small.clone());
            async move {
                let nothing = Content::empty();
                while let Some(n) = next(&left) {
                    let get = request("GET", &key(&prefix, n), &[]);
                    let response = connection.call(get, &nothing).await?;
                    if response.body != content.bytes {
                        return Err(
                            connection.error("GET returned different data than was written")
                        );
                    }
                }
                Ok(())
            }
        })
    }

    fn list(&self, prefix: &str) -> Result<usize> {
        self.runtime.block_on(async {
            let mut connection = Connection::open(&self.s3).await?;
            let (mut found, mut token) = (0, None::<String>);
            let prefix = format!("{prefix}/");
            loop {
                let mut query = vec![("list-type", "2"), ("prefix", prefix.as_str())];
                query.extend(token.as_deref().map(|token| ("continuation-token", token)));
                let list = request("GET", self.bucket, &query);
                let page = connection.call(list, &Content::empty()).await?;
                found += page.count("Key");
                token = page.element("NextContinuationToken");
                if token.is_none() {
                    return Ok(found);
                }
            }
        })
    }

    fn delete(&self, prefix: &str, count: usize, clients: usize) -> Result<()> {
        self.distribute(count, clients, |mut connection, left| {
            let prefix = self.path(prefix);
            async move {
                let nothing = Content::empty();
                while let Some(n) = next(&left) {
                    let delete = request("DELETE", &key(&prefix, n), &[]);
                    connection.call(delete, &nothing).await?;
                }
                Ok(())
            }
        })
    }

    fn put_large(&self, amounts: &Amounts) -> Result<()> {
        let begin = request("POST", &self.path(LARGE), &[("uploads", "")]);
        let begun = self.call_once(begin, &Content::empty())?;
        let id = begun.element("UploadId").unwrap_or_default();
        let etags = Rc::new(std::cell::RefCell::new(vec![
            String::new();
            amounts.parts()
        ]));
        self.distribute(amounts.parts(), CONNECTIONS, |mut connection, left| {
            let path = self.path(LARGE);
            let (id, part, etags) = (id.clone(), self.part.clone(), etags.clone());
            async move {
                while let Some(n) = next(&left) {
                    let number = (n + 1).to_string();
                    let query = [("partNumber", number.as_str()), ("uploadId", id.as_str())];
                    let sent = connection
                        .call(request("PUT", &path, &query), &part)
                        .await?;
                    etags.borrow_mut()[n] = sent.etag;
                }
                Ok(())
            }
        })?;
        let part = |(n, etag): (usize, &String)| {
            let number = n + 1;
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        };
        let parts: String = etags.borrow().iter().enumerate().map(part).collect();
        let whole = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let complete = request("POST", &self.path(LARGE), &[("uploadId", id.as_str())]);
        let done = self.call_once(complete, &Content::new(whole.into_bytes()))?;
        match done.element("ETag") {
            Some(_) => Ok(()),
            None => Err(self.error(&String::from_utf8_lossy(&done.body))),
        }
    }

    fn get_large(&self, amounts: &Amounts) -> Result<()> {
        let wanted = amounts.parts() * PART_SIZE;
        self.runtime.block_on(async {
            let mut connection = Connection::open(&self.s3).await?;
            let get = request("GET", &self.path(LARGE), &[]);
            download(&mut connection, get, &self.part, 0..wanted).await
        })
    }
}

/// Sends `get`, and compares the response with `range` of an object that repeats `part`.
async fn download(
    connection: &mut Connection,
    get: Request,
    part: &Content,
    range: Range<usize>,
) -> Result<()> {
    let wanted = range.len();
    let mut body = connection.begin(get, &Content::empty()).await?.into_body();
    let mut read = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| connection.error(error))?;
        let Some(mut data) = frame.data_ref().cloned() else {
            continue;
        };
        while !data.is_empty() {
            let at = (range.start + read) % PART_SIZE;
            let piece = data.split_to(data.len().min(PART_SIZE - at));
            if piece != part.bytes[at..at + piece.len()] {
                return Err(connection.error("GET returned different data than was written"));
            }
            read += piece.len();
        }
    }
    match read == wanted {
        true => Ok(()),
        false => Err(connection.error(format!("{read} bytes instead of {wanted}"))),
    }
}

impl Store {
    /// Reads and verifies the large object in concurrent ranges, in ascending order.
    pub(crate) fn get_ranges(&self, amounts: &Amounts) -> Result<()> {
        let size = amounts.parts() * PART_SIZE;
        self.distribute(size / RANGE_SIZE, CONNECTIONS, |mut connection, left| {
            let (path, part) = (self.path(LARGE), self.part.clone());
            async move {
                while let Some(n) = next(&left) {
                    let end = size - n * RANGE_SIZE;
                    let (start, mut get) = (end - RANGE_SIZE, request("GET", &path, &[]));
                    get.headers
                        .push(("range".to_owned(), format!("bytes={start}-{}", end - 1)));
                    download(&mut connection, get, &part, start..end).await?;
                }
                Ok(())
            }
        })
    }

    fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
    }

    fn call_once(&self, request: Request, content: &Content) -> Result<FullResponse> {
        self.runtime.block_on(async {
            let mut connection = Connection::open(&self.s3).await?;
            connection.call(request, content).await
        })
    }

    fn error(&self, problem: &str) -> BenchError {
        BenchError::S3 {
            endpoint: self.s3.endpoint.clone(),
            problem: problem.to_owned(),
        }
    }
}
