//! Parses and normalizes `scheme://authority/path`. The scheme and authority are optional.

/// A path as a user writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Location {
    /// `ofs`, `o3fs` or `file`.
    pub scheme: Option<String>,
    pub authority: Option<String>,
    /// Not normalized.
    pub path: String,
}

impl Location {
    /// Splits a path into its parts. Only a colon before the first slash ends a scheme; `?`, `#` and `%` are ordinary
    /// characters.
    pub(super) fn parse(text: &str) -> Self {
        let (scheme, rest) = match text.split_once(':') {
            Some((scheme, rest)) if !scheme.is_empty() && !scheme.contains('/') => {
                (Some(scheme.to_owned()), rest)
            }
            _ => (None, text),
        };
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if !rest.is_empty() => {
                let end = rest.find('/').unwrap_or(rest.len());
                (&rest[..end], &rest[end..])
            }
            _ => ("", rest),
        };
        Self {
            scheme,
            authority: Some(authority.to_owned()).filter(|authority| !authority.is_empty()),
            path: path.to_owned(),
        }
    }

    pub(super) fn is_absolute(&self) -> bool {
        self.path.starts_with('/') || (self.scheme.is_some() && self.path.is_empty())
    }

    /// Returns the scheme and authority in URI notation.
    pub(super) fn prefix(&self) -> String {
        match (&self.scheme, &self.authority) {
            (Some(scheme), Some(authority)) => format!("{scheme}://{authority}"),
            (Some(scheme), None) => format!("{scheme}:"),
            (None, Some(authority)) => format!("//{authority}"),
            (None, None) => String::new(),
        }
    }
}

/// Returns an absolute path without `.`, `..`, repeated slashes or a trailing slash. A relative path is resolved
/// against `home`.
pub(super) fn normalize(path: &str, home: &str) -> String {
    let from = if path.starts_with('/') { "" } else { home };
    let mut names: Vec<&str> = Vec::new();
    for name in from.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// Returns the last component of a normalized path; empty for the root.
pub(super) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns the parent of a normalized path; `None` for the root.
pub(super) fn parent_of(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        ("", "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

/// Appends a component to a normalized path.
pub(super) fn join(path: &str, name: &str) -> String {
    debug_assert!(path.starts_with('/'), "{path:?} is not absolute");
    match path {
        "/" => format!("/{name}"),
        path => format!("{path}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> (Option<String>, Option<String>, String) {
        let Location {
            scheme,
            authority,
            path,
        } = Location::parse(text);
        (scheme, authority, path)
    }

    #[test]
    fn scheme_and_authority_may_be_missing() {
        let some = |text: &str| Some(text.to_owned());
        let path = |text: &str| text.to_owned();
        assert_eq!(
            parts("ofs://om:9862/vol/b"),
            (some("ofs"), some("om:9862"), path("/vol/b"))
        );
        assert_eq!(parts("ofs://om"), (some("ofs"), some("om"), path("")));
        assert_eq!(parts("ofs:///vol"), (some("ofs"), None, path("/vol")));
        assert_eq!(parts("file:/x"), (some("file"), None, path("/x")));
        assert_eq!(parts("/vol/a:b"), (None, None, path("/vol/a:b")));
        assert_eq!(parts("a/b:c"), (None, None, path("a/b:c")));
        for text in ["ofs://om:9862", "ofs:", "//om", ""] {
            assert_eq!(Location::parse(text).prefix(), text);
        }
        assert!(Location::parse("ofs://om").is_absolute());
        assert!(!Location::parse("x").is_absolute());
    }

    #[test]
    fn paths_are_normalized() {
        assert_eq!(normalize("//a//b/./c/../d/", ""), "/a/b/d");
        assert_eq!(normalize("x/../y", "/user/me"), "/user/me/y");
        assert_eq!(normalize(".", "/user/me"), "/user/me");
        assert_eq!(normalize("..", "/"), "/");
        assert_eq!((name_of("/a/b"), name_of("/")), ("b", ""));
        assert_eq!(parent_of("/a/b"), Some("/a"));
        assert_eq!(parent_of("/a"), Some("/"));
        assert_eq!(parent_of("/"), None);
        assert_eq!(
            (join("/", "a"), join("/a", "b")),
            ("/a".into(), "/a/b".into())
        );
    }
}
