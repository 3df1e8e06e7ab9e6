//! ListOpenFiles: the keys that are not committed yet, and then the files that sessions have open.

use ozone_kv::Keys;
use ozone_om_schema::OpenKey;
use ozone_proto::namespace::InodeRow;
use ozone_proto::om::{KeyInfo, ListOpenFilesRequest, ListOpenFilesResponse};

use crate::access::rights::Access;
use crate::error::{Result, refuse, unless_refused};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::state::namespace::{self, locations};
use crate::state::reads::key_info::{self, Names};
use crate::state::reads::paths;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of entries in a reply.
const PAGE: usize = 1000;
/// Maximum number of open keys that a request counts, and of open files that it compares with the prefix.
const MAX_VISITED: usize = 10_000;

/// An object id, and a session that has the object open. Its token is `object:session`.
type Open = (u64, u64);

impl Operation for ListOpenFilesRequest {
    type Reply = ListOpenFilesResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    /// Recalls the delegations in the bucket of the prefix, under which mounts buffer the creates of open files.
    fn targets(&self, targets: &mut Targets<'_>) {
        let mut names = self.path().trim_start_matches('/').split('/');
        if let (Some(volume), Some(bucket)) =
            (names.next(), names.next().filter(|it| !it.is_empty()))
        {
            targets.add(Target::Bucket(volume, bucket));
        }
    }
}

impl LeaderOperation for ListOpenFilesRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let after = parse_open(self.token())?;
        let (total, opens) = ctx.leader.open_files.page(after, MAX_VISITED + 1);
        let mut page = Page {
            prefix: format!("/{}", self.path().trim_start_matches('/')),
            limit: (self.count() as usize).clamp(1, PAGE),
            reply: ListOpenFilesResponse::default(),
        };
        let token = self.token().to_owned();
        let read = ctx.leader.read(move |rows| {
            if after.is_none() {
                page.add_keys(rows, &token)?;
            }
            page.add_files(rows, &opens)?;
            let keys = tables::OPEN_KEY
                .scan_keys(rows, &Keys::all(), MAX_VISITED)?
                .len();
            let has_more = page.reply.has_more();
            Ok(ListOpenFilesResponse {
                total_open_key_count: Some((keys + total) as u64),
                continuation_token: page.reply.continuation_token.filter(|_| has_more),
                ..page.reply
            })
        });
        read.await
    }
}

/// Returns `None` for the empty token, and for that of an open key, which is the key of its row.
fn parse_open(token: &str) -> Result<Option<Open>> {
    if token.is_empty() || token.starts_with('/') {
        return Ok(None);
    }
    let open = token
        .split_once(':')
        .and_then(|(object, session)| object.parse().ok().zip(session.parse().ok()));
    let invalid =
        || refuse::invalid("invalid continuation token: use the one from the previous page");
    open.map(Some).ok_or_else(invalid)
}

struct Page {
    prefix: String,
    limit: usize,
    reply: ListOpenFilesResponse,
}

impl Page {
    /// Returns false if the page is full.
    fn add(&mut self, client: u64, info: KeyInfo) -> bool {
        if self.reply.key_info.len() == self.limit {
            self.reply.has_more = Some(true);
            return false;
        }
        self.reply.client_id.push(client);
        self.reply.key_info.push(info);
        true
    }

    fn add_keys(&mut self, rows: &impl Rows, token: &str) -> Result<()> {
        let keys = OpenKey::with_path(&self.prefix).after_cursor(token);
        for (key, row) in tables::OPEN_KEY.scan(rows, &keys, self.limit + 1)? {
            let token = key.to_string();
            let path = token.rsplit_once('/').unwrap_or_default().0;
            let inode = row.inode.unwrap_or_default();
            let info = if inode.hsync_client == 0 {
                describe(path, inode)
            } else {
                // The file may have been renamed.
                let (path, inode) =
                    find(rows, inode.object_id)?.unwrap_or_else(|| (path.to_owned(), inode));
                KeyInfo {
                    metadata: vec![key_info::hsync_mark(row.client_id)],
                    ..describe(&path, inode)
                }
            };
            if self.add(row.client_id, info) {
                self.reply.continuation_token = Some(token);
            }
        }
        Ok(())
    }

    fn add_files(&mut self, rows: &impl Rows, opens: &[Open]) -> Result<()> {
        if self.reply.has_more() {
            return Ok(());
        }
        for &(object, session) in opens.iter().take(MAX_VISITED) {
            if let Some((path, row)) =
                find(rows, object)?.filter(|(path, _)| path.starts_with(&self.prefix))
            {
                let mut info = describe(&path, row);
                info.metadata.push(key_info::hsync_mark(session));
                if !self.add(session, info) {
                    return Ok(());
                }
            }
            self.reply.continuation_token = Some(format!("{object}:{session}"));
        }
        self.reply.has_more = Some(opens.len() > MAX_VISITED);
        Ok(())
    }
}

/// Returns the path and the inode of an object, or `None` if it has no name.
fn find(rows: &impl Rows, object_id: u64) -> Result<Option<(String, InodeRow)>> {
    let found = locations::locate(rows, object_id).and_then(|inode| {
        let row = namespace::find(rows, &inode)?.row;
        let above = inode.dir.and_then(|dir| paths::directory(rows, &dir));
        Ok(above.map(|above| {
            (
                format!("{above}/{}", String::from_utf8_lossy(&inode.name)),
                row,
            )
        }))
    });
    Ok(unless_refused(found)?.flatten())
}

/// Leaves out the locations, tags and metadata, which may be large.
fn describe(path: &str, row: InodeRow) -> KeyInfo {
    let mut parts = path.splitn(4, '/').skip(1);
    let [volume, bucket, key] = [(); 3].map(|()| parts.next().unwrap_or_default());
    KeyInfo {
        key_location_list: Vec::new(),
        metadata: Vec::new(),
        tags: Vec::new(),
        ..key_info::of(
            Names {
                volume,
                bucket,
                key,
            },
            row,
            None,
        )
    }
}
