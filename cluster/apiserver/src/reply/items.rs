//! The objects of a list or of a watch's initial events. They share the store's memory until they are sent.

use super::messages::MessageCache;
use super::render;
use crate::request::accept::Form;
use crate::request::route::Target;
use crate::storage::encryption::{Encryption, is_encrypted};
use crate::storage::stored::{ManagedFields, Stored};
use api::Status;
use api::protobuf::MessageKind;
use bytes::Bytes;
use std::sync::Arc;
use store::KeyValue;

/// An object that waits to be sent.
#[derive(Clone, Debug)]
pub enum Item {
    /// In its stored form. It may have to be decrypted, or converted without a webhook.
    Raw(KeyValue),
    /// In plaintext, and in the version of the target.
    Presented(Stored),
}

impl Item {
    /// Returns its size in the store.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Raw(kv) => kv.value.len(),
            Self::Presented(stored) => stored.bytes(),
        }
    }
}

/// Decodes the items of one request.
#[derive(Clone, Debug)]
pub struct ItemReader {
    pub target: Target,
    pub encryption: Encryption,
    pub messages: Arc<MessageCache>,
}

impl ItemReader {
    /// Returns an item in plaintext, and in the version of the target.
    ///
    /// # Errors
    /// 500 if it cannot be read.
    pub fn open(&self, item: &Item) -> Result<Stored, Status> {
        let stored = match item {
            Item::Presented(stored) => return Ok(stored.clone()),
            Item::Raw(kv) => self.encryption.open(&self.target.resource, kv)?,
        };
        match &self.target.custom {
            Some(custom) if !custom.is_current(&stored)? => {
                let value = stored.replaced(&custom.convert_without_webhook(stored.decode()?)?);
                Ok(Stored::new(&stored.resource, value, stored.revision))
            }
            Some(_) | None => Ok(stored),
        }
    }

    /// Returns an item as a protobuf message.
    ///
    /// # Errors
    /// 500 if it cannot be read.
    pub fn message(&self, item: &Item, form: Form, kind: &MessageKind) -> Result<Bytes, Status> {
        let encode = || render::message(&self.target, &self.open(item)?, form, kind);
        let is_whole = form == Form::Object(ManagedFields::Shown) && self.target.version.is_none();
        match item {
            Item::Raw(kv) if is_whole && !is_encrypted(kv) => self.messages.get(kv, encode),
            Item::Raw(_) | Item::Presented(_) => encode().map(Bytes::from),
        }
    }
}
