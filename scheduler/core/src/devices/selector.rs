//! Selectors: expressions in CEL about one device.
//!
//! `device.driver`, `device.attributes[DOMAIN].NAME`, `device.capacity[DOMAIN].NAME` and `device.allowMultipleAllocations` are
//! what they can ask. A domain that a device has nothing of is an empty map, so that `has(…)` works there.
//!
//! Source: dynamic-resource-allocation `cel/compile.go`.

use std::collections::BTreeMap;
use std::rc::Rc;

use expressions::{Made, Scope, Val, check};
use k8s_openapi::api::resource::v1::DeviceAttribute;

use super::stored::Device;

/// Of showing a device to an expression, in the units of CEL.
const FACTS_COST: usize = 10;

/// An expression that can be asked.
pub(super) struct Selector<'a>(&'a str);

impl<'a> Selector<'a> {
    pub(super) fn read(text: &'a str) -> Result<Self, String> {
        check::selector(text, &check::Budget::default())
            .map(|_| Self(text))
            .map_err(|why| format!("selector {text:?} can't be read: {why}"))
    }

    /// Whether a device is as it says. What that costs is taken from what is `left`.
    ///
    /// # Errors
    /// If that can't be said, or costs too much.
    pub(super) fn suits(&self, device: &Device, left: &mut usize) -> Result<bool, String> {
        let mut scope = Scope::default();
        scope.allow(left.saturating_sub(FACTS_COST));
        scope.set("device", facts(device));
        let holds = scope.holds(self.0);
        *left = scope.left();
        holds.map_err(|why| format!("selector {:?} on device {}: {why}", self.0, device.id.device))
    }
}

fn facts(device: &Device) -> Made<'static> {
    let (driver, wire) = (device.id.driver.as_str(), &device.wire);
    let attributes = wire.attributes.iter().flatten().map(|(name, one)| (name, attribute(one)));
    let capacity = wire.capacity.iter().flatten().map(|(name, one)| (name, Val::read("quantity", &one.value.0)));
    Ok(Val::map([
        ("driver", Val::plain(driver)),
        ("allowMultipleAllocations", Val::plain(device.is_shared())),
        ("attributes", domains(driver, attributes)?),
        ("capacity", domains(driver, capacity)?),
    ]))
}

fn attribute(attribute: &DeviceAttribute) -> Made<'static> {
    let DeviceAttribute { bool, int, string, version, .. } = attribute;
    match (bool, int, string, version) {
        (Some(value), ..) => Ok(Val::plain(*value)),
        (_, Some(value), ..) => Ok(Val::plain(*value)),
        (_, _, Some(value), _) => Ok(Val::plain(value.as_str())),
        (.., Some(value)) => Val::read("semver", value),
        _ => Err("an attribute of an unknown kind".to_owned()),
    }
}

/// By domain, which is the driver's where a name has none.
fn domains<'a>(driver: &'a str, all: impl Iterator<Item = (&'a String, Made<'static>)>) -> Made<'static> {
    let mut domains = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in all {
        let (domain, id) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(domain).or_default().push((id, value?));
    }
    Ok(Val::Domains(Rc::new(domains.into_iter().map(|(domain, of)| (domain.into(), Val::map(of))).collect())))
}
