//! What a request's body says: an object, a patch, or options.

use api::decode::{self, DecodeError, Decoded, Validation};
use api::merge;
use api::resources::Resource;
use api::schema::TypeId;
use api::status::{Cause, Status};
use apiserver_core::custom::Version;
use apiserver_core::negotiate::{self, Encoding};
use apiserver_core::ownership::{amounts, nulls};
use apiserver_core::{lifecycle, meta};
use http::header;
use serde_json::{Value, json};

use crate::http::Call;
use crate::router::Target;

pub(crate) const MEDIA_TYPES: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
const PATCH_TYPES: &str = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
const KINDLESS: &str = "Object 'Kind' is missing";

fn unsupported(accepted: &str) -> Status {
    Status::unsupported_media_type(format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    ))
}

/// The outer error is that of an unknown media type.
fn read(call: &Call, ty: Option<TypeId>, validation: Validation) -> Result<Result<Decoded, DecodeError>, Status> {
    Ok(match negotiate::body_encoding(call.header(header::CONTENT_TYPE)).ok_or_else(|| unsupported(MEDIA_TYPES))? {
        Encoding::Json => decode::json(&call.body, ty, validation),
        Encoding::Yaml => decode::yaml(&call.body, ty, validation),
        // Quantities are any text there, and numbers of any size.
        Encoding::Protobuf => match unwrapped(&call.body, ty) {
            Ok(mut object) => {
                if let Some(ty) = ty {
                    call.remarks.lock().body_type.get_or_insert(ty);
                }
                decode::object(&mut object, ty, Validation::Ignore).map(|warnings| Decoded { object, warnings })
            }
            Err(error) => Err(DecodeError::Syntax(error.to_string())),
        },
    })
}

/// What an envelope of protobuf holds: if it names no kind, or that one without a version, the type that is expected.
pub(crate) fn unwrapped(body: &[u8], expected: Option<TypeId>) -> Result<Value, api::protobuf::ProtobufError> {
    match (api::protobuf::decode_envelope(body)?, expected) {
        (said, Some(ty)) if said.kind.is_empty() || said.api_version.is_empty() && said.kind == ty.name() => {
            api::protobuf::decode(ty, said.raw)
        }
        _ => api::protobuf::decode_object(body),
    }
}

/// The body as an object of the target, or of the kind that its subresource takes.
pub(crate) fn object(call: &Call, target: &Target) -> Result<Value, Status> {
    let (resource, validation) = (target.sub.unwrap_or(target.resource), call.options()?.validation);
    let bad = |error| {
        Status::bad_request(format!(
            "{0} in version {1:?} cannot be handled as a {0}: {error}",
            resource.kind, resource.version
        ))
    };
    let Decoded { mut object, warnings } = read(call, resource.ty, validation)?.map_err(bad)?;
    if resource.ty.is_none() && meta::text(&object, "/kind").is_empty() {
        return Err(bad(DecodeError::Value(KINDLESS.to_owned())));
    }
    if resource.ty.is_none() && object["kind"] != resource.kind {
        let cause = Cause::worded("kind", format!("Invalid value: {}: must be {}", object["kind"], resource.kind));
        return Err(Status::invalid(resource.group, meta::text(&object, "/kind"), meta::name(&object), vec![cause]));
    }
    check_kind(resource, &mut object)?;
    call.understood();
    call.warn(warnings.into_iter().chain(prune(target, &mut object, validation).map_err(bad)?));
    Ok(object)
}

/// Removes what a custom resource's schema doesn't know, and the nulls that it has no use for; returns what is to be told of that.
pub(crate) fn prune(target: &Target, object: &mut Value, validation: Validation) -> Result<Vec<String>, DecodeError> {
    let Some(custom) = custom(target) else { return Ok(Vec::new()) };
    custom.drop_nulls(object);
    decode::judge(custom.prune(object)?, validation)
}

/// The custom resource that a body is an object of.
fn custom(target: &Target) -> Option<&Version> {
    target.custom.as_deref().filter(|_| target.subresource() != "scale")
}

/// A body that says what it is must be what the path says; one that doesn't is told, unless it is a custom object.
pub(crate) fn check_kind(resource: &Resource, object: &mut Value) -> Result<(), Status> {
    let (wanted_version, wanted_kind) = (resource.kind_api_version(), resource.kind);
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or("").to_owned();
    let (version, kind) = (text("apiVersion"), text("kind"));
    // What joins a group and a version makes `/v1` of the group without a name.
    let version = if version == "/v1" { "v1" } else { &version };
    // kubectl before 1.22 evicts by the version before.
    let accepted = version == wanted_version || (wanted_kind == "Eviction" && version == "policy/v1beta1");
    if resource.ty.is_none() && kind.is_empty() {
        return Err(Status::bad_request(KINDLESS));
    }
    if !accepted && (resource.ty.is_none() || !version.is_empty()) {
        return Err(Status::bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version ({wanted_version})"
        )));
    }
    if !kind.is_empty() && kind != wanted_kind {
        return Err(Status::bad_request(format!(
            "{kind} in version {:?} cannot be handled as a {wanted_kind}: converting ({version}, Kind={kind}) to ({wanted_version}, Kind={wanted_kind}): unknown conversion",
            resource.version
        )));
    }
    if let Some(map) = object.as_object_mut() {
        map.insert("apiVersion".to_owned(), wanted_version.into());
        map.insert("kind".to_owned(), wanted_kind.into());
    }
    Ok(())
}

/// An object is the one that its path names.
pub(crate) fn check_identity(target: &Target, object: &mut Value) -> Result<(), Status> {
    let why = match (meta::name(object), target.name()) {
        (own, named) if own == named => return lifecycle::set_namespace(target.resource, &target.namespace, object),
        ("", named) => format!("({named} based on URL) was undeterminable: name must be provided"),
        (own, named) => format!("({own}) does not match the name on the URL ({named})"),
    };
    Err(Status::bad_request(format!("the name of the object {why}")))
}

/// A patch that says what to change.
pub(crate) struct Patch<'a> {
    call: &'a Call,
    target: &'a Target,
    /// That it can't be read is told only of an object that is there.
    way: Result<Way, Status>,
}

enum Way {
    Json,
    Merge(Value),
    Strategic(TypeId, Value),
}

fn invalid_patch(why: impl std::fmt::Display) -> Status {
    Status::invalid("", "", "", vec![Cause::worded("patch", format!("Invalid value: {why}"))])
}

impl<'a> Patch<'a> {
    /// `None` if the body is to be [`applied`].
    pub(crate) fn of(call: &'a Call, target: &'a Target) -> Result<Option<Self>, Status> {
        let tree = |validation| match decode::json(&call.body, None, validation) {
            Ok(Decoded { object, warnings }) => {
                call.warn(warnings);
                Ok(object)
            }
            Err(error @ DecodeError::Strict(_)) => Err(invalid_patch(error)),
            Err(_) if call.body.is_empty() => {
                Err(Status::bad_request("error decoding patch: unexpected end of JSON input"))
            }
            Err(error) => Err(Status::bad_request(format!("error decoding patch: {error}"))),
        };
        let way = match (
            call.header(header::CONTENT_TYPE).split(';').next().unwrap_or("").trim(),
            target.sub.unwrap_or(target.resource).ty.filter(|_| target.custom.is_none()),
        ) {
            ("application/apply-patch+yaml", _) => return Ok(None),
            ("application/json-patch+json", _) => Ok(Way::Json),
            ("application/merge-patch+json", _) => tree(call.options()?.validation).map(Way::Merge),
            ("application/strategic-merge-patch+json", Some(ty)) => {
                tree(call.options()?.validation).map(|mut patch| {
                    decode::whole_numbers(&mut patch);
                    // It is of the type that it is merged into, whatever it says: Ansible scales by one that names a Deployment.
                    if let Some(fields) = patch.as_object_mut() {
                        fields
                            .retain(|name, said| !(matches!(name.as_str(), "kind" | "apiVersion") && said.is_string()));
                    }
                    Way::Strategic(ty, patch)
                })
            }
            (_, Some(_)) => return Err(unsupported(&format!("{PATCH_TYPES}, application/strategic-merge-patch+json"))),
            (_, None) => return Err(unsupported(PATCH_TYPES)),
        };
        if way.is_ok() {
            call.understood();
        }
        if call.query.get("force").is_some() {
            return Err(Status::invalid_options(
                "PatchOptions",
                "force: Forbidden: may not be specified for non-apply patch",
            ));
        }
        Ok(Some(Self { call, target, way }))
    }

    /// What it makes of an object, checked as a body would be.
    pub(crate) fn onto(&self, old: &Value) -> Result<Value, Status> {
        let (Self { call, target, way }, mut object) = (self, old.clone());
        let (resource, validation) = (target.sub.unwrap_or(target.resource), call.options()?.validation);
        match way.as_ref().map_err(Status::clone)? {
            Way::Json => {
                let findings = merge::json_patch(&mut object, &call.body).map_err(|error| error.to_status())?;
                call.warn(decode::judge(findings, validation).map_err(invalid_patch)?);
            }
            Way::Merge(patch) => merge::merge_patch(&mut object, patch),
            Way::Strategic(ty, patch) => {
                merge::strategic(*ty, &mut object, patch).map_err(|error| error.to_status())?
            }
        }
        call.warn(decode::object(&mut object, resource.ty, validation).map_err(invalid_patch)?);
        call.warn(prune(target, &mut object, validation).map_err(invalid_patch)?);
        check_kind(resource, &mut object).map_err(invalid_patch)?;
        check_identity(target, &mut object)?;
        lifecycle::check_patched_uid(resource, old, &object).map(|()| object)
    }
}

/// An object that is applied.
pub(crate) struct Said {
    pub(crate) object: Value,
    /// Nulls or spellings of amounts were put back into it, so what comes of it needs [`decode_merged`].
    pub(crate) is_raw: bool,
}

/// What is applied. A field that the schema doesn't know is refused, whatever the options say: nobody could own it.
pub(crate) fn applied(call: &Call, target: &Target) -> Result<Said, Status> {
    let resource = target.sub.unwrap_or(target.resource);
    let decoded = decode::yaml(&call.body, None, call.options()?.validation);
    let Decoded { mut object, warnings } =
        decoded.map_err(|error| Status::bad_request(format!("error decoding YAML: {error}")))?;
    call.warn(warnings);
    if ["/kind", "/apiVersion"].iter().any(|said| meta::text(&object, said).is_empty()) {
        return Err(Status::bad_request("invalid object type: what is applied must say its apiVersion and kind"));
    }
    check_kind(resource, &mut object)?;
    call.understood();
    let with_nulls = (target.subresource() != "scale" && nulls::exist(&object)).then(|| object.clone());
    let unusual = amounts::unusual(resource.ty, &object);
    let known = match custom(target) {
        Some(custom) => custom.prune_applied(&mut object),
        None => decode::object(&mut object, resource.ty, Validation::Strict).map(drop),
    };
    known.map_err(|error| match error {
        DecodeError::Strict(unknown) => {
            let told = unknown
                .iter()
                .filter_map(|told| told.split('"').nth(1))
                .map(|field| format!(".{field}: field not declared in schema"));
            untyped(target, &told.collect::<Vec<_>>().join("\n"))
        }
        other => untyped(target, &other.to_string()),
    })?;
    if !meta::items(&object, "/metadata/managedFields").is_empty() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    // What is there has its name already.
    if meta::name(&object).is_empty() {
        lifecycle::set_namespace(target.resource, &target.namespace, &mut object)?;
    } else {
        check_identity(target, &mut object)?;
    }
    let is_raw = with_nulls.is_some() || !unusual.is_empty();
    with_nulls.iter().for_each(|said| nulls::restore(target.schema(), said, &mut object));
    amounts::restore(unusual, &mut object);
    Ok(Said { object, is_raw })
}

/// Takes the nulls that were applied out of the object that came of it; of a custom one, those of its metadata, those that
/// no type would refuse, and one in place of its whole status. Its amounts get their canonical form.
pub(crate) fn decode_merged(target: &Target, object: &mut Value) -> Result<(), Status> {
    decode::object(object, target.resource.ty, Validation::Ignore)
        .and_then(|_| custom(target).map_or(Ok(()), |custom| custom.prune_merged(object)))
        .map_err(|error| untyped(target, &error.to_string()))?;
    if target.subresource() == "status" && object["status"].is_null() {
        meta::take(object, "/status");
    }
    Ok(())
}

/// The refusal of what is applied and doesn't fit its schema.
pub(crate) fn untyped(target: &Target, why: &str) -> Status {
    let Resource { group, version, kind, .. } = target.resource;
    Status::untyped(format!(
        "failed to create typed patch object ({}/{}; {group}/{version}, Kind={kind}): {why}",
        target.namespace,
        target.name()
    ))
}

/// The `DeleteOptions` of the body, if there is one.
pub(crate) fn delete_options(call: &Call) -> Result<Option<Value>, Status> {
    // Generated clients encode an argument that wasn't given.
    if call.body.is_empty() || call.body.trim_ascii() == b"null" {
        return Ok(None);
    }
    let decoded = read(call, api::schema::kind_type("", "v1", "DeleteOptions"), Validation::Ignore)?;
    let options = decoded.map_err(|error| Status::bad_request(format!("decoding DeleteOptions: {error}")))?.object;
    let kind = meta::text(&options, "/kind");
    if !matches!(kind, "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("the body of a deletion is DeleteOptions, not {kind:?}")));
    }
    call.understood();
    Ok(Some(options))
}

/// A request's options as admission is shown them.
pub(crate) fn options(call: &Call, operation: &str) -> Value {
    let (kind, mut options) = match operation {
        "CREATE" => ("CreateOptions", Value::Null),
        "UPDATE" => ("UpdateOptions", Value::Null),
        "DELETE" => ("DeleteOptions", delete_options(call).ok().flatten().unwrap_or_default()),
        _ => return Value::Null,
    };
    // Judges are shown what is done: beside a deletion's body, only this of the query counts.
    let has_body = !options.is_null();
    let said = |name| call.query.filled(name).filter(|_| !has_body || name == "dryRun");
    let is_deletion_by_query = operation == "DELETE" && !has_body;
    let orphans = call.query.get("orphanDependents").filter(|_| is_deletion_by_query);
    let demanded = ["uid", "resourceVersion"].into_iter().filter_map(|name| Some((name, said(name)?)));
    let demanded: Value = demanded.filter(|_| is_deletion_by_query).collect();
    let all = [
        ("orphanDependents", json!(orphans.map(|_| call.query.flag("orphanDependents")))),
        ("preconditions", if demanded == json!({}) { Value::Null } else { demanded }),
        ("kind", json!(kind)),
        ("apiVersion", json!("meta.k8s.io/v1")),
        ("dryRun", json!(said("dryRun").map(|all| [all]))),
        ("gracePeriodSeconds", json!(said("gracePeriodSeconds").and_then(|seconds| seconds.parse::<i64>().ok()))),
    ];
    let texts = ["fieldManager", "fieldValidation", "propagationPolicy"].map(|name| (name, json!(said(name))));
    all.into_iter().chain(texts).filter(|(_, value)| !value.is_null()).for_each(|(name, value)| options[name] = value);
    options
}
