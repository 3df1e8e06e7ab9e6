//! Typed tables.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;

use crate::batch::WriteTarget;
use crate::codec::{CodecError, EncodeKey, Encoded, KeyCodec, Projection, Raw, ValueCodec};
use crate::error::KvError;
use crate::keys::Keys;
use crate::options::TableSpec;
use crate::range::KeyRange;
use crate::source::RowSource;
use crate::view::{ReadView, Row};

/// Rows that [`Table::visit`] holds in memory.
const PAGE: usize = 256;

/// A table's name with its key and value types. Cheap to copy.
pub struct Table<K, V> {
    spec: TableSpec,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Table({})", self.spec.name)
    }
}

impl<K, V> Table<K, V> {
    /// The table `name`, for lookups and scans.
    pub const fn new(name: &'static str) -> Self {
        Self::with_spec(TableSpec::lookup(name))
    }

    /// The table `name`, used as a queue.
    pub const fn queue(name: &'static str) -> Self {
        Self::with_spec(TableSpec::queue(name))
    }

    /// The table `name`, with large values.
    pub const fn blobs(name: &'static str) -> Self {
        Self::with_spec(TableSpec::blobs(name))
    }

    const fn with_spec(spec: TableSpec) -> Self {
        Self {
            spec,
            types: PhantomData,
        }
    }

    /// Returns the same table with values that stay encoded.
    pub const fn raw(&self) -> Table<K, Raw> {
        Table::with_spec(self.spec)
    }

    pub const fn name(&self) -> &'static str {
        self.spec.name
    }

    /// Returns the specification to pass to [`crate::Db::open`].
    pub const fn spec(&self) -> TableSpec {
        self.spec
    }

    fn bad_row(&self, source: CodecError) -> KvError {
        KvError::Codec {
            table: self.name(),
            source,
        }
    }
}

impl<K, V: ValueCodec> Table<K, V> {
    /// Returns the row of `key`.
    pub fn get<S: RowSource + ?Sized, Q>(&self, rows: &S, key: &Q) -> Result<Option<V>, S::Error>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.read(rows, &key.encoded())
    }

    /// Like [`get`](Self::get), but decodes only the fields of `P`.
    pub fn get_as<P: Projection<V>, S: RowSource + ?Sized>(
        &self,
        rows: &S,
        key: &K,
    ) -> Result<Option<P>, S::Error>
    where
        K: EncodeKey,
    {
        self.read(rows, &key.encoded())
    }

    fn read<T: ValueCodec, S: RowSource + ?Sized>(
        &self,
        rows: &S,
        key: &[u8],
    ) -> Result<Option<T>, S::Error> {
        let value = rows.get_raw(self.spec, key)?.map(T::decode_owned);
        value
            .transpose()
            .map_err(|error| self.bad_row(error).into())
    }

    /// Whether `key` has a row. Does not decode it.
    pub fn contains<S: RowSource + ?Sized, Q>(&self, rows: &S, key: &Q) -> Result<bool, S::Error>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        Ok(rows.get_raw(self.spec, &key.encoded())?.is_some())
    }

    /// Sets a row.
    pub fn put<Q>(&self, target: &mut (impl WriteTarget + ?Sized), key: &Q, value: &V)
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        target.put(self.name(), key.encode(), value.encode());
    }

    /// Like [`put`](Self::put), without a copy of a [`Raw`](crate::Raw) value.
    pub fn put_owned(&self, target: &mut (impl WriteTarget + ?Sized), key: &K, value: V)
    where
        K: EncodeKey,
    {
        target.put(self.name(), key.encode(), value.encode_owned());
    }

    /// Removes a row if it exists.
    pub fn delete<Q>(&self, target: &mut (impl WriteTarget + ?Sized), key: &Q)
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        target.delete(self.name(), key.encode());
    }

    /// Decodes a value from [`scan_encoded`](Self::scan_encoded).
    pub fn decode(&self, value: &Encoded<V>) -> Result<V, KvError> {
        self.decode_value(&value.0)
    }

    /// Decodes the value in a change of this table.
    pub fn decode_value(&self, bytes: &[u8]) -> Result<V, KvError> {
        V::decode(bytes).map_err(|error| self.bad_row(error))
    }

    /// Like [`decode_value`](Self::decode_value), but decodes only the fields of `P`.
    pub fn decode_value_as<P: Projection<V>>(&self, bytes: &[u8]) -> Result<P, KvError> {
        P::decode(bytes).map_err(|error| self.bad_row(error))
    }
}

impl<K: KeyCodec, V: ValueCodec> Table<K, V> {
    /// Returns the values of `keys`, in the same order.
    pub fn multi_get(
        &self,
        view: &(impl ReadView + ?Sized),
        keys: &[K],
    ) -> Result<Vec<Option<V>>, KvError> {
        let keys: Vec<_> = keys.iter().map(EncodeKey::encode).collect();
        let values = view.multi_get(self.name(), &keys)?;
        let decode = |bytes: Vec<u8>| self.decode_value(&bytes);
        values
            .into_iter()
            .map(|v| v.map(decode).transpose())
            .collect()
    }

    /// Returns up to `limit` rows of `keys`, in key order. Fewer rows mean that no more follow.
    pub fn scan<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: &Keys<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, S::Error> {
        Ok(self.decode_rows(self.page(rows, keys, limit)?, V::decode_owned)?)
    }

    /// Like [`scan`](Self::scan), for a caller that may not need all values.
    pub fn scan_encoded<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: &Keys<K>,
        limit: usize,
    ) -> Result<Vec<(K, Encoded<V>)>, S::Error> {
        let page = self.page(rows, keys, limit)?;
        Ok(self.decode_rows(page, |value| Ok(Encoded(value, PhantomData)))?)
    }

    /// Like [`scan`](Self::scan), without the values.
    pub fn scan_keys<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: &Keys<K>,
        limit: usize,
    ) -> Result<Vec<K>, S::Error> {
        let page = self.scan_encoded(rows, keys, limit)?;
        Ok(page.into_iter().map(|(key, _)| key).collect())
    }

    /// Returns up to `limit` rows with the prefix of `keys`, in descending order from `at`.
    pub fn scan_back<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: &Keys<K>,
        at: &K,
        limit: usize,
    ) -> Result<Vec<(K, Encoded<V>)>, S::Error> {
        let page = rows.scan_back_raw(self.spec, keys.prefix(), &at.encoded(), limit)?;
        Ok(self.decode_rows(page, |value| Ok(Encoded(value, PhantomData)))?)
    }

    /// Returns up to `limit` rows of `range`, in descending order if `reverse`.
    pub fn scan_between(
        &self,
        view: &(impl ReadView + ?Sized),
        range: Range<K>,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(K, V)>, KvError> {
        let range = KeyRange::between(range.start.encode(), range.end.encode());
        self.decode_rows(
            view.scan_range(self.name(), &range, reverse, limit)?,
            V::decode_owned,
        )
    }

    /// Whether any of `keys` has a row.
    pub fn any<S: RowSource + ?Sized>(&self, rows: &S, keys: &Keys<K>) -> Result<bool, S::Error> {
        Ok(!self.page(rows, keys, 1)?.is_empty())
    }

    /// Visits the rows of `keys`, a page at a time, until `visit` returns false. Returns whether it has seen all.
    pub fn visit<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        mut keys: Keys<K>,
        mut visit: impl FnMut(K, V) -> Result<bool, S::Error>,
    ) -> Result<bool, S::Error> {
        loop {
            let page = self.scan_encoded(rows, &keys, PAGE)?;
            let is_last = page.len() < PAGE;
            if let Some((last, _)) = page.last() {
                keys.advance(last);
            }
            for (key, value) in page {
                if !visit(key, self.decode(&value)?)? {
                    return Ok(false);
                }
            }
            if is_last {
                return Ok(true);
            }
        }
    }

    /// Visits all rows of `keys`, a page at a time.
    pub fn for_each<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: Keys<K>,
        mut visit: impl FnMut(K, V) -> Result<(), S::Error>,
    ) -> Result<(), S::Error> {
        self.visit(rows, keys, |key, row| visit(key, row).map(|()| true))
            .map(drop)
    }

    /// Like [`for_each`](Self::for_each), but decodes only the fields of `P`.
    pub fn for_each_as<P: Projection<V>, S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: Keys<K>,
        visit: impl FnMut(K, P) -> Result<(), S::Error>,
    ) -> Result<(), S::Error> {
        Table::with_spec(self.spec).for_each(rows, keys, visit)
    }

    /// Decodes the key in a change of this table.
    pub fn decode_key(&self, bytes: &[u8]) -> Result<K, KvError> {
        K::decode(bytes).map_err(|error| self.bad_row(error))
    }

    /// Reads on until `limit` rows are not [foreign](KeyCodec::is_foreign).
    fn page<S: RowSource + ?Sized>(
        &self,
        rows: &S,
        keys: &Keys<K>,
        limit: usize,
    ) -> Result<Vec<Row>, S::Error> {
        let mut page = rows.scan_raw(self.spec, keys.prefix(), keys.position(), limit)?;
        if !page.iter().any(|(key, _)| K::is_foreign(key)) {
            return Ok(page);
        }
        let mut own = Vec::new();
        loop {
            let last = page
                .last()
                .filter(|_| page.len() == limit)
                .map(|(key, _)| key.clone());
            own.extend(page.into_iter().filter(|(key, _)| !K::is_foreign(key)));
            if last.is_none() || own.len() >= limit {
                own.truncate(limit);
                return Ok(own);
            }
            page = rows.scan_raw(self.spec, keys.prefix(), last.as_deref(), limit)?;
        }
    }

    fn decode_rows<T>(
        &self,
        rows: Vec<Row>,
        decode: impl Fn(Vec<u8>) -> Result<T, CodecError>,
    ) -> Result<Vec<(K, T)>, KvError> {
        let mut decoded = Vec::with_capacity(rows.len());
        let bad_row = |error| self.bad_row(error);
        for (key, value) in rows {
            decoded.push((
                K::decode_owned(key).map_err(bad_row)?,
                decode(value).map_err(bad_row)?,
            ));
        }
        Ok(decoded)
    }
}

/// Only tables whose keys are plain bytes or text take a range of bytes.
impl<K: KeyCodec + AsRef<[u8]>, V: ValueCodec> Table<K, V> {
    /// Returns up to `limit` rows of `range`, in descending order if `reverse`.
    pub fn scan_range(
        &self,
        view: &(impl ReadView + ?Sized),
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(K, V)>, KvError> {
        self.decode_rows(
            view.scan_range(self.name(), range, reverse, limit)?,
            V::decode_owned,
        )
    }
}
