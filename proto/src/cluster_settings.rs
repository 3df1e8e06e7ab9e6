//! Conversions between lists of settings and maps.

use std::collections::BTreeMap;

use crate::scm::Setting;

impl Setting {
    /// Returns the settings sorted by key.
    pub fn list(values: BTreeMap<String, String>) -> Vec<Self> {
        values
            .into_iter()
            .map(|(key, value)| Self { key, value })
            .collect()
    }

    /// Returns the values by key.
    pub fn map(list: &[Self]) -> BTreeMap<String, String> {
        list.iter()
            .map(|it| (it.key.clone(), it.value.clone()))
            .collect()
    }
}
