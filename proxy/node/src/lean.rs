//! Objects that are read without their `managedFields`.
//!
//! Who owns which field is often half of an object's text, and a tree of many small maps once it is read. Nothing here looks at it.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use k8s_openapi::serde::de::value::MapAccessDeserializer;
use k8s_openapi::serde::de::{DeserializeSeed, IgnoredAny, IntoDeserializer as _, MapAccess, Visitor};
use k8s_openapi::serde::{Deserialize, Deserializer};
use kube::Resource;
use kube::api::ObjectMeta;
use kube::runtime::watcher::Event;

/// To the API the same as `K`.
#[derive(Debug, Clone)]
pub(crate) struct Lean<K>(K);

struct Metadata(ObjectMeta);

/// Reads one field of a map as `T`, and the others as `R`.
struct Split<R, T>(&'static str, PhantomData<(R, T)>);

/// A map without one of its fields, which is put aside.
struct Others<'a, M, T> {
    map: M,
    field: &'static str,
    aside: &'a mut Option<T>,
}

impl<K> Lean<K> {
    /// The same event, of the object itself.
    pub(crate) fn plain(event: Event<Self>) -> Event<K> {
        match event {
            Event::Apply(Self(object)) => Event::Apply(object),
            Event::Delete(Self(object)) => Event::Delete(object),
            Event::Init => Event::Init,
            Event::InitApply(Self(object)) => Event::InitApply(object),
            Event::InitDone => Event::InitDone,
        }
    }
}

impl<K: Resource> Resource for Lean<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(of: &K::DynamicType) -> Cow<'_, str> {
        K::kind(of)
    }

    fn group(of: &K::DynamicType) -> Cow<'_, str> {
        K::group(of)
    }

    fn version(of: &K::DynamicType) -> Cow<'_, str> {
        K::version(of)
    }

    fn plural(of: &K::DynamicType) -> Cow<'_, str> {
        K::plural(of)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

impl<'de, K: Resource + Deserialize<'de>> Deserialize<'de> for Lean<K> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (mut object, metadata) = from.deserialize_map(Split::<K, Metadata>("metadata", PhantomData))?;
        if let Some(Metadata(metadata)) = metadata {
            *object.meta_mut() = metadata;
        }
        Ok(Self(object))
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (metadata, _) = from.deserialize_map(Split::<ObjectMeta, IgnoredAny>("managedFields", PhantomData))?;
        Ok(Self(metadata))
    }
}

impl<'de, R: Deserialize<'de>, T: Deserialize<'de>> Visitor<'de> for Split<R, T> {
    type Value = (R, Option<T>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<Self::Value, M::Error> {
        let mut aside = None;
        let others = R::deserialize(MapAccessDeserializer::new(Others { map, field: self.0, aside: &mut aside }))?;
        Ok((others, aside))
    }
}

impl<'de, M: MapAccess<'de>, T: Deserialize<'de>> MapAccess<'de> for Others<'_, M, T> {
    type Error = M::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, M::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            if key != self.field {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
            *self.aside = Some(self.map.next_value()?);
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, M::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;
    use serde_json::{from_str, json};

    use super::*;

    #[test]
    fn all_is_read_but_who_owns_the_fields() {
        let metadata = json!({"labels": {"managedFields": "a"}, "name": "web",
            "managedFields": [{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}]});
        let text = json!({"kind": "Service", "metadata": metadata, "spec": {"clusterIP": "None"}}).to_string();
        let mut whole: Service = from_str(&text).expect("a Service");
        assert!(whole.metadata.managed_fields.take().is_some());
        assert_eq!(from_str::<Lean<Service>>(&text).expect("a Service").0, whole);
    }
}
