//! The CustomResourceDefinition itself: what it must say, and what is said of it.
//!
//! Source: `apiextensions-apiserver/pkg/{apis/apiextensions/validation,controller/{status,establish}}`.

use std::collections::HashSet;

use api::names;
use api::status::Cause;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use x509_parser::pem::Pem;

use super::{approval, keywords, rules, schema, structural};
use crate::kinds::Seen;
use crate::meta;

/// Where the CAs of its converter stand.
pub(crate) const BUNDLE: &str = "/spec/conversion/webhook/clientConfig/caBundle";

/// Fills in what follows from a definition's names, and that nobody converts its objects.
pub(crate) fn normalize(definition: &mut Value) {
    let kind = meta::text(definition, "/spec/names/kind").to_owned();
    if let Some(names) = definition.pointer_mut("/spec/names").and_then(Value::as_object_mut) {
        let missing = |names: &serde_json::Map<String, Value>, field: &str| {
            names.get(field).and_then(Value::as_str).is_none_or(str::is_empty)
        };
        if missing(names, "singular") && !kind.is_empty() {
            names.insert("singular".to_owned(), kind.to_lowercase().into());
        }
        if missing(names, "listKind") && !kind.is_empty() {
            names.insert("listKind".to_owned(), format!("{kind}List").into());
        }
    }
    if meta::at(definition, "/spec/conversion").is_none()
        && let Some(whole) = definition.as_object_mut()
        && let Value::Object(spec) = whole.entry("spec").or_insert_with(|| json!({}))
    {
        spec.insert("conversion".to_owned(), json!({"strategy": "None"}));
    }
}

/// Gives a definition the status that it begins with.
pub(crate) fn finish(definition: &mut Value) {
    if meta::items(definition, "/status/storedVersions").is_empty() {
        note_storage_version(definition);
    }
}

/// From now on objects may be stored in the version that a definition names for it.
pub(crate) fn note_storage_version(definition: &mut Value) {
    let mut stored: Vec<Value> = meta::items(definition, "/status/storedVersions").to_vec();
    let storage = meta::items(definition, "/spec/versions").iter().find(|version| version["storage"] == true);
    if let Some(name) = storage.map(|version| version["name"].clone()).filter(|name| !stored.contains(name)) {
        stored.push(name);
    }
    definition["status"]["storedVersions"] = stored.into();
}

/// Accepts those of a definition's names that no other of its group has among its `acceptedNames`. It is served from when all
/// are, whatever it asks for later, and established from when its converter can be trusted too.
pub fn accept_names<'a>(definition: &mut Value, others: impl Iterator<Item = &'a Value> + Clone, now: &str) {
    const RESOURCES: &[&str] = &["plural", "singular", "shortNames"];
    const KINDS: &[&str] = &["kind", "listKind"];
    let all =
        |names: &Value| names.as_array().cloned().unwrap_or_else(|| Vec::from_iter(names.as_str().map(Value::from)));
    let (mut accepted, mut conflict) = (definition["spec"]["names"].clone(), None);
    for (field, reason, among) in [
        ("plural", "PluralConflict", RESOURCES),
        ("singular", "SingularConflict", RESOURCES),
        ("shortNames", "ShortNamesConflict", RESOURCES),
        ("kind", "KindConflict", KINDS),
        ("listKind", "ListKindConflict", KINDS),
    ] {
        let (wanted, held) = (all(&accepted[field]), &definition["status"]["acceptedNames"][field]);
        let mut taken = others.clone().flat_map(|other| among.iter().flat_map(|field| all(&other[field])));
        if let Some(name) = taken.find(|name| wanted.contains(name) && !all(held).contains(name)) {
            conflict = Some((reason, format!("{name} is already in use")));
            api::merge::merge_patch(&mut accepted, &json!({field: held}));
        }
    }
    definition["status"]["acceptedNames"] = accepted;
    let (reason, message) = conflict.clone().unwrap_or(("NoConflicts", "no conflicts found".to_owned()));
    meta::set_condition(definition, ("NamesAccepted", conflict.is_none()), reason, &message, now);
    let (is_established, reason, message) = match conflict {
        Some(_) if !super::is_served(definition) => (false, "NotAccepted", "not all names are accepted"),
        _ if !has_usable_bundle(definition) => (false, "InvalidCABundle", "The conversion webhook CABundle is invalid"),
        _ => (true, "InitialNamesAccepted", "the initial names have been accepted"),
    };
    if is_established || !meta::has_condition(definition, "Established") {
        meta::set_condition(definition, ("Established", is_established), reason, message, now);
    }
    approval::note(definition, now);
}

/// Whether its converter can be trusted by what it says: manifests come with a blank, for an injector to fill in.
pub(crate) fn has_usable_bundle(definition: &Value) -> bool {
    let pem = STANDARD.decode(meta::text(definition, BUNDLE)).unwrap_or_default();
    pem.is_empty() || Pem::iter_from_buffer(&pem).flatten().any(|block| block.parse_x509().is_ok())
}

/// Who converts is said if, and only if, somebody does.
fn conversion(spec: &Value, causes: &mut Vec<Cause>) {
    let mut refuse = |field: &str, why: &str| causes.push(Cause::worded(format!("spec.{field}"), why));
    let is_hooked = spec["conversion"]["strategy"] == "Webhook";
    if spec["preserveUnknownFields"] == true {
        let why =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        refuse("preserveUnknownFields", &format!("Invalid value: true: {why}"));
        if schema::all_of(spec).any(|part| !part["default"].is_null()) {
            refuse(
                "preserveUnknownFields",
                "Invalid value: true: must be false in order to use defaults in the schema",
            );
        }
        if let Some(strategy) = spec["conversion"].get("strategy").filter(|strategy| *strategy != "None") {
            let why = format!("Invalid value: {strategy}: must be None if spec.preserveUnknownFields is true");
            refuse("conversion.strategy", &why);
        }
    }
    for (field, told) in [
        ("clientConfig", "conversion.webhookClientConfig"),
        ("conversionReviewVersions", "conversion.conversionReviewVersions"),
    ] {
        match (is_hooked, spec["conversion"]["webhook"].get(field).filter(|said| **said != json!([]))) {
            (true, None) if field != "clientConfig" => refuse(told, "Required value"),
            (true, None) => refuse(told, "Required value: required when strategy is set to Webhook"),
            (false, Some(_)) => refuse(told, "Forbidden: should not be set when strategy is not set to Webhook"),
            _ => {}
        }
    }
}

fn cause(reason: &'static str, field: impl Into<String>, message: impl Into<String>) -> Cause {
    Cause::new(reason, field, message)
}

/// What is wrong with a new definition's name. It stays, so nobody is blamed for it later.
pub fn misnamed(definition: &Value) -> Option<Cause> {
    let (name, of) = (meta::name(definition), |path: &str| meta::text(definition, path));
    let why = format!("Invalid value: {name:?}: must be spec.names.plural+\".\"+spec.group");
    let is_right = name.strip_prefix(of("/spec/names/plural")).and_then(|rest| rest.strip_prefix('.'));
    (!name.is_empty() && is_right != Some(of("/spec/group"))).then(|| cause("FieldValueInvalid", "metadata.name", why))
}

/// What is wrong with a definition.
pub fn validate(definition: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    let text = |path: &str| meta::text(definition, path);
    let group = text("/spec/group");
    causes.extend(approval::check(definition));
    if group.is_empty() {
        causes.push(cause("FieldValueRequired", "spec.group", "Required value"));
    } else {
        invalid("spec.group", group, names::dns1123_subdomain(group), &mut causes);
        if names::dns1123_subdomain(group).is_empty() && !group.contains('.') {
            let why = format!("Invalid value: {group:?}: should be a domain with at least one dot");
            causes.push(cause("FieldValueInvalid", "spec.group", why));
        }
    }
    choice("spec.scope", text("/spec/scope"), &["Cluster", "Namespaced"], &mut causes);
    choice("spec.conversion.strategy", text("/spec/conversion/strategy"), &["None", "Webhook"], &mut causes);
    conversion(&definition["spec"], &mut causes);
    words(&definition["spec"]["names"], &mut causes);
    causes.extend(keeps_too_much(definition));
    let too_many = too_many(definition);
    if !too_many.is_empty() {
        causes.extend(too_many);
    } else if places_bytes(&definition["spec"]["versions"], 0) > PLACES_BYTES_MAX {
        let why = "Too long: the schemas have too many parts below names that are too long";
        causes.push(cause("FieldValueTooLong", "spec.versions", why));
    } else {
        versions(definition, &mut causes);
    }
    causes
}

/// Of its versions, its short names, its categories, and of a version's columns. Kubernetes has no bound; but each version is held
/// against all others and has all names, in memory that stays, and each column may show all of an object.
const ELEMENTS_MAX: usize = 128;

/// Of the columns and paths of all versions together, and of the accepted names. They become part of a resource, which stays for
/// as long as the process runs, and anew with each change.
const KEPT_BYTES_MAX: usize = 64 << 10;

fn keeps_too_much(definition: &Value) -> Option<Cause> {
    let kept = meta::items(definition, "/spec/versions").iter().flat_map(|version| {
        ["additionalPrinterColumns", "selectableFields", "subresources"].map(|field| schema::bytes(&version[field]))
    });
    let why = format!("its columns, selectable fields and subresources have more than {KEPT_BYTES_MAX} bytes");
    (kept.sum::<usize>() > KEPT_BYTES_MAX).then(|| rules::beyond("spec.versions", &why))
}

/// Those lists of a definition that are beyond [`ELEMENTS_MAX`], and accepted names beyond [`KEPT_BYTES_MAX`]: whoever writes the
/// status may say any.
pub(crate) fn too_many(definition: &Value) -> Vec<Cause> {
    let own = ["spec.versions", "spec.names.shortNames", "spec.names.categories", "status.acceptedNames.shortNames"];
    let own = own.map(|place| (place.to_owned(), meta::items(definition, &format!("/{}", place.replace('.', "/")))));
    let columns = meta::items(definition, "/spec/versions").iter().enumerate().map(|(index, version)| {
        (format!("spec.versions[{index}].additionalPrinterColumns"), meta::items(version, "/additionalPrinterColumns"))
    });
    let long = own.into_iter().chain(columns).filter(|(_, list)| list.len() > ELEMENTS_MAX);
    let why = |list: &[Value]| format!("Too many: {}: must have at most {ELEMENTS_MAX} items", list.len());
    let names = (schema::bytes(&definition["status"]["acceptedNames"]) > KEPT_BYTES_MAX).then(|| {
        let why = format!("Too long: may not be more than {KEPT_BYTES_MAX} bytes");
        cause("FieldValueTooLong", "status.acceptedNames", why)
    });
    long.map(|(place, list)| cause("FieldValueTooMany", place, why(list))).chain(names).collect()
}

/// The ways to all parts of a definition, written out. Each fault repeats its way, so many below one long name would fill the memory.
const PLACES_BYTES_MAX: usize = 128 << 20;

/// Of a part whose own way has so many bytes, and of all in it.
fn places_bytes(part: &Value, own: usize) -> usize {
    own + match part {
        Value::Object(map) => map.iter().map(|(name, inner)| places_bytes(inner, own + name.len() + 1)).sum(),
        Value::Array(list) => list.iter().map(|inner| places_bytes(inner, own + "[0]".len())).sum(),
        _ => 0,
    }
}

/// Objections to the name of a kind, which may have capitals.
pub(crate) fn kind_name(kind: &str) -> Vec<String> {
    let why = names::dns1035_label(&kind.to_lowercase()).join(",");
    Vec::from_iter((!why.is_empty()).then(|| format!("may have mixed case, but should otherwise match: {why}")))
}

fn invalid(place: impl Into<String>, value: &str, objections: Vec<String>, causes: &mut Vec<Cause>) {
    if !objections.is_empty() {
        causes.push(Cause::worded(place, format!("Invalid value: {value:?}: {}", objections.join(","))));
    }
}

fn choice(place: &str, value: &str, words: &[&str], causes: &mut Vec<Cause>) {
    if value.is_empty() {
        causes.push(cause("FieldValueRequired", place, "Required value"));
    } else if !words.contains(&value) {
        let all: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
        let why = format!("Unsupported value: {value:?}: supported values: {}", all.join(", "));
        causes.push(cause("FieldValueNotSupported", place, why));
    }
}

/// What objects of the kind are called.
fn words(all: &Value, causes: &mut Vec<Cause>) {
    for field in ["plural", "singular", "kind", "listKind"] {
        let (value, place) = (meta::text(all, &["/", field].concat()), format!("spec.names.{field}"));
        if value.is_empty() {
            causes.push(cause("FieldValueRequired", place, "Required value"));
        } else if field.to_lowercase().ends_with("kind") {
            invalid(place, value, kind_name(value), causes);
        } else {
            invalid(place, value, names::dns1035_label(value), causes);
        }
    }
    if let Some(kind) = all["kind"].as_str().filter(|kind| !kind.is_empty() && all["listKind"] == *kind) {
        invalid("spec.names.listKind", kind, vec!["kind and listKind may not be the same".to_owned()], causes);
    }
    for field in ["shortNames", "categories"] {
        for (index, word) in meta::items(all, &["/", field].concat()).iter().filter_map(Value::as_str).enumerate() {
            invalid(format!("spec.names.{field}[{index}]"), word, names::dns1035_label(word), causes);
        }
    }
}

fn versions(definition: &Value, causes: &mut Vec<Cause>) {
    let versions = meta::items(definition, "/spec/versions");
    let all = |why: &str| {
        let why = format!("Invalid value: {}: {why}", definition["spec"]["versions"]);
        cause("FieldValueInvalid", "spec.versions", why)
    };
    if versions.iter().filter(|version| version["storage"] == true).count() != 1 {
        causes.push(all("must have exactly one version marked as storage version"));
    }
    if meta::items(definition, "/status/storedVersions").is_empty() {
        let why = "Invalid value: null: must have at least one stored version";
        causes.push(cause("FieldValueInvalid", "status.storedVersions", why));
    }
    let mut seen = Seen::new();
    let repeated: Vec<&Value> = versions.iter().filter(|version| seen.again(&version["name"])).collect();
    causes.extend(repeated.first().map(|_| all("must contain unique version names")));
    if let Some(version) = repeated.iter().find(|version| version["storage"] == true) {
        let (stored, name) = (&definition["status"]["storedVersions"], meta::text(version, "/name"));
        let why = format!("Invalid value: {stored}: must have the storage version {name}");
        causes.push(Cause::worded("status.storedVersions", why));
    }
    if let Some(cause) = rules::too_long(&definition["spec"]) {
        return causes.push(cause);
    }
    let patterns = schema::all_of(&definition["spec"]).filter_map(|part| part["pattern"].as_str());
    if !expressions::pattern::fit_together(HashSet::<_>::from_iter(patterns)) {
        return causes.push(rules::beyond("spec.versions", "the patterns of its schemas are too large together"));
    }
    // What all versions have alike is the definition's own in the first form that Kubernetes had of it, which it blames.
    let mut alike = vec!["additionalPrinterColumns", "subresources", "selectableFields", "schema"];
    alike.retain(|field| versions.iter().all(|other| other[field] == versions[0][field]));
    let has_status = |version: &Value| meta::at(version, "/subresources/status").is_some();
    let mut spent = structural::Spent::default();
    for (index, version) in versions.iter().enumerate() {
        let place = format!("spec.versions[{index}]");
        let name = meta::text(version, "/name");
        invalid(format!("{place}.name"), name, names::dns1035_label(name), causes);
        if index == 0 && !name.is_empty() {
            // The first is the definition's own as well.
            invalid("spec.version", name, names::dns1035_label(name), causes);
        }
        deprecation(version, &place, causes);
        let of = |field: &str| match alike.contains(&field) {
            // It is blamed once.
            true if index > 0 => None,
            true => Some("spec"),
            false => Some(place.as_str()),
        };
        if let Some(place) = of("additionalPrinterColumns") {
            columns(version, &format!("{place}.additionalPrinterColumns"), causes);
        }
        if let Some(place) = of("subresources") {
            scale(version, &format!("{place}.subresources.scale"), causes);
        }
        if let Some(place) = of("selectableFields") {
            // There they are looked for in the schema that stands beside them: the version's own, or that of all.
            let is_beside = alike.contains(&"selectableFields") == alike.contains(&"schema");
            selectable(version, is_beside, &format!("{place}.selectableFields"), causes);
        }
        let Some(schema) = meta::at(version, "/schema/openAPIV3Schema") else {
            causes.push(cause("FieldValueRequired", format!("{place}.schema.openAPIV3Schema"), "Required value"));
            continue;
        };
        let (place, has_status) = match of("schema") {
            None => continue,
            Some("spec") => ("spec.validation.openAPIV3Schema".to_owned(), versions.iter().any(has_status)),
            Some(place) => (format!("{place}.schema.openAPIV3Schema"), has_status(version)),
        };
        if has_status {
            causes.extend(keywords::beside_status(schema, &place));
        }
        structural::check(schema, &place, &mut spent, causes);
    }
}

/// Fields that clients may select by are there, and hold one value each.
fn selectable(version: &Value, is_beside_schema: bool, place: &str, causes: &mut Vec<Cause>) {
    const FIELDS_MAX: usize = 8;
    let fields = meta::items(version, "/selectableFields");
    if !fields.is_empty() && (!is_beside_schema || version.get("schema").is_none()) {
        let when = match place {
            "spec.selectableFields" => "validations.schema is included",
            _ => "`version.schema.openAPIV3Schema` is not included",
        };
        return invalid(place, "", vec![format!("may only be set when {when}")], causes);
    }
    let mut known = HashSet::new();
    for (index, path) in fields.iter().map(|field| meta::text(field, "/jsonPath")).enumerate() {
        let place = format!("{place}[{index}].jsonPath");
        let mut refuse = |why: &str| invalid(&place, path, vec![why.to_owned()], causes);
        match selected(&version["schema"]["openAPIV3Schema"], path) {
            _ if path.is_empty() => causes.push(Cause::worded(place, "Required value")),
            Err(why) => refuse(&format!("is an invalid path: {why}")),
            Ok(field) => {
                if path.split('.').nth(1) == Some("metadata") {
                    refuse("must not point to fields in metadata");
                }
                if !matches!(meta::text(field, "/type"), "string" | "boolean" | "integer") {
                    refuse(
                        "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.",
                    );
                }
                if !known.insert(path) {
                    causes.push(Cause::worded(place, format!("Duplicate value: {path:?}")));
                }
            }
        }
    }
    if known.len() > FIELDS_MAX {
        causes.push(Cause::worded(place, format!("Too many: {}: must have at most {FIELDS_MAX} items", known.len())));
    }
}

/// The schema at a path such as `.a.b`.
fn selected<'a>(root: &'a Value, path: &str) -> Result<&'a Value, String> {
    let mut steps = path.split('.');
    match steps.next().unwrap_or("") {
        _ if path.contains('[') => Err("array notation is not allowed".to_owned()),
        "" if path.ends_with('.') => Err("unexpected end of JSON path".to_owned()),
        "" => steps.try_fold(root, schema::member).ok_or_else(|| "does not refer to a valid field".to_owned()),
        first => Err(format!("expected [ or . but got: {first}")),
    }
}

/// Versions by which objects may still be stored, and which the definition no longer has.
pub fn left_versions(definition: &Value) -> Vec<Cause> {
    let known = |name: &str| meta::items(definition, "/spec/versions").iter().any(|one| one["name"] == name);
    let stored = meta::items(definition, "/status/storedVersions").iter().filter_map(Value::as_str).enumerate();
    let mut causes = Vec::new();
    for (index, name) in stored.filter(|(_, name)| !known(name)) {
        let why = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
        );
        invalid(format!("status.storedVersions[{index}]"), name, vec![why], &mut causes);
    }
    causes
}

/// A path as columns and subresources have them.
fn path(value: &str, place: String, causes: &mut Vec<Cause>) {
    if value.is_empty() {
        causes.push(cause("FieldValueRequired", place, "Required value"));
    } else if !value.starts_with('.') {
        invalid(place, value, vec!["must be a simple json path starting with .".to_owned()], causes);
    }
}

fn deprecation(version: &Value, place: &str, causes: &mut Vec<Cause>) {
    const WARNING_BYTES_MAX: usize = 256;
    let Some(warning) = version["deprecationWarning"].as_str() else { return };
    let why = match warning.len() {
        _ if version["deprecated"] != true => "can only be set for deprecated versions".to_owned(),
        0 => "must not be an empty string".to_owned(),
        1..=WARNING_BYTES_MAX => {
            let Some(index) = warning.find(|c: char| c.is_control() || c.is_whitespace() && c != ' ') else { return };
            format!("must only contain printable UTF-8 characters; non-printable character found at index {index}")
        }
        _ => format!("must be <= {WARNING_BYTES_MAX} characters long"),
    };
    invalid(format!("{place}.deprecationWarning"), warning, vec![why], causes);
}

fn columns(version: &Value, place: &str, causes: &mut Vec<Cause>) {
    const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
    const FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    for (index, column) in meta::items(version, "/additionalPrinterColumns").iter().enumerate() {
        let (place, kind) = (format!("{place}[{index}]"), meta::text(column, "/type"));
        if meta::text(column, "/name").is_empty() {
            causes.push(cause("FieldValueRequired", format!("{place}.name"), "Required value"));
        }
        let why = format!("must be one of {}", TYPES.join(","));
        if kind.is_empty() {
            causes.push(cause("FieldValueRequired", format!("{place}.type"), format!("Required value: {why}")));
        } else if !TYPES.contains(&kind) {
            invalid(format!("{place}.type"), kind, vec![why], causes);
        }
        if let Some(format) = column["format"].as_str().filter(|format| !format.is_empty() && !FORMATS.contains(format))
        {
            invalid(format!("{place}.format"), format, vec![format!("must be one of {}", FORMATS.join(","))], causes);
        }
        path(meta::text(column, "/jsonPath"), format!("{place}.JSONPath"), causes);
    }
}

fn scale(version: &Value, place: &str, causes: &mut Vec<Cause>) {
    let Some(scale) = meta::at(version, "/subresources/scale") else { return };
    for (field, under) in [
        ("specReplicasPath", &[".spec"][..]),
        ("statusReplicasPath", &[".status"]),
        ("labelSelectorPath", &[".spec", ".status"]),
    ] {
        let (Some(value), place) =
            (scale[field].as_str().filter(|value| under.len() == 1 || !value.is_empty()), format!("{place}.{field}"))
        else {
            continue;
        };
        if value.starts_with('.') && !under.iter().any(|part| value.starts_with(&format!("{part}."))) {
            let either = if under.len() > 1 { "either " } else { "" };
            invalid(&place, value, vec![format!("should be a json path under {either}{}", under.join(" or "))], causes);
        }
        path(value, place, causes);
    }
}
