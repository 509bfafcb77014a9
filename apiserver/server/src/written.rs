//! An object that was written: from then on its bytes say it all.
//!
//! Trees aren't held while the store is asked. Another thread would free them, and that costs more than reading the few
//! again that are asked for in another form than they are stored in.

use api::resources::Resource;
use api::status::Status;
use apiserver_core::meta;
use apiserver_core::render::{self, View};
use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::Value;

use crate::http::{Body, reply};
use crate::read::{self, answer_object};
use crate::storage::Stored;

/// What became of an object.
pub(crate) enum Written {
    /// It is as it was, was only tried, or is gone.
    Tree(Value),
    /// What lies in the store, and its revision.
    Stored(Bytes, i64),
}

impl Written {
    /// As it is served.
    pub(crate) fn object(self, resource: &'static Resource) -> Result<Value, Status> {
        match self {
            Self::Tree(object) => Ok(object),
            Self::Stored(value, revision) => decode(resource, &value, revision),
        }
    }

    /// Its `resourceVersion`.
    pub(crate) fn version(&self) -> String {
        match self {
            Self::Tree(object) => meta::resource_version(object).to_owned(),
            Self::Stored(_, revision) => revision.to_string(),
        }
    }

    pub(crate) fn answer(
        self,
        resource: &'static Resource,
        view: View,
        code: StatusCode,
    ) -> Result<Response<Body>, Status> {
        if let Self::Stored(value, revision) = &self
            && read::is_native(resource)
            && let Some(body) = render::straight(resource, view.form, value, *revision)
        {
            return Ok(reply(code, view.form.encoding.media_type(), body));
        }
        answer_object(resource, view, code, self.object(resource)?)
    }
}

/// The object that was written down.
pub(crate) fn decode(resource: &'static Resource, value: &Bytes, revision: i64) -> Result<Value, Status> {
    read::decode(resource, &Stored { key: String::new(), value: value.clone(), revision, is_stale: false })
}
