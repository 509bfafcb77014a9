//! Options that requests carry in their query: lists, watches, writes, deletions.
//!
//! Source: `meta/v1` ListOptions, DeleteOptions, CreateOptions.

use api::decode::Validation;
use api::resources::Resource;
use api::selector::{fields, labels};
use api::status::{Cause, Status};
use serde_json::{Value, json};

use crate::meta;

/// Of a query with more Go reads none, not even a selector by which it was authorized. Source: `net/url` `defaultMaxParams`.
const PARAMETERS_MAX: usize = 10_000;

/// A request's query, decoded.
#[derive(Debug, Clone, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes a raw query string.
    pub fn parse(raw: &str) -> Self {
        Self(form_urlencoded::parse(raw.as_bytes()).into_owned().collect())
    }

    /// Spelled so that another server reads the same: Go drops a parameter that has a `;` or a stray `%`.
    ///
    /// # Errors
    /// 400 if it has more parameters than Go reads.
    pub fn encode(&self) -> Result<String, Status> {
        if self.0.len() > PARAMETERS_MAX {
            return Err(Status::bad_request(format!("more than {PARAMETERS_MAX} query parameters can't be passed on")));
        }
        Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish())
    }

    /// The first value of a parameter; `None` if absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// The first value of a parameter, unless it is empty.
    pub fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|v| !v.is_empty())
    }

    /// Every value of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// A boolean parameter, read as Go's conversion does: absent, `0` and `false` are false.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    fn number(&self, name: &str) -> Result<Option<i64>, Status> {
        let Some(text) = self.filled(name) else { return Ok(None) };
        let parsed = text.parse().map(Some);
        parsed.map_err(|_| Status::bad_request(format!("strconv.ParseInt: parsing {text:?}: invalid syntax")))
    }
}

/// How a list's resourceVersion is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionMatch {
    /// At exactly this revision.
    Exact,
    /// At this revision or any later.
    NotOlderThan,
}

/// Options of a list or watch.
#[derive(Debug, Clone)]
pub struct ListOptions {
    /// Labels that objects must match.
    pub labels: labels::Selector,
    /// Fields that objects must match.
    pub fields: fields::Selector,
    /// Page size; 0 for all.
    pub limit: i64,
    /// Where the last page ended.
    pub continue_token: Option<String>,
    /// The revision asked for; `None` if unset, 0 for "any".
    pub resource_version: Option<i64>,
    /// How the revision is meant.
    pub version_match: Option<VersionMatch>,
    /// Whether bookmarks may be sent.
    pub bookmarks: bool,
    /// Seconds after which a watch ends. To ask for 0 is to name none; less than that is over at once.
    pub timeout_seconds: Option<u64>,
    /// Whether a watch begins with the state as ADDED events and a marked bookmark; `None` if that isn't said.
    pub initial_events: Option<bool>,
}

impl ListOptions {
    /// Reads the options of a list or watch.
    ///
    /// # Errors
    /// 400 for a selector, number or combination that can't be understood.
    pub fn parse(query: &Query, watch: bool) -> Result<Self, Status> {
        let bad = |what: &dyn std::fmt::Display| Status::bad_request(what.to_string());
        let selector = query.get("labelSelector").unwrap_or("");
        let labels = labels::parse(selector).map_err(|e| bad(&e))?;
        let fields = fields::parse(query.get("fieldSelector").unwrap_or("")).map_err(|e| bad(&e))?;
        check_version_match(query, watch)?;
        let resource_version = query.filled("resourceVersion").map(parse_version).transpose()?;
        let version_match = query
            .filled("resourceVersionMatch")
            .map(|word| if word == "Exact" { VersionMatch::Exact } else { VersionMatch::NotOlderThan });
        if !watch && query.filled("continue").is_some() && resource_version > Some(0) {
            return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
        }
        let initial_events = query.get("sendInitialEvents").map(|_| query.flag("sendInitialEvents"));
        Ok(Self {
            labels,
            fields,
            limit: query.number("limit")?.unwrap_or(0).max(0),
            continue_token: query.filled("continue").map(str::to_owned),
            resource_version,
            version_match,
            bookmarks: query.flag("allowWatchBookmarks"),
            timeout_seconds: query.number("timeoutSeconds")?.filter(|n| *n != 0).map(|n| u64::try_from(n).unwrap_or(0)),
            initial_events,
        })
    }
}

/// Combinations that Kubernetes refuses. Source: apimachinery `ValidateListOptions`.
fn check_version_match(query: &Query, watch: bool) -> Result<(), Status> {
    const FIELD: &str = "resourceVersionMatch";
    let (word, version) = (query.filled(FIELD), query.filled("resourceVersion"));
    let (has_word, has_initial) = (word.is_some(), query.get("sendInitialEvents").is_some());
    let is_any = version.is_none_or(|version| version.parse() == Ok(0_i64));
    // A watch that names no version is taken to ask for `NotOlderThan`. Source: `SetListOptionsDefaults`.
    let is_implied = watch && is_any && !has_initial;
    let mut causes = Vec::new();
    let mut forbid = |is: bool, why: &str| causes.extend(is.then(|| Cause::worded(FIELD, format!("Forbidden: {why}"))));
    if watch {
        forbid(
            has_initial && word != Some("NotOlderThan"),
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        );
        forbid(
            has_word && !has_initial,
            "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        );
    } else if version.is_none() {
        forbid(has_word, "resourceVersionMatch is forbidden unless resourceVersion is provided");
    } else {
        forbid(word == Some("Exact") && is_any, r#"resourceVersionMatch "exact" is forbidden for resourceVersion "0""#);
    }
    let goes_on = query.filled("continue").is_some();
    forbid(goes_on && (has_word || is_implied), "resourceVersionMatch is forbidden when continue is provided");
    let known: &[&str] = if watch { &["NotOlderThan"] } else { &["Exact", "NotOlderThan", ""] };
    causes.extend(word.filter(|word| !known.contains(word)).map(|word| unsupported(FIELD, word, known)));
    if has_initial && !watch {
        causes.push(Cause::worded("sendInitialEvents", "Forbidden: sendInitialEvents is forbidden for list"));
    }
    refuse("ListOptions", causes)
}

fn unsupported(field: &str, value: impl Into<Value>, known: &[&str]) -> Cause {
    let (value, known) = (value.into(), known.join(r#"", ""#));
    Cause::worded(field, format!(r#"Unsupported value: {value}: supported values: "{known}""#))
}

/// Refuses options of a kind with all their faults, if they have any.
fn refuse(kind: &str, causes: Vec<Cause>) -> Result<(), Status> {
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("meta.k8s.io", kind, "", causes)) }
}

/// Reads a resourceVersion.
///
/// # Errors
/// 400 if it isn't a decimal number.
pub fn parse_version(text: &str) -> Result<i64, Status> {
    match text.parse::<i64>() {
        Ok(version) if !text.starts_with(['+', '-']) => Ok(version),
        _ => Err(Status::bad_request(format!(
            "Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))),
    }
}

/// Whether a write is only tried. Kubernetes knows one value, `All`.
fn dry_run<'a>(values: impl Iterator<Item = &'a str>, causes: &mut Vec<Cause>) -> bool {
    let values: Vec<&str> = values.collect();
    if values.iter().any(|value| *value != "All") {
        causes.push(unsupported("dryRun", &values[..], &["All"]));
    }
    !values.is_empty()
}

/// Go's `unicode.IsPrint`. Rust escapes the same letters, unless they stand first.
fn is_printable(letter: char) -> bool {
    matches!(letter, ' '..='~') || format!(" {letter}").escape_debug().count() == 2
}

fn manager_fault(name: &str) -> Option<String> {
    if name.len() > MANAGER_BYTES_MAX {
        return Some(format!("Too long: may not be more than {MANAGER_BYTES_MAX} bytes"));
    }
    let (at, letter) = name.char_indices().find(|(_, letter)| !is_printable(*letter))?;
    Some(format!("Invalid value: {name:?}: invalid character U+{:04X} (at position {at})", u32::from(letter)))
}

/// Longest name of a field manager, in bytes.
pub const MANAGER_BYTES_MAX: usize = 128;

/// Options of a creation, an update or a patch.
#[derive(Debug, Clone, Copy)]
pub struct WriteOptions<'a> {
    /// Only try.
    pub dry_run: bool,
    /// What becomes of unknown and duplicate fields.
    pub validation: Validation,
    /// Who writes, if that is said.
    pub manager: Option<&'a str>,
}

impl<'a> WriteOptions<'a> {
    /// Reads those of a request with this HTTP method.
    ///
    /// # Errors
    /// 422 for values that can't be understood.
    pub fn parse(method: &str, query: &'a Query) -> Result<Self, Status> {
        let kind = match method {
            "PUT" => "UpdateOptions",
            "PATCH" => "PatchOptions",
            _ => "CreateOptions",
        };
        let manager = query.filled("fieldManager");
        let mut causes = Vec::from_iter(manager.and_then(manager_fault).map(|why| Cause::worded("fieldManager", why)));
        let dry_run = dry_run(query.all("dryRun"), &mut causes);
        let validation = match query.filled("fieldValidation") {
            None | Some("Warn") => Validation::Warn,
            Some("Ignore") => Validation::Ignore,
            Some("Strict") => Validation::Strict,
            Some(other) => {
                causes.push(unsupported("fieldValidation", other, &["", "Ignore", "Strict", "Warn"]));
                Validation::Warn
            }
        };
        refuse(kind, causes).map(|()| Self { dry_run, validation, manager })
    }
}

/// The query for a container's log as its node is asked: what was understood, and nothing else. Source: `LogLocation`.
///
/// # Errors
/// 400 or 422.
pub fn for_log(pod: &str, query: &Query) -> Result<String, Status> {
    let (mut causes, mut asked) = (Vec::new(), form_urlencoded::Serializer::new(String::new()));
    let flags = ["follow", "previous", "timestamps"].into_iter().filter(|name| query.flag(name));
    asked.extend_pairs(flags.map(|name| (name, "true")));
    for (name, least, how) in [
        ("tailLines", 0, "greater than or equal to"),
        ("limitBytes", 1, "greater than"),
        ("sinceSeconds", 1, "greater than"),
    ] {
        let Some(number) = query.number(name)? else { continue };
        if number < least {
            causes.push(Cause::worded(name, format!("Invalid value: {number}: must be {how} 0")));
        }
        asked.append_pair(name, &number.to_string());
    }
    if let Some(text) = query.filled("sinceTime").filter(|text| *text != "null") {
        let (seconds, _) = api::time::parse(text).map_err(|why| Status::bad_request(why.to_string()))?;
        asked.extend_pairs(api::time::format_seconds(seconds).map(|time| ("sinceTime", time)));
        if query.filled("sinceSeconds").is_some() {
            causes.push(Cause::worded("", "Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified"));
        }
    }
    // `PodLogsQuerySplitStreams` is off.
    if query.get("stream").is_some() {
        causes.push(Cause::worded("stream", "Forbidden: may not be specified"));
    }
    if causes.is_empty() { Ok(asked.finish()) } else { Err(Status::invalid("", "PodLogOptions", pod, causes)) }
}

/// What happens to dependents of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents go first, the object waits for them.
    Foreground,
    /// The object goes at once, dependents after it.
    Background,
    /// Dependents stay and lose their owner.
    Orphan,
}

/// Options of a deletion, from the query or the body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Seconds that a pod may take to end; `None` for its own default.
    pub grace_period_seconds: Option<i64>,
    /// What happens to dependents; `None` for the kind's default.
    pub propagation: Option<Propagation>,
    /// The object must have this uid.
    pub uid: Option<String>,
    /// The object must be at this resourceVersion.
    pub resource_version: Option<String>,
    /// Only try.
    pub dry_run: bool,
}

impl DeleteOptions {
    /// Reads the options. Beside a body the query doesn't count, as in Kubernetes; but who asks there only to try loses nothing.
    ///
    /// # Errors
    /// 400 or 422 for values that can't be understood.
    pub fn parse(query: &Query, body: Option<&Value>) -> Result<Self, Status> {
        let body_dry = body.into_iter().flat_map(|body| meta::items(body, "/dryRun")).filter_map(Value::as_str);
        let mut causes = Vec::new();
        let dry_run = dry_run(body_dry.chain(query.all("dryRun")), &mut causes);
        let query = if body.is_some() { &Query::default() } else { query };
        let body_text = |pointer: &str| body.and_then(|b| meta::at(b, pointer)).and_then(Value::as_str);
        let policy = body_text("/propagationPolicy").or_else(|| query.get("propagationPolicy"));
        let orphan = body.and_then(|b| b.get("orphanDependents")).and_then(Value::as_bool);
        let orphan = orphan.or_else(|| query.get("orphanDependents").map(|_| query.flag("orphanDependents")));
        if let (Some(policy), Some(_)) = (policy, orphan) {
            let why = format!("Invalid value: {policy:?}: orphanDependents and deletionPropagation cannot be both set");
            causes.push(Cause::worded("propagationPolicy", why));
        }
        let propagation = match (policy, orphan) {
            (Some("Foreground"), _) => Some(Propagation::Foreground),
            (Some("Background"), _) | (None, Some(false)) => Some(Propagation::Background),
            (Some("Orphan"), _) | (None, Some(true)) => Some(Propagation::Orphan),
            (None, None) => None,
            (Some(other), _) => {
                causes.push(unsupported("propagationPolicy", other, &["Foreground", "Background", "Orphan", "nil"]));
                None
            }
        };
        refuse("DeleteOptions", causes)?;
        let grace = match body.and_then(|b| b.get("gracePeriodSeconds")).and_then(Value::as_i64) {
            Some(grace) => Some(grace),
            None => query.number("gracePeriodSeconds")?,
        };
        Ok(Self {
            // A negative one means a short one. Source: apiserver `registry/rest/delete.go`.
            grace_period_seconds: grace.map(|grace| if grace < 0 { 1 } else { grace }),
            propagation,
            uid: body_text("/preconditions/uid").or(query.filled("uid")).map(str::to_owned),
            resource_version: body_text("/preconditions/resourceVersion")
                .or(query.filled("resourceVersion"))
                .map(str::to_owned),
            dry_run,
        })
    }
}

/// What admission is shown of a request that connects to a pod, node or Service; `None` of other subresources. `path` is
/// what stands behind `proxy/`. Source: `PodExecOptions` and its like.
#[must_use]
pub fn connect(sub: &Resource, query: &Query, path: &str) -> Option<Value> {
    let mut options = match sub.subresource? {
        "exec" | "attach" => {
            let streams = ["stdin", "stdout", "stderr", "tty"].into_iter().filter(|name| query.flag(name));
            let container = query.filled("container").map(|name| ("container", Value::from(name)));
            let command = query.get("command").map(|_| ("command", query.all("command").collect()));
            streams.map(|name| (name, Value::Bool(true))).chain(container).chain(command).collect()
        }
        "portforward" => {
            let ports =
                query.all("ports").flat_map(|ports| ports.split(',')).filter_map(|port| port.parse::<u16>().ok());
            json!({"ports": ports.collect::<Value>()})
        }
        "proxy" => json!({"path": format!("/{}", path.trim_start_matches('/'))}),
        _ => return None,
    };
    (options["apiVersion"], options["kind"]) = ("v1".into(), sub.kind.into());
    Some(options)
}

/// The query that says what options of [`connect`] do, unless they are a proxy's.
pub fn connect_query(options: &Value) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for name in ["stdin", "stdout", "stderr", "tty", "container", "command", "ports"] {
        let Some(value) = options.get(name) else { continue };
        for one in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            query.append_pair(name, &one.as_str().map_or_else(|| one.to_string(), str::to_owned));
        }
    }
    query.finish()
}

/// The query of `exec`, `attach` or `portforward` in kubelet's words. Source: `pkg/registry/core/pod/strategy.go` streamParams.
pub fn for_kubelet(query: &Query) -> String {
    let names = [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];
    let streams = names.into_iter().filter(|(own, _)| query.flag(own)).map(|(_, name)| (name, "1"));
    let rest = query.all("command").map(|word| ("command", word)).chain(query.all("ports").map(|all| ("port", all)));
    form_urlencoded::Serializer::new(String::new()).extend_pairs(streams.chain(rest)).finish()
}
