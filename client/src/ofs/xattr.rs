//! Extended attributes in the namespace `user.`, and the text forms of their values. The other namespaces hold ACLs and
//! privileges, and are open only to mounts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ozone_proto::namespace::{SetAttrRequest, XAttr};
use ozone_proto::om::Status;

use super::Ofs;
use super::error::{OfsError, Result};
use super::path::OfsPath;
use super::status::FileStatus;
use crate::ClientError;

const NAMESPACE: &str = "user.";
/// Maximum bytes of a name, as on Linux.
const MAX_NAME: usize = 255;

/// The cases in which an attribute is set.
#[derive(Debug, Clone, Copy)]
pub struct XAttrFlags {
    /// If it does not exist.
    pub create: bool,
    /// If it exists.
    pub replace: bool,
}

/// A text form of a value, as in getfattr(1).
#[derive(Debug, Clone, Copy)]
pub enum XAttrEncoding {
    /// In double quotes.
    Text,
    /// After `0x`.
    Hex,
    /// After `0s`.
    Base64,
}

impl XAttrEncoding {
    /// Parses the name of an encoding. The default is text.
    pub fn named(name: Option<&str>) -> Result<Self> {
        match name.map(str::to_ascii_lowercase).as_deref() {
            None | Some("text") => Ok(Self::Text),
            Some("hex") => Ok(Self::Hex),
            Some("base64") => Ok(Self::Base64),
            Some(other) => Err(OfsError::Invalid(format!(
                "Invalid encoding {other:?}: expected text, hex or base64"
            ))),
        }
    }

    /// Formats a value. One that is not UTF-8 is never shown as text.
    pub fn encode(self, value: &[u8]) -> String {
        match (self, std::str::from_utf8(value)) {
            (Self::Text, Ok(text)) => format!("\"{text}\""),
            (Self::Hex, _) => format!("0x{}", hex::encode(value)),
            _ => format!("0s{}", STANDARD.encode(value)),
        }
    }

    /// Parses a value in any encoding. Text needs no quotes.
    pub fn decode(text: &str) -> Result<Bytes> {
        let value = match text.split_at_checked(2) {
            Some(("0x" | "0X", digits)) => hex::decode(digits).ok(),
            Some(("0s" | "0S", digits)) => STANDARD.decode(digits.trim_end()).ok(),
            _ => {
                let quoted = text
                    .strip_prefix('"')
                    .and_then(|rest| rest.strip_suffix('"'));
                Some(quoted.unwrap_or(text).as_bytes().to_vec())
            }
        };
        let invalid = || {
            OfsError::Invalid(
                "The value is not valid hex or base64: put text in double quotes".to_owned(),
            )
        };
        value.map(Bytes::from).ok_or_else(invalid)
    }
}

fn checked_name(name: &str) -> Result<Bytes> {
    let rest = name.strip_prefix(NAMESPACE).unwrap_or_default();
    if rest.is_empty() || rest.contains('\0') || name.len() > MAX_NAME {
        return Err(OfsError::Invalid(format!(
            "Invalid attribute name {name:?}: expected {NAMESPACE}NAME, of at most {MAX_NAME} bytes"
        )));
    }
    Ok(Bytes::copy_from_slice(name.as_bytes()))
}

impl FileStatus {
    /// Returns the names of the attributes, which need no permission to read the file.
    pub fn xattr_names(&self) -> Vec<String> {
        let stored = self.row().into_iter().flat_map(|row| &row.xattrs);
        let names = stored.map(|it| String::from_utf8_lossy(&it.name).into_owned());
        names.filter(|it| it.starts_with(NAMESPACE)).collect()
    }

    /// Returns the attributes with these names, which must exist, or all for no names.
    pub fn xattrs(&self, names: &[&str]) -> Result<Vec<(String, Bytes)>> {
        if self.row().is_some_and(|row| row.withholds_xattrs) {
            return Err(OfsError::Client(ClientError::Om {
                status: Status::PermissionDenied,
                message:
                    "Permission denied: extended attributes need the permission to read the file"
                        .to_owned(),
            }));
        }
        let stored = self
            .row()
            .map(|row| row.xattrs.as_slice())
            .unwrap_or_default();
        for name in names {
            let name = checked_name(name)?;
            if !stored.iter().any(|xattr| xattr.name == name) {
                return Err(OfsError::Refused(
                    "At least one of the attributes provided was not found.",
                ));
            }
        }
        let all = stored.iter().map(|xattr| {
            (
                String::from_utf8_lossy(&xattr.name).into_owned(),
                xattr.value.clone(),
            )
        });
        let is_wanted =
            |name: &str| name.starts_with(NAMESPACE) && (names.is_empty() || names.contains(&name));
        Ok(all.filter(|(name, _)| is_wanted(name)).collect())
    }
}

impl Ofs {
    /// Sets an attribute. `flags` are checked atomically with the change.
    pub async fn set_xattr(
        &self,
        path: &OfsPath,
        name: &str,
        value: Bytes,
        flags: XAttrFlags,
    ) -> Result<()> {
        let name = checked_name(name)?;
        self.edit_attributes(path, |row| {
            let exists = row.xattrs.iter().any(|xattr| xattr.name == name);
            if exists && !flags.replace {
                return Err(OfsError::Refused(
                    "The attribute exists: add the flag REPLACE",
                ));
            }
            if !exists && !flags.create {
                return Err(OfsError::Refused(
                    "The attribute does not exist: add the flag CREATE",
                ));
            }
            let (name, value) = (name.clone(), value.clone());
            Ok(SetAttrRequest {
                set_xattrs: vec![XAttr { name, value }],
                ..Default::default()
            })
        })
        .await
    }

    /// Removes an attribute, which must exist.
    pub async fn remove_xattr(&self, path: &OfsPath, name: &str) -> Result<()> {
        let change = SetAttrRequest {
            remove_xattrs: vec![checked_name(name)?],
            ..Default::default()
        };
        self.set_on(&self.changeable(path).await?, change).await
    }
}
