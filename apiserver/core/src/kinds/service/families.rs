//! Families of a Service's addresses: which ones it has, in which order, by which policy.
//!
//! A Service keeps what it has when the cluster gets or loses a family; only a change of its policy, or of its lists, gives it
//! a second address or takes it away.
//!
//! Source: KEP-563; `normalizeClusterIPs`, `patchAllocatedValues` and `initIPFamilyFields` of `pkg/registry/core/service/storage`,
//! `ValidateServiceClusterIPsRelatedFields` of `pkg/apis/core/validation`.

use api::cidr::Family;
use api::names;
use api::status::Cause;
use serde_json::{Value, json};

use super::{is_external, kind};
use crate::kinds::validation::Seen;
use crate::meta;

const SINGLE: &str = "SingleStack";
const PREFERRED: &str = "PreferDualStack";
const REQUIRED: &str = "RequireDualStack";
/// In place of an address: clients call the endpoints themselves.
const NONE: &str = "None";
/// Fields that are the API's to fill, and go with the address.
const LINKED: [&str; 4] = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"];

fn list(service: &Value, pointer: &str) -> Vec<String> {
    meta::items(service, pointer).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn family(name: &str) -> Option<Family> {
    Family::ALL.into_iter().find(|family| family.name() == name)
}

fn family_of(address: &str) -> Option<Family> {
    address.parse().ok().map(Family::of)
}

fn other(family: Family) -> Family {
    match family {
        Family::V4 => Family::V6,
        Family::V6 => Family::V4,
    }
}

/// Brings the one field and the list of addresses together, and keeps what the writer of a new version left out.
pub(super) fn link(old: &Value, new: &mut Value) {
    if is_external(new) {
        // What the API had filled in goes by itself.
        let same = |field: &&str| old["spec"].get(*field) == new["spec"].get(*field);
        let gone: Vec<&str> = LINKED.into_iter().filter(|field| !is_external(old) && same(field)).collect();
        if let Some(spec) = new["spec"].as_object_mut() {
            spec.retain(|field, _| !gone.contains(&field.as_str()));
        }
        return;
    }
    if is_external(old) {
        return;
    }
    let (before, now) = (meta::text(old, "/spec/clusterIP"), meta::text(new, "/spec/clusterIP").to_owned());
    let said = list(new, "/spec/clusterIPs");
    if now.is_empty() && !before.is_empty() {
        new["spec"]["clusterIP"] = before.into();
    } else if now != before && (said.is_empty() || said == list(old, "/spec/clusterIPs")) {
        // A client that knows the one field only.
        new["spec"]["clusterIPs"] = json!([now]);
    }
    // Where no address fixes the families, they are chosen anew.
    for field in LINKED.into_iter().filter(|field| *field != "ipFamilies" || before != NONE) {
        if new["spec"].get(field).is_none_or(Value::is_null) && old["spec"].get(field).is_some() {
            new["spec"][field] = old["spec"][field].clone();
        }
    }
}

/// The fields that hang together.
#[derive(Debug, Clone, PartialEq)]
struct Stack {
    policy: String,
    families: Vec<String>,
    addresses: Vec<String>,
}

impl Stack {
    fn of(service: &Value) -> Self {
        let policy = meta::text(service, "/spec/ipFamilyPolicy").to_owned();
        Self { policy, families: list(service, "/spec/ipFamilies"), addresses: list(service, "/spec/clusterIPs") }
    }

    fn is_headless(&self) -> bool {
        self.addresses.first().is_some_and(|address| address == NONE)
    }

    /// What can't be, whatever the cluster has.
    fn check(&self, address: &str, faults: &mut Faults) {
        let (all, field) = (json!(self.addresses), "spec.clusterIPs");
        match self.addresses.first() {
            Some(_) if address.is_empty() => {
                faults.invalid(field, &all, "must be empty when `clusterIP` is not specified");
            }
            Some(first) if first != address => faults.invalid(field, &all, "first value must match `clusterIP`"),
            _ => {}
        }
        let mut seen = Seen::new();
        if let Some((index, name)) = self.families.iter().enumerate().find(|(_, name)| seen.again(*name)) {
            faults.0.push(Cause::worded(format!("spec.ipFamilies[{index}]"), format!("Duplicate value: {name:?}")));
        }
        if self.is_headless() {
            if self.addresses.len() > 1 {
                faults.invalid(field, &all, "'None' must be the first and only value");
            }
            return;
        }
        // A request has room for a million, and more than two are refused anyway.
        for (index, address) in self.addresses.iter().enumerate().take(100) {
            let at = format!("{field}[{index}]");
            let expected = self.families.get(index).and_then(|name| family(name));
            match (names::address(address).first(), family_of(address).zip(expected)) {
                (Some(why), _) => faults.invalid(&at, &json!(address), why),
                (_, Some((found, expected))) if found != expected => {
                    let why = format!("expected an {expected} value as indicated by `ipFamilies[{index}]`");
                    faults.invalid(&at, &json!(address), &why);
                }
                _ => {}
            }
        }
        match self.addresses.as_slice() {
            [first, second] if family_of(first).is_some() && family_of(first) == family_of(second) => {
                faults.invalid(field, &all, "may specify no more than one IP for each IP family");
            }
            [_, _, _, ..] => faults.invalid(field, &all, "may only hold up to 2 values"),
            _ => {}
        }
    }

    /// The second address and family go if the policy says so, and only then.
    fn release(&mut self, before: &Self, faults: &mut Faults) {
        if self.policy == SINGLE {
            if self.addresses == before.addresses {
                self.addresses.truncate(1);
            }
            if self.families == before.families {
                self.families.truncate(1);
            }
            return;
        }
        let is_less = |now: &[String], before: &[String]| !now.is_empty() && now.len() < before.len();
        if is_less(&self.addresses, &before.addresses) {
            faults.policy(&self.policy, "must be 'SingleStack' to release the secondary cluster IP");
        }
        if is_less(&self.families, &before.families) {
            faults.policy(&self.policy, "must be 'SingleStack' to release the secondary IP family");
        }
    }
}

#[derive(Default)]
struct Faults(Vec<Cause>);

impl Faults {
    fn invalid(&mut self, field: &str, value: &Value, why: &str) {
        self.0.push(Cause::new("FieldValueInvalid", field.to_owned(), format!("Invalid value: {value}: {why}")));
    }

    fn policy(&mut self, policy: &str, why: &str) {
        self.invalid("spec.ipFamilyPolicy", &json!(policy), why);
    }
}

/// What can't be of a Service's addresses and families, whatever the cluster has.
pub(in crate::kinds) fn contradictions(service: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    if !is_external(service) {
        Stack::of(service).check(meta::text(service, "/spec/clusterIP"), &mut faults);
    }
    faults.0
}

/// Decides a Service's policy and families, of those that the cluster has, the first of which is its default.
///
/// `old` is what is stored. Addresses that are still to be chosen are missing at the end of `clusterIPs`.
///
/// # Errors
/// A cause for each field at fault.
pub fn settle(old: Option<&Value>, new: &mut Value, cluster: &[Family]) -> Result<(), Vec<Cause>> {
    if is_external(new) {
        return Ok(());
    }
    let mut stack = Stack::of(new);
    let before = old.filter(|old| !is_external(old));
    let is_preferred = |stack: &Stack| stack.policy == PREFERRED && !stack.is_headless();
    if before.is_some_and(|old| is_preferred(&stack) && Stack::of(old) == stack && kind(old) == kind(new)) {
        return Ok(());
    }
    let has_selector =
        new.pointer("/spec/selector").and_then(Value::as_object).is_some_and(|labels| !labels.is_empty());
    let is_free = stack.is_headless() && !has_selector;
    if stack.policy.is_empty() {
        stack.policy = if is_free { REQUIRED } else { SINGLE }.to_owned();
    }
    let mut faults = Faults(contradictions(new));
    if !faults.0.is_empty() {
        return Err(faults.0);
    }
    if let Some(old) = before {
        stack.release(&Stack::of(old), &mut faults);
    }
    choose(&mut stack, is_free, cluster, &mut faults);
    if !faults.0.is_empty() {
        return Err(faults.0);
    }
    new["spec"]["ipFamilyPolicy"] = stack.policy.into();
    new["spec"]["ipFamilies"] = json!(stack.families);
    if !stack.addresses.is_empty() {
        new["spec"]["clusterIPs"] = json!(stack.addresses);
    }
    Ok(())
}

/// Fills the families up. `is_free`: somebody else keeps the endpoints, of whatever family.
fn choose(stack: &mut Stack, is_free: bool, cluster: &[Family], faults: &mut Faults) {
    if stack.policy == SINGLE {
        if stack.addresses.len() > 1 {
            let why = "must be 'RequireDualStack' or 'PreferDualStack' when multiple cluster IPs are specified";
            faults.policy(SINGLE, why);
        }
        if stack.families.len() > 1 {
            let why = "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified";
            faults.policy(SINGLE, why);
        }
    }
    for (index, address) in stack.addresses.iter().enumerate().skip(stack.families.len()) {
        let Some(family) = family_of(address) else { break };
        if cluster.contains(&family) {
            stack.families.push(family.name().to_owned());
        } else {
            let why = format!("{family} is not configured on this cluster");
            faults.invalid(&format!("spec.clusterIPs[{index}]"), &json!(stack.addresses), &why);
        }
    }
    if !is_free {
        if stack.policy == REQUIRED && cluster.len() < 2 {
            faults.policy(REQUIRED, "this cluster is not configured for dual-stack services");
        }
        for (index, name) in stack.families.iter().enumerate() {
            if !family(name).is_some_and(|family| cluster.contains(&family)) {
                faults.invalid(&format!("spec.ipFamilies[{index}]"), &json!(name), "not configured on this cluster");
            }
        }
    }
    if stack.families.is_empty() {
        stack.families.extend(cluster.first().map(|family| family.name().to_owned()));
    }
    if let ([first], true) = (stack.families.as_slice(), stack.policy != SINGLE && (is_free || cluster.len() > 1)) {
        stack.families.extend(family(first).map(|first| other(first).name().to_owned()));
    }
}

/// Places in `clusterIPs` for which an address must be chosen, and of which family.
pub fn wanted_cluster_ips(service: &Value) -> Vec<(usize, Family)> {
    let stack = Stack::of(service);
    if is_external(service) || stack.is_headless() {
        return Vec::new();
    }
    let families = stack.families.iter().enumerate().skip(stack.addresses.len());
    families.filter_map(|(index, name)| Some((index, family(name)?))).collect()
}

#[cfg(test)]
mod tests {
    use api::status::Status;
    use expect_test::{Expect, expect};

    use super::*;

    const DUAL: [Family; 2] = [Family::V4, Family::V6];

    /// What becomes of a Service in a cluster, over what is stored: its fields, and which addresses are chosen.
    fn settled(cluster: &[Family], old: Option<&Value>, spec: Value) -> Result<Value, String> {
        let mut new = json!({"spec": spec});
        if let Some(old) = old {
            link(old, &mut new);
        }
        super::super::finish(&mut new);
        let refused = |causes| format!("{}\n", Status::invalid("", "Service", "web", causes));
        settle(old, &mut new, cluster).map_err(refused)?;
        for (index, family) in wanted_cluster_ips(&new) {
            let ip = if family == Family::V4 { "10.96.0.7" } else { "fd00:96::7" };
            super::super::set_cluster_ip(&mut new, index, ip);
        }
        Ok(new)
    }

    fn shown(settled: Result<Value, String>) -> String {
        let service = match settled {
            Ok(service) => service,
            Err(faults) => return faults,
        };
        let part = |field: &str| service["spec"][field].to_string().replace('"', "");
        format!("{} {} {}\n", part("ipFamilyPolicy"), part("ipFamilies"), part("clusterIPs"))
    }

    fn check(cluster: &[Family], specs: &[Value], expected: Expect) {
        let all: String = specs.iter().map(|spec| shown(settled(cluster, None, spec.clone()))).collect();
        expected.assert_eq(&all);
    }

    #[test]
    fn a_new_service_gets_what_its_policy_says() {
        let specs = [
            json!({}),
            json!({"ipFamilyPolicy": PREFERRED}),
            json!({"ipFamilyPolicy": REQUIRED, "ipFamilies": ["IPv6"]}),
            json!({"ipFamilies": ["IPv6"]}),
            json!({"clusterIP": "fd00:96::9"}),
            json!({"clusterIP": "fd00:96::9", "clusterIPs": ["fd00:96::9", "10.96.0.9"], "ipFamilyPolicy": PREFERRED}),
            json!({"clusterIP": "None", "selector": {"app": "db"}}),
            json!({"clusterIP": "None"}),
        ];
        check(
            &DUAL,
            &specs,
            expect![[r#"
            SingleStack [IPv4] [10.96.0.7]
            PreferDualStack [IPv4,IPv6] [10.96.0.7,fd00:96::7]
            RequireDualStack [IPv6,IPv4] [fd00:96::7,10.96.0.7]
            SingleStack [IPv6] [fd00:96::7]
            SingleStack [IPv6] [fd00:96::9]
            PreferDualStack [IPv6,IPv4] [fd00:96::9,10.96.0.9]
            SingleStack [IPv4] [None]
            RequireDualStack [IPv4,IPv6] [None]
        "#]],
        );
        check(
            &[Family::V4],
            &specs,
            expect![[r#"
            SingleStack [IPv4] [10.96.0.7]
            PreferDualStack [IPv4] [10.96.0.7]
            Service "web" is invalid: [spec.ipFamilyPolicy: Invalid value: "RequireDualStack": this cluster is not configured for dual-stack services, spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster]
            Service "web" is invalid: spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster
            Service "web" is invalid: spec.clusterIPs[0]: Invalid value: ["fd00:96::9"]: IPv6 is not configured on this cluster
            Service "web" is invalid: spec.clusterIPs[0]: Invalid value: ["fd00:96::9","10.96.0.9"]: IPv6 is not configured on this cluster
            SingleStack [IPv4] [None]
            RequireDualStack [IPv4,IPv6] [None]
        "#]],
        );
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        let specs = [
            json!({"ipFamilyPolicy": SINGLE, "ipFamilies": ["IPv4", "IPv6"]}),
            json!({"clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.8"]}),
            json!({"clusterIPs": ["10.96.0.8"]}),
            json!({"clusterIP": "10.96.0.9", "ipFamilies": ["IPv6"]}),
            json!({"clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9", "10.96.0.8"], "ipFamilyPolicy": REQUIRED}),
            json!({"clusterIP": "None", "clusterIPs": ["None", "10.96.0.8"]}),
            json!({"clusterIP": "ten"}),
            json!({"ipFamilies": ["IPv4", "IPv4"], "ipFamilyPolicy": PREFERRED}),
        ];
        check(
            &DUAL,
            &specs,
            expect![[r#"
            Service "web" is invalid: spec.ipFamilyPolicy: Invalid value: "SingleStack": must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified
            Service "web" is invalid: spec.clusterIPs: Invalid value: ["10.96.0.8"]: first value must match `clusterIP`
            Service "web" is invalid: spec.clusterIPs: Invalid value: ["10.96.0.8"]: must be empty when `clusterIP` is not specified
            Service "web" is invalid: spec.clusterIPs[0]: Invalid value: "10.96.0.9": expected an IPv6 value as indicated by `ipFamilies[0]`
            Service "web" is invalid: spec.clusterIPs: Invalid value: ["10.96.0.9","10.96.0.8"]: may specify no more than one IP for each IP family
            Service "web" is invalid: spec.clusterIPs: Invalid value: ["None","10.96.0.8"]: 'None' must be the first and only value
            Service "web" is invalid: spec.clusterIPs[0]: Invalid value: "ten": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)
            Service "web" is invalid: spec.ipFamilies[1]: Duplicate value: "IPv4"
        "#]],
        );
    }

    #[test]
    fn a_service_gets_and_gives_up_a_second_address() {
        let first = settled(&DUAL, None, json!({})).expect("a Service");
        let both = settled(&DUAL, Some(&first), json!({"ipFamilyPolicy": PREFERRED})).expect("a Service");
        let again = |old: &Value, spec: Value| shown(settled(&DUAL, Some(old), spec));
        let steps = [
            shown(Ok(both.clone())),
            // The same manifest again, with and without what the API filled in.
            again(&both, json!({"ipFamilyPolicy": PREFERRED})),
            again(&both, both["spec"].clone()),
            again(&both, json!({"ipFamilyPolicy": SINGLE})),
            again(&both, json!({"ipFamilies": ["IPv4"]})),
            again(&both, json!({"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"]})),
            // A cluster that lost a family leaves the Service as it is.
            shown(settled(&[Family::V4], Some(&both), json!({"ipFamilyPolicy": PREFERRED}))),
        ];
        expect![[r#"
            PreferDualStack [IPv4,IPv6] [10.96.0.7,fd00:96::7]
            PreferDualStack [IPv4,IPv6] [10.96.0.7,fd00:96::7]
            PreferDualStack [IPv4,IPv6] [10.96.0.7,fd00:96::7]
            SingleStack [IPv4] [10.96.0.7]
            Service "web" is invalid: spec.ipFamilyPolicy: Invalid value: "PreferDualStack": must be 'SingleStack' to release the secondary IP family
            Service "web" is invalid: spec.ipFamilyPolicy: Invalid value: "PreferDualStack": must be 'SingleStack' to release the secondary cluster IP
            PreferDualStack [IPv4,IPv6] [10.96.0.7,fd00:96::7]
        "#]].assert_eq(&steps.concat());
        let external = settled(&DUAL, Some(&both), {
            let mut spec = both["spec"].clone();
            spec["type"] = "ExternalName".into();
            spec
        });
        assert_eq!(external.expect("a Service")["spec"], json!({"type": "ExternalName"}));
    }

    #[test]
    fn not_each_of_very_many_addresses_is_blamed() {
        let told = settled(&DUAL, None, json!({"clusterIP": "x", "clusterIPs": vec!["x"; 10_000]})).expect_err("none");
        assert!(told.contains("may only hold up to 2 values") && !told.contains("clusterIPs[1000]"));
    }
}
