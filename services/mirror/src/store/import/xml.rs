//! The documents of S3 as trees. A typed reader would lose the order of mixed lists, and the elements that it does not know.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

/// No document of S3 is deeper.
const MAX_DEPTH: usize = 16;

#[derive(Default)]
pub(super) struct Element {
    pub(super) name: String,
    /// Empty if it has children.
    pub(super) value: String,
    pub(super) children: Vec<Self>,
}

impl Element {
    pub(super) fn parse(document: &[u8]) -> Option<Self> {
        let document = std::str::from_utf8(document).ok()?;
        let (mut reader, mut open) = (Reader::from_str(document), Vec::new());
        reader.config_mut().expand_empty_elements = true;
        loop {
            let before = reader.buffer_position() as usize;
            match reader.read_event().ok()? {
                Event::Start(tag) if open.len() < MAX_DEPTH => {
                    let element = Self {
                        name: tag.local_name().into_inner().to_owned(),
                        ..Self::default()
                    };
                    open.push((element, reader.buffer_position() as usize));
                }
                Event::End(_) => {
                    let (mut element, start) = open.pop()?;
                    if element.children.is_empty() {
                        element.value = unescape(document.get(start..before)?).ok()?.into_owned();
                    }
                    match open.last_mut() {
                        Some((parent, _)) => parent.children.push(element),
                        None => return Some(element),
                    }
                }
                Event::Start(_) | Event::Eof => return None,
                _ => {}
            }
        }
    }

    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |it| it.name == name)
    }

    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|it| it.name == name)
    }

    /// Returns the value of a child, which is empty if there is none.
    pub(super) fn text(&self, name: &str) -> &str {
        self.child(name).map_or("", |it| &it.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_spaces_and_lose_their_escapes() {
        let text = br#"<?xml version="1.0"?><R xmlns="x"><A> a&#34;&amp; </A><B/><A>2</A></R>"#;
        let root = Element::parse(text).unwrap();
        let values = Vec::from_iter(root.children.iter().map(|it| (&*it.name, &*it.value)));
        assert_eq!(values, [("A", " a\"& "), ("B", ""), ("A", "2")]);
        assert!(Element::parse(&text[..text.len() - 4]).is_none());
    }
}
