//! An open block of either kind.

use std::ops::{Deref, DerefMut};

use crate::write::block::OpenBlock;
use crate::write::pipeline::PipelineWriter;
use crate::write::stripe::StripeWriter;

#[derive(Debug)]
pub(super) enum Target {
    Replicated(Box<PipelineWriter>),
    Striped(Box<StripeWriter>),
}

impl Deref for Target {
    type Target = dyn OpenBlock;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Replicated(block) => &**block,
            Self::Striped(block) => &**block,
        }
    }
}

impl DerefMut for Target {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Self::Replicated(block) => &mut **block,
            Self::Striped(block) => &mut **block,
        }
    }
}
