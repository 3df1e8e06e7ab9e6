//! One round trip of GSS-API with Kerberos 5 (RFC 2743, RFC 4121): both sides authenticate, and the reply is encrypted.

use std::ffi::{CString, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL};
use ozone_config::Config;
use ozone_proto::scm::{LoginRequest, LoginResponse};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The host in the subject of a certificate that a ticket has obtained.
pub const LOGIN_HOST: &str = "kerberos";
/// Callers without credentials must not occupy all blocking threads.
const CONCURRENCY: usize = 4;

#[allow(unsafe_code)]
unsafe extern "C" {
    /// From MIT's `gssapi_krb5.h`. The `libgssapi` crate can name a keytab only through the environment.
    fn krb5_gss_register_acceptor_identity(keytab: *const c_char) -> u32;
}

/// A step of the exchange has failed.
#[derive(Debug, thiserror::Error)]
pub enum KerberosError {
    /// The library's own message.
    #[error("{0}")]
    Library(String),
    /// The peer has not completed mutual authentication in one round trip.
    #[error("the peer has not completed Kerberos authentication")]
    Incomplete,
    /// The keytab has the key of the ticket, but for another service.
    #[error("the ticket is for {0}, which is not the principal of this server ({1})")]
    OtherServer(String, String),
    /// No rule maps the principal to a user.
    #[error(
        "the principal {0} maps to no user: add an auth_to_local rule to krb5.conf on the hosts of the servers"
    )]
    NoUser(String),
}

/// The library keeps the details of an error only on the thread that had it, so the message is built at once.
impl From<libgssapi::error::Error> for KerberosError {
    fn from(error: libgssapi::error::Error) -> Self {
        let message = error.to_string();
        Self::Library(message.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

/// Verifies the tickets for one service. Several acceptors in a process can have different keytabs.
#[derive(Clone)]
pub struct Acceptor {
    principal: String,
    keys: Cred,
    slots: Arc<Semaphore>,
}

impl Acceptor {
    /// Opens `keytab`, or else the default keytab, and fails if it has no keys. `_HOST` in `principal` stands for any
    /// host. Blocking.
    pub fn new(principal: &str, keytab: Option<&Path>) -> Result<Self, KerberosError> {
        // The library has one keytab name for the process. A credential keeps the keytab that it was acquired from.
        static KEYTAB_NAME: Mutex<()> = Mutex::new(());
        let name = keytab
            .map(|path| CString::new(path.as_os_str().as_bytes()))
            .transpose();
        let name = name.map_err(|error| KerberosError::Library(error.to_string()))?;
        let pointer = name.as_ref().map_or(std::ptr::null(), |name| name.as_ptr());
        let _exclusive = KEYTAB_NAME.lock();
        // SAFETY: null selects the default. Otherwise `name` ends with a zero byte and outlives the call, which copies it.
        #[allow(unsafe_code)]
        let _always_complete = unsafe { krb5_gss_register_acceptor_identity(pointer) };
        Ok(Self {
            principal: principal.to_owned(),
            keys: Cred::acquire(None, None, CredUsage::Accept, None)?,
            slots: Arc::new(Semaphore::new(CONCURRENCY)),
        })
    }

    /// Like [`Self::new`], with the values of two configuration keys. An error names `keytab_key`.
    pub fn from_config(
        config: &Config,
        principal_key: &str,
        keytab_key: &str,
    ) -> Result<Self, KerberosError> {
        let keytab = config.get(keytab_key).filter(|path| !path.is_empty());
        Self::new(
            config.get(principal_key).unwrap_or_default(),
            keytab.map(Path::new),
        )
        .map_err(|error| KerberosError::Library(format!("{keytab_key}: {error}")))
    }

    /// Verifies a client's first message, of Kerberos or SPNEGO.
    pub async fn accept(&self, token: Vec<u8>) -> Result<Accepted, KerberosError> {
        let acceptor = self.clone();
        self.blocking(move || acceptor.verify(&token)).await
    }

    /// Maps a principal to a user, as for a ticket. A name without a host and a realm is a user already.
    pub async fn user_of(&self, name: &str) -> Result<String, KerberosError> {
        let name = name.to_owned();
        if !name.contains(['/', '@']) {
            return Ok(name);
        }
        self.blocking(move || local_user(&Name::new(name.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?))
            .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, KerberosError> + Send + 'static,
    ) -> Result<T, KerberosError> {
        let slot = self.slots.clone().acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            work()
        });
        task.await
            .map_err(|error| KerberosError::Library(error.to_string()))?
    }

    fn verify(&self, token: &[u8]) -> Result<Accepted, KerberosError> {
        let mut context = ServerCtx::new(Some(self.keys.clone()));
        let token = context.step(token, None)?.map(|token| token.to_vec());
        if !context.is_complete() {
            return Err(KerberosError::Incomplete);
        }
        let target = context.target_name()?.to_string();
        if !is_same_server(&self.principal, &target) {
            return Err(KerberosError::OtherServer(target, self.principal.clone()));
        }
        let principal = context.source_name()?;
        Ok(Accepted {
            user: local_user(&principal)?,
            principal: principal.to_string(),
            lifetime: context.lifetime()?,
            token: token.unwrap_or_default(),
            context,
        })
    }
}

/// Applies the `auth_to_local` rules of `krb5.conf`.
fn local_user(principal: &Name) -> Result<String, KerberosError> {
    let user = principal.local_name(Some(GSS_MECH_KRB5)).ok();
    let user = user.and_then(|name| String::from_utf8(name.to_vec()).ok());
    let user = user.filter(|name| !name.is_empty() && !name.contains(['/', '@']));
    user.ok_or_else(|| KerberosError::NoUser(principal.to_string()))
}

/// A ticket that this server has verified.
pub struct Accepted {
    context: ServerCtx,
    /// The reply that authenticates this server. Empty if the client has not asked for mutual authentication.
    pub token: Vec<u8>,
    /// The client's principal, with its realm.
    pub principal: String,
    /// The short name of that principal.
    pub user: String,
    /// The time until the ticket expires.
    pub lifetime: Duration,
}

impl Accepted {
    /// Encrypts `bundle` for the holder of the ticket.
    pub fn reply(mut self, bundle: &str) -> Result<LoginResponse, KerberosError> {
        if self.token.is_empty() {
            return Err(KerberosError::Incomplete);
        }
        Ok(LoginResponse {
            sealed_bundle: self.seal(true, bundle.as_bytes())?.into(),
            token: self.token.into(),
        })
    }

    pub(crate) fn seal(&mut self, encrypt: bool, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        Ok(self.context.wrap(encrypt, message)?.to_vec())
    }

    pub(crate) fn open(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        Ok(self.context.unwrap(message)?.to_vec())
    }
}

/// Other services may share the keytab, and the holders of their keys can forge tickets for them.
fn is_same_server(configured: &str, target: &str) -> bool {
    let target = match configured.contains('@') {
        true => target,
        false => target.split('@').next().unwrap_or_default(),
    };
    match configured.split_once("_HOST") {
        Some((before, after)) => target.starts_with(before) && target.ends_with(after),
        None => target == configured,
    }
}

/// A client's half of the exchange.
pub(crate) struct Initiated(ClientCtx);

impl Initiated {
    /// Gets a ticket for the server `principal` with the default credentials, as those of `kinit`. Blocking.
    pub(crate) fn new(principal: &str) -> Result<(Self, LoginRequest), KerberosError> {
        let target = Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?;
        let flags =
            CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_CONF_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
        let mut context = ClientCtx::new(None, target, flags, Some(GSS_MECH_KRB5));
        let token = context
            .step(None, None)?
            .ok_or(KerberosError::Incomplete)?
            .to_vec()
            .into();
        Ok((Self(context), LoginRequest { token }))
    }

    /// Verifies the server, and decrypts its bundle.
    pub(crate) fn finish(mut self, response: &LoginResponse) -> Result<String, KerberosError> {
        self.0.step(Some(&response.token), None)?;
        if !self.0.is_complete() {
            return Err(KerberosError::Incomplete);
        }
        Ok(String::from_utf8_lossy(&self.0.unwrap(&response.sealed_bundle)?).into_owned())
    }
}
