//! Encrypts the content of a request before it enters the log, and decrypts that of a reply (docs/design/security.md).

use bytes::Bytes;
use futures::FutureExt;
use ozone_proto::encryption::{CallerKeys, FileEncryption, KeyKind, Suite, WrappingKey};
use ozone_proto::namespace::{BucketRow, CommitRequest, DirRef, Extent, InodeRef, InodeRow};
use ozone_proto::om::{KeyArgs, OmRequest, OmResponse};

use crate::error::{Result, refuse, unless_refused};
use crate::leader::Leader;
use crate::ops::encryption::{check_user, provide};
use crate::ops::operation::{Content, Proposer};
use crate::ops::{self, special};
use crate::replica::Replica;
use crate::replica::keyring::extents::conceal;
use crate::replica::keyring::shared_windows::shares_window;
use crate::state::encryption::{customer_key_needed, default_in, default_of};
use crate::state::message::is_from_hadoop_client;
use crate::state::namespace::{self, key_path};
use crate::state::open_keys::OpenedKey;
use crate::state::principal::Principal;
use crate::state::reads::uploads;
use crate::store::View;

type Encryption = Option<Box<FileEncryption>>;

/// Decides the encryption of new keys, and removes plain text, clear secrets and customers' keys from `request`.
pub(super) async fn conceal_request(
    request: &mut OmRequest,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<()> {
    let keys = request.context.as_mut().and_then(|it| it.keys.take());
    let principal = keys
        .as_ref()
        .and_then(|_| Principal::of(request))
        .map(Box::new);
    let mut concealer = Concealer {
        leader,
        proposer,
        keys: keys.map(|it| *it).unwrap_or_default(),
        last_bucket: None,
        principal,
    };
    let all = request
        .body
        .as_mut()
        .map(|body| ops::inputs(body).content());
    for content in all.unwrap_or_default() {
        Box::pin(concealer.conceal(content)).await?;
    }
    Ok(())
}

/// Gives the extents in `response` the form that clients read. Leaves out the neighbours whose key is missing.
pub(super) async fn reveal_response(
    request: &OmRequest,
    response: &mut OmResponse,
    replica: &Replica,
) -> Result<()> {
    let Some(map) = response.body.as_mut().and_then(special::extent_map) else {
        return Ok(());
    };
    let keys = request.context.as_ref().and_then(|it| it.keys.as_ref());
    let row = map.inode.as_ref().and_then(|it| it.row.as_ref());
    let customer = row.and_then(|row| row.encryption.as_ref()?.unlock(&keys?.read_key));
    // Datanodes decrypt for Hadoop clients, so these receive no token of a stored block.
    let reads_blocks = !is_from_hadoop_client(request);
    let is_confined = request
        .leader_context
        .as_ref()
        .is_some_and(|it| it.confined());
    let hides_windows = reads_blocks
        && is_confined
        && (map.extents.iter().any(shares_window)
            || map
                .neighbours
                .iter()
                .any(|it| it.extents.iter().any(shares_window)));
    replica.reveal(&mut map.extents, customer).await?;
    for mut file in std::mem::take(&mut map.neighbours) {
        if replica.reveal(&mut file.extents, None).await.is_ok() {
            map.neighbours.push(file);
        }
    }
    if hides_windows {
        replica.hide_shared_windows(map).boxed().await?;
    }
    Ok(())
}

/// Leaves the refusals of its lookups to apply, which checks the caller's rights first.
struct Concealer<'a> {
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
    keys: CallerKeys,
    /// Set if a checked caller has sent `keys`.
    principal: Option<Box<Principal>>,
    /// The id and the default of a bucket, for the further parts of a batch.
    last_bucket: Option<(u64, Encryption)>,
}

impl Concealer<'_> {
    async fn conceal(&mut self, content: Content<'_>) -> Result<()> {
        match content {
            Content::NewKey(args) => self.new_key(args).await,
            Content::OpenKey(args, client) => {
                self.begun_key(args, move |rows, name, _| {
                    Ok(OpenedKey::find(rows, name, client)?.row.inode)
                })
                .await
            }
            Content::Part(args) => {
                self.begun_key(args, |rows, name, bucket| {
                    Ok(uploads::find(name, bucket, rows)?.inode)
                })
                .await
            }
            Content::QueuedFile(commit, stored) => {
                let own = self.encryption_of(stored).await?;
                self.file(commit, own.flatten()).await
            }
            Content::File(commit) => match self.encryption_of(commit.r#ref.clone()).await? {
                Some(own) => self.file(commit, own).await,
                None => {
                    // The file may have been encrypted, so the data must not enter the log. No file has this version.
                    commit.extents.clear();
                    commit.expected_data_version = Some(u64::MAX);
                    Ok(())
                }
            },
        }
    }

    /// Returns `None` if the file does not exist.
    async fn encryption_of(&self, file: Option<InodeRef>) -> Result<Option<Encryption>> {
        let Some(file) = file else { return Ok(None) };
        let own = self
            .leader
            .read_cached(move |rows| Ok(namespace::find(rows, &file)?.row.encryption));
        unless_refused(own.await)
    }

    async fn default_in(&mut self, dir: DirRef) -> Result<Encryption> {
        if let Some((id, default)) = &self.last_bucket
            && *id == dir.bucket_id
        {
            return Ok(default.clone());
        }
        let default = self
            .leader
            .read_cached(move |rows| default_in(rows, &dir))
            .await?;
        self.last_bucket = Some((dir.bucket_id, default.clone()));
        Ok(default)
    }

    async fn file(&mut self, commit: &mut CommitRequest, own: Encryption) -> Result<()> {
        if commit.extents.is_empty() {
            return Ok(());
        }
        let dir = commit
            .r#ref
            .as_ref()
            .and_then(|it| it.dir)
            .unwrap_or_default();
        let encryption = own.or(self.default_in(dir).await?);
        self.extents(&mut commit.extents, encryption.as_deref(), dir)
            .await
    }

    async fn new_key(&self, args: &mut KeyArgs) -> Result<()> {
        let (volume, name) = (args.volume_name.clone(), args.bucket_name.clone());
        let bucket = self
            .leader
            .read_cached(move |rows| namespace::bucket(rows, &volume, &name));
        let bucket = unless_refused(bucket.await)?.unwrap_or_default();
        args.encryption = self.requested()?.or_else(|| default_of(&bucket));
        Box::pin(self.check_choice(args, &bucket)).await?;
        self.extents(
            &mut args.extents,
            args.encryption.as_deref(),
            namespace::bucket_root(&bucket),
        )
        .await
    }

    /// A writer needs no right to the key of the bucket, nor to that of the object which it replaces.
    async fn check_choice(&self, args: &KeyArgs, bucket: &BucketRow) -> Result<()> {
        let Some(chosen) = args
            .encryption
            .as_ref()
            .filter(|it| self.principal.is_some() && !it.is_customer())
        else {
            return Ok(());
        };
        let (root, key) = (namespace::bucket_root(bucket), args.key_name.clone());
        let replaced = self.leader.read_cached(move |rows| {
            Ok(key_path::resolve(rows, &root, &key)?.and_then(|(.., it)| it.row.encryption))
        });
        let present = [
            default_of(bucket),
            unless_refused(replaced.await)?.flatten(),
        ];
        if present
            .iter()
            .flatten()
            .any(|it| it.key_name == chosen.key_name)
        {
            return Ok(());
        }
        check_user(&chosen.key_name, self.principal.as_deref(), self.leader).await
    }

    /// `find` returns the inode that the start of the upload has stored.
    async fn begun_key(
        &self,
        args: &mut KeyArgs,
        find: impl Fn(&View<'_>, &KeyArgs, &BucketRow) -> Result<Option<InodeRow>> + Send + 'static,
    ) -> Result<()> {
        args.encryption = None;
        if args.extents.is_empty() {
            return Ok(());
        }
        let name = Box::new(args.clone());
        let found = self.leader.read_cached(move |rows| {
            let bucket = namespace::bucket(rows, &name.volume_name, &name.bucket_name)?;
            let own = find(rows, &name, &bucket)?.and_then(|row| row.encryption);
            Ok((
                own.or_else(|| default_of(&bucket)),
                namespace::bucket_root(&bucket),
            ))
        });
        let Some((encryption, root)) = unless_refused(found.await)? else {
            // The upload may have been encrypted, so the data must not enter the log. No extent is valid without a source.
            args.extents = vec![Extent::default()];
            return Ok(());
        };
        self.extents(&mut args.extents, encryption.as_deref(), root)
            .await
    }

    fn requested(&self) -> Result<Encryption> {
        let Some(kind) = self.keys.kind else {
            return Ok(None);
        };
        let mut encryption = FileEncryption {
            kind,
            ..Default::default()
        };
        if KeyKind::try_from(kind).map_err(|_| refuse::not_supported())? == KeyKind::Customer {
            encryption.uses_hkdf = true;
            let mut salt = [0; 32];
            self.leader.rng.fill(&mut salt);
            let key = WrappingKey::of_customer(&self.keys.write_key, &salt, Suite::Authenticated)
                .ok_or_else(customer_key_needed)?;
            (encryption.salt, encryption.check) = (Bytes::copy_from_slice(&salt), key.check());
        } else {
            self.leader
                .keyring
                .name_or_default(&self.keys.key_name)
                .clone_into(&mut encryption.key_name);
        }
        Ok(Some(Box::new(encryption)))
    }

    /// Also fails without extents if the key is missing.
    async fn extents(
        &self,
        extents: &mut [Extent],
        encryption: Option<&FileEncryption>,
        dir: DirRef,
    ) -> Result<()> {
        let leader = self.leader;
        // Otherwise a client could have the secrets of a stolen database unwrapped.
        if extents.iter().any(Extent::is_concealed) {
            return Err(refuse::invalid(
                "only the OM wraps secrets and encrypts inline data",
            ));
        }
        let key = match encryption {
            Some(it) if it.is_customer() => it
                .unlock(&self.keys.write_key)
                .ok_or_else(customer_key_needed)?,
            Some(it) => provide(&it.key_name, leader, self.proposer).await?,
            // The bucket has lost its default since the client learned of it.
            None if !dir.bucket().is_gdpr()
                && dir.bucket_id != 0
                && extents.iter().any(|it| it.secret().is_some()) =>
            {
                provide(leader.keyring.name_or_default(""), leader, self.proposer).await?
            }
            None => return Ok(()),
        };
        conceal(extents, &key, &*leader.rng)
    }
}
