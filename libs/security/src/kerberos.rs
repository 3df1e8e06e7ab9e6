//! One round trip of GSS-API with Kerberos 5 (RFC 2743, RFC 4121): both sides authenticate, and the reply is encrypted.
//! All functions block, on files or on the KDC.

use std::ffi::{CString, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL};
use ozone_proto::scm::{LoginRequest, LoginResponse};

/// The host in the subject of a certificate that a ticket has obtained.
pub const LOGIN_HOST: &str = "kerberos";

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
    #[error(
        "the ticket is for {0}, which is not the principal of SCM (hdds.scm.kerberos.principal)"
    )]
    OtherServer(String),
    /// No rule maps the principal to a user.
    #[error(
        "the principal {0} maps to no user: add an auth_to_local rule to krb5.conf on the hosts of SCM"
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

/// Makes this process accept tickets for the principals in `keytab`, or else in the default keytab. Fails if it has no keys.
pub fn use_keytab(keytab: Option<&Path>) -> Result<(), KerberosError> {
    if let Some(name) = keytab.and_then(|path| CString::new(path.as_os_str().as_bytes()).ok()) {
        // SAFETY: `name` ends with a zero byte and outlives the call, which copies it under the library's own lock.
        #[allow(unsafe_code)]
        let _always_complete = unsafe { krb5_gss_register_acceptor_identity(name.as_ptr()) };
    }
    Cred::acquire(None, None, CredUsage::Accept, None)?;
    Ok(())
}

/// A ticket that this server has verified.
pub struct Accepted {
    context: ServerCtx,
    token: Vec<u8>,
    /// The short name of its principal.
    pub user: String,
    /// The time until it expires.
    pub lifetime: Duration,
}

impl Accepted {
    /// Verifies the ticket in a request. It must be for `server`, in which `_HOST` stands for any host.
    pub fn new(request: &LoginRequest, server: &str) -> Result<Self, KerberosError> {
        let mut context = ServerCtx::new(None);
        let token = context
            .step(&request.token, None)?
            .map(|token| token.to_vec());
        let token = token
            .filter(|_| context.is_complete())
            .ok_or(KerberosError::Incomplete)?;
        let target = context.target_name()?.to_string();
        if !is_same_server(server, &target) {
            return Err(KerberosError::OtherServer(target));
        }
        let principal = context.source_name()?;
        let user = principal.local_name(Some(GSS_MECH_KRB5)).ok();
        let user = user.and_then(|name| String::from_utf8(name.to_vec()).ok());
        let user = user.filter(|name| !name.is_empty() && !name.contains(['/', '@']));
        Ok(Self {
            user: user.ok_or_else(|| KerberosError::NoUser(principal.to_string()))?,
            lifetime: context.lifetime()?,
            token,
            context,
        })
    }

    /// Encrypts `bundle` for the holder of the ticket.
    pub fn reply(mut self, bundle: &str) -> Result<LoginResponse, KerberosError> {
        Ok(LoginResponse {
            sealed_bundle: self.context.wrap(true, bundle.as_bytes())?.to_vec().into(),
            token: self.token.into(),
        })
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
    /// Gets a ticket for the server `principal` with the default credentials, as those of `kinit`.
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
