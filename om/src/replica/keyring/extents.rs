//! Converts extents between the form that clients see and the stored one, which has no plain text and no clear secret.

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_common::rng::Rng;
use ozone_proto::encryption::{Suite, WrappingKey};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{Extent, InlineSource, Secret};

use crate::error::{Result, refuse};
use crate::replica::Replica;
use crate::state::encryption::{customer_key_needed, not_authentic};

/// Wraps the secrets of blocks, and encrypts inline data.
pub(crate) fn conceal(extents: &mut [Extent], key: &WrappingKey, rng: &dyn Rng) -> Result<()> {
    for extent in extents {
        match &mut extent.source {
            Some(Source::Block(block)) => {
                block.secret = block.secret.map(|it| key.wrap(it, Suite::Authenticated))
            }
            Some(Source::Inline(inline)) => {
                let (content, mut stored) = (take_data(inline)?, Vec::new());
                if content.len() as u64 != extent.length {
                    return Err(refuse::invalid(
                        "inline data must match its extent's length",
                    ));
                }
                let secret = Secret::generate(|| rng.u64()).for_run(
                    Suite::Authenticated,
                    0,
                    0,
                    extent.length,
                );
                secret.encrypt([&content[..]], &mut stored);
                put_data(inline, stored.into());
                inline.offset = 0;
                inline.secret = Some(Box::new(key.wrap(secret, Suite::Authenticated)));
            }
            None => {}
        }
    }
    Ok(())
}

fn take_data(inline: &mut InlineSource) -> Result<Bytes> {
    if inline.crc32c.is_some_and(|crc| crc != crc32c(&inline.data)) {
        return Err(refuse::invalid(
            "inline data was damaged in transit: checksum mismatch",
        ));
    }
    Ok(std::mem::take(&mut inline.data))
}

fn put_data(inline: &mut InlineSource, data: Bytes) {
    inline.crc32c = Some(crc32c(&data));
    inline.data = data;
}

impl Replica {
    /// Reverses [`conceal`]. `customer` is the verified key of the file, if a customer has it.
    pub(crate) async fn reveal(
        &self,
        extents: &mut [Extent],
        customer: Option<WrappingKey>,
    ) -> Result<()> {
        let mut last = customer;
        for extent in extents {
            let Some(id) = extent.wrapped_by() else {
                continue;
            };
            let key = match last.filter(|key| key.id() == id) {
                Some(key) => key,
                None if id == WrappingKey::CUSTOMER => return Err(customer_key_needed()),
                None => *last.insert(Box::pin(self.wrapping_key(id)).await?),
            };
            let reveal = |secret| key.reveal(secret).ok_or_else(not_authentic);
            match &mut extent.source {
                Some(Source::Block(block)) => {
                    block.secret = block.secret.map(reveal).transpose()?
                }
                Some(Source::Inline(inline)) => {
                    if let Some(secret) = inline.secret.take() {
                        let stored = take_data(inline)?.into();
                        let content =
                            reveal(*secret)?.decrypt(inline.offset.into(), extent.length, stored);
                        put_data(inline, content.ok_or_else(not_authentic)?);
                    }
                }
                None => {}
            }
        }
        Ok(())
    }
}
