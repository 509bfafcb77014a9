//! Volumes that are files from API objects, replaced all at once.
//!
//! A reader sees either all old or all new files: files lie in a folder of their own,
//! `..data` links to it, and a new folder is made whole before the link is renamed over.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use futures::future::join_all;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec, TokenRequestStatus};
use k8s_openapi::api::certificates::v1beta1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{
    ClusterTrustBundleProjection, ConfigMap, Container, DownwardAPIVolumeFile, KeyToPath, Pod, Secret, ServiceAccount,
    ServiceAccountTokenProjection, Volume, VolumeProjection,
};
use kube::api::{ListParams, PostParams};
use kube::core::Selector;
use kube::{Api, Client};

use super::room;
use crate::env::{self, EnvError, Facts};
use crate::named;

const DEFAULT_MODE: i32 = 0o644;
/// A token's mode if it is known which user or group is to read it.
const TOKEN_MODE: i32 = 0o600;
/// A token is replaced when this part of its time is over, and after a day at the latest. Source: kubelet `token_manager.go`.
const TOKEN_USED: (i64, i64) = (4, 5);
const TOKEN_SECONDS_MAX: i64 = 24 * 3600;
/// Sources of a projected volume that the API is asked for side by side; every pod's own has three.
const SOURCES_AT_ONCE: usize = 4;
const DATA: &str = "..data";
const DATA_NEXT: &str = "..data_tmp";

/// A file of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    bytes: Vec<u8>,
    mode: i32,
    /// `None`: root.
    owner: Option<u32>,
}

/// Files by path below the volume.
pub(super) type Files = BTreeMap<PathBuf, File>;

/// Files that are being gathered, up to what a whole pod may have.
#[derive(Default)]
struct Gathered {
    files: Files,
    bytes: usize,
}

impl Gathered {
    fn add(&mut self, path: PathBuf, file: File) -> Result<(), EnvError> {
        self.bytes += cost(&path, &file);
        room::check(self.bytes)?;
        self.files.insert(path, file);
        Ok(())
    }
}

/// What files count towards their pod's bound.
pub(super) fn bytes(files: &Files) -> usize {
    files.iter().map(|(path, file)| cost(path, file)).sum()
}

fn cost(path: &Path, file: &File) -> usize {
    room::cost(path.components().count(), file.bytes.len())
}

/// What the volume is to hold. `dir` is where it is, if it was made before.
pub(super) async fn wanted(
    client: &Client,
    pod: &Pod,
    volume: &Volume,
    facts: &Facts<'_>,
    dir: &Path,
) -> Result<Files, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(source) = &volume.config_map {
        let map = env::config_map(client, namespace, &source.name, source.optional).await?;
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        return select(MAP, map_files(map), source.items.as_deref(), mode, source.optional);
    }
    if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let secret = env::secret(client, namespace, name, source.optional).await?;
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        return select(SECRET, secret_files(secret), source.items.as_deref(), mode, source.optional);
    }
    if let Some(source) = &volume.downward_api {
        return downward(pod, source.items.as_deref(), source.default_mode.unwrap_or(DEFAULT_MODE), facts);
    }
    let Some(projected) = &volume.projected else { return Ok(Files::new()) };
    let mode = projected.default_mode.unwrap_or(DEFAULT_MODE);
    let of_source = async |source: &VolumeProjection| match &source.service_account_token {
        Some(source) => token(client, pod, source, mode, dir).await,
        None => projection(client, pod, source, mode, facts).await,
    };
    let (mut all, mut lacks) = (Gathered::default(), Vec::new());
    for sources in projected.sources.as_deref().unwrap_or_default().chunks(SOURCES_AT_ONCE) {
        let asked: Vec<_> = sources.iter().map(of_source).collect();
        for found in join_all(asked).await {
            match found {
                Err(EnvError::Wrong(what)) => lacks.push(what),
                found => found?.into_iter().try_for_each(|(path, file)| all.add(path, file))?,
            }
        }
    }
    match lacks.as_slice() {
        [] => Ok(all.files),
        [one] => Err(EnvError::Wrong(one.clone())),
        several => Err(EnvError::Wrong(format!("[{}]", several.join(", ")))),
    }
}

async fn projection(
    client: &Client,
    pod: &Pod,
    source: &VolumeProjection,
    mode: i32,
    facts: &Facts<'_>,
) -> Result<Files, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(source) = &source.config_map {
        let map = env::config_map(client, namespace, &source.name, source.optional).await?;
        return select(MAP, map_files(map), source.items.as_deref(), mode, source.optional);
    }
    if let Some(source) = &source.secret {
        let secret = env::secret(client, namespace, &source.name, source.optional).await?;
        return select(SECRET, secret_files(secret), source.items.as_deref(), mode, source.optional);
    }
    if let Some(source) = &source.downward_api {
        return downward(pod, source.items.as_deref(), mode, facts);
    }
    if let Some(source) = &source.cluster_trust_bundle {
        return trust_bundle(client, source, mode).await;
    }
    Err(EnvError::Wrong("a projected source is not supported by this node".to_owned()))
}

/// Authorities that the cluster trusts: one bundle by its name, or all of a signer. Source: KEP-3257.
async fn trust_bundle(client: &Client, source: &ClusterTrustBundleProjection, mode: i32) -> Result<Files, EnvError> {
    let api = Api::<ClusterTrustBundle>::all(client.clone());
    let found = match (&source.name, &source.signer_name) {
        (Some(name), _) => named::find(&api, name).await?.into_iter().collect(),
        (None, Some(signer)) => {
            // Without a selector none is meant.
            let Some(labels) = source.label_selector.clone() else { return missing(source, mode) };
            let labels = Selector::try_from(labels).map_err(|error| EnvError::Wrong(error.to_string()))?;
            let wanted = ListParams::default().fields(&format!("spec.signerName={signer}")).labels_from(&labels);
            api.list(&wanted).await?.items
        }
        (None, None) => Vec::new(),
    };
    // Bundles of one signer may have authorities in common.
    let texts = found.iter().map(|bundle| bundle.spec.trust_bundle.as_str());
    let authorities: std::collections::BTreeSet<String> = texts.flat_map(certificates).collect();
    if authorities.is_empty() {
        return missing(source, mode);
    }
    let bytes = authorities.into_iter().collect::<String>().into_bytes();
    Ok([(safe(&source.path)?, File { bytes, mode, owner: None })].into())
}

/// An empty file if nobody needs the authorities.
fn missing(source: &ClusterTrustBundleProjection, mode: i32) -> Result<Files, EnvError> {
    if source.optional == Some(true) {
        return Ok([(safe(&source.path)?, File { bytes: Vec::new(), mode, owner: None })].into());
    }
    let of = source.name.as_ref().or(source.signer_name.as_ref()).cloned().unwrap_or_default();
    Err(EnvError::Wrong(format!("no clustertrustbundle of {of:?} was found")))
}

/// The certificates of a text in PEM, each with a line's end.
fn certificates(text: &str) -> Vec<String> {
    let (begin, end) = ("-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----");
    let one = |rest: &str| Some(format!("{begin}{}{end}\n", rest.split_once(end)?.0));
    text.split(begin).skip(1).filter_map(one).collect()
}

fn map_files(map: Option<ConfigMap>) -> BTreeMap<String, Vec<u8>> {
    let map = map.unwrap_or_default();
    let text = map.data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.into_bytes()));
    text.chain(map.binary_data.unwrap_or_default().into_iter().map(|(key, value)| (key, value.0))).collect()
}

fn secret_files(secret: Option<Secret>) -> BTreeMap<String, Vec<u8>> {
    secret.and_then(|s| s.data).unwrap_or_default().into_iter().map(|(key, value)| (key, value.0)).collect()
}

/// What is said of a key that is missing.
const MAP: &str = "configmap references non-existent config key";
const SECRET: &str = "references non-existent secret key";

/// All entries under their keys, or the listed ones under their paths.
fn select(
    missing: &str,
    entries: BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: Option<bool>,
) -> Result<Files, EnvError> {
    let mut all = Gathered::default();
    let Some(items) = items.filter(|i| !i.is_empty()) else {
        entries.into_iter().try_for_each(|(key, bytes)| all.add(safe(&key)?, File { bytes, mode, owner: None }))?;
        return Ok(all.files);
    };
    for item in items {
        match entries.get(&item.key).cloned() {
            Some(bytes) => all.add(safe(&item.path)?, File { bytes, mode: item.mode.unwrap_or(mode), owner: None })?,
            None if optional == Some(true) => {}
            None => return Err(EnvError::Wrong(format!("{missing}: {}", item.key))),
        }
    }
    Ok(all.files)
}

fn downward(
    pod: &Pod,
    items: Option<&[DownwardAPIVolumeFile]>,
    mode: i32,
    facts: &Facts<'_>,
) -> Result<Files, EnvError> {
    let mut all = Gathered::default();
    for item in items.unwrap_or_default() {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(field), _) => env::pod_field(pod, field, facts)?,
            (None, Some(field)) => env::resource_field(pod, &Container::default(), field, facts.allocatable)?,
            (None, None) => String::new(),
        };
        all.add(safe(&item.path)?, File { bytes: text.into_bytes(), mode: item.mode.unwrap_or(mode), owner: None })?;
    }
    Ok(all.files)
}

async fn token(
    client: &Client,
    pod: &Pod,
    source: &ServiceAccountTokenProjection,
    mode: i32,
    dir: &Path,
) -> Result<Files, EnvError> {
    let path = safe(&source.path)?;
    let has_group = pod.spec.as_ref().and_then(|s| s.security_context.as_ref()).is_some_and(|c| c.fs_group.is_some());
    let owner = user(pod);
    let mode = if has_group || owner.is_some() { TOKEN_MODE } else { mode };
    if let Ok(bytes) = std::fs::read(dir.join(DATA).join(&path))
        && is_fresh(&bytes, jiff::Timestamp::now().as_second())
    {
        return Ok([(path, File { bytes, mode, owner })].into());
    }
    let issued = request_token(client, pod, source.audience.as_deref(), source.expiration_seconds).await?;
    Ok([(path, File { bytes: issued.token.unwrap_or_default().into_bytes(), mode, owner })].into())
}

/// A token of the pod's service account that ends with the pod; without an audience it is for the API.
pub(crate) async fn request_token(
    client: &Client,
    pod: &Pod,
    audience: Option<&str>,
    expiration_seconds: Option<i64>,
) -> Result<TokenRequestStatus, kube::Error> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let account = pod.spec.as_ref().and_then(|s| s.service_account_name.as_deref()).unwrap_or("default");
    let request = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: Some(audience.filter(|one| !one.is_empty()).map(str::to_owned).into_iter().collect()),
            expiration_seconds,
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: pod.metadata.name.clone(),
                uid: pod.metadata.uid.clone(),
            }),
        }),
        ..TokenRequest::default()
    };
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), namespace);
    let answer = accounts.create_token_request(account, &PostParams::default(), &request).await?;
    Ok(answer.status.unwrap_or_default())
}

/// Whom all containers of a pod run as, if they say so and agree.
fn user(pod: &Pod) -> Option<u32> {
    let spec = pod.spec.as_ref()?;
    let whole = spec.security_context.as_ref().and_then(|whole| whole.run_as_user);
    let mut all = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
        .map(|one| one.security_context.as_ref().and_then(|own| own.run_as_user).or(whole));
    all.next()?.filter(|first| all.all(|other| other == Some(*first)))?.try_into().ok()
}

/// Whether a token is good for some time yet, by what it says of itself.
fn is_fresh(token: &[u8], now: i64) -> bool {
    use base64::Engine as _;
    let said = || {
        let claims = std::str::from_utf8(token).ok()?.split('.').nth(1)?;
        let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        // One that goes on for the sake of careless clients says when careful ones should have another.
        let ends = claims.pointer("/kubernetes.io/warnafter").or_else(|| claims.get("exp"))?;
        Some((claims.get("iat")?.as_i64()?, ends.as_i64()?))
    };
    let Some((made, ends)) = said() else { return false };
    let used = (ends - made) * TOKEN_USED.0 / TOKEN_USED.1;
    (0..used.min(TOKEN_SECONDS_MAX)).contains(&(now - made))
}

/// A path that stays below the volume and out of the way of `..data`.
fn safe(path: &str) -> Result<PathBuf, EnvError> {
    let relative = Path::new(path);
    let normal = relative.components().all(|c| matches!(c, Component::Normal(_)));
    if path.is_empty() || !normal || path.starts_with("..") {
        return Err(EnvError::Wrong(format!("{path:?} is not a path below a volume")));
    }
    Ok(relative.to_path_buf())
}

/// Makes `dir` hold just `files`, all at once; does nothing if it does already.
pub(super) fn publish(dir: &Path, files: &Files, group: Option<i64>) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;

    // It is removed below, and anybody who reaches the volume can put another link there.
    let is_version = |name: &str| name.starts_with("..2") && !name.contains('/');
    let current = std::fs::read_link(dir.join(DATA)).ok().filter(|to| to.to_str().is_some_and(is_version));
    if let Some(current) = &current
        && holds(&dir.join(current), files)
    {
        // The last agent may have been killed just before that.
        return link_names(dir, files);
    }
    // What earlier attempts left: one that can't succeed is made again for as long as its pod is there.
    let is_left = |name: &String| is_version(name) && current.as_deref() != Some(Path::new(name));
    super::names(dir)?.into_iter().filter(is_left).try_for_each(|name| std::fs::remove_dir_all(dir.join(name)))?;
    // Programs notice a change by where the link leads, so no name comes twice.
    let name = jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%9f").to_string();
    let next = dir.join(&name);
    for (path, file) in files {
        let at = next.join(path);
        if let Some(parent) = at.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::write(&at, &file.bytes)?;
        // With a group to give it to, the group may read: kubelet's SetVolumeOwnership.
        let extra = if group.is_some() { 0o440 } else { 0 };
        super::set_mode(&at, file.mode.unsigned_abs() | extra)?;
        std::os::unix::fs::chown(&at, file.owner, None)?;
    }
    std::fs::create_dir_all(&next)?;
    let staged = dir.join(DATA_NEXT);
    let _ = std::fs::remove_file(&staged);
    std::os::unix::fs::symlink(&name, &staged)?;
    std::fs::rename(&staged, dir.join(DATA))?;
    link_names(dir, files)?;
    // A folder that nothing links to is of no use any more.
    current.map_or(Ok(()), |old| std::fs::remove_dir_all(dir.join(old)))
}

/// What a reader opens: each first component, linked through `..data`.
fn link_names(dir: &Path, files: &Files) -> io::Result<()> {
    let first = |path: &PathBuf| path.components().next().map(|c| PathBuf::from(c.as_os_str()));
    let wanted: std::collections::BTreeSet<PathBuf> = files.keys().filter_map(first).collect();
    for name in &wanted {
        let link = dir.join(name);
        if std::fs::symlink_metadata(&link).is_err() {
            std::os::unix::fs::symlink(Path::new(DATA).join(name), &link)?;
            // In a sticky folder the kernel follows only one's own links (`fs.protected_symlinks`).
            std::os::unix::fs::lchown(&link, files.get(name).and_then(|file| file.owner), None)?;
        }
    }
    for entry in std::fs::read_dir(dir)? {
        let name = PathBuf::from(entry?.file_name());
        let ours = name.to_string_lossy().starts_with("..");
        // A folder was made for a `subPath` that names no key.
        if !ours && !wanted.contains(&name) && dir.join(&name).is_symlink() {
            std::fs::remove_file(dir.join(&name))?;
        }
    }
    Ok(())
}

fn holds(dir: &Path, files: &Files) -> bool {
    let count = count_files(dir);
    count == files.len()
        && files.iter().all(|(path, file)| std::fs::read(dir.join(path)).is_ok_and(|b| b == file.bytes))
}

fn count_files(dir: &Path) -> usize {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|e| if e.path().is_dir() { count_files(&e.path()) } else { 1 }).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(entries: &[(&str, &str)]) -> Files {
        let file = |text: &str| File { bytes: text.as_bytes().to_vec(), mode: DEFAULT_MODE, owner: None };
        entries.iter().map(|(path, text)| (PathBuf::from(path), file(text))).collect()
    }

    #[test]
    fn a_volume_changes_all_at_once_and_forgets_what_went() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |name: &str| std::fs::read_to_string(dir.path().join(name));
        publish(dir.path(), &files(&[("a", "1"), ("sub/b", "2")]), None).expect("written");
        assert_eq!((at("a").expect("a"), at("sub/b").expect("b")), ("1".to_owned(), "2".to_owned()));
        let before = std::fs::read_link(dir.path().join(DATA)).expect("a link");
        std::fs::create_dir(dir.path().join("part")).expect("a subPath");
        std::fs::remove_file(dir.path().join("a")).expect("as if its agent was killed before it made the link");
        publish(dir.path(), &files(&[("a", "1"), ("sub/b", "2")]), None).expect("the same");
        assert_eq!(at("a").expect("a"), "1");
        assert_eq!(std::fs::read_link(dir.path().join(DATA)).expect("a link"), before);
        publish(dir.path(), &files(&[("a", "3")]), None).expect("changed");
        assert_eq!(at("a").expect("a"), "3");
        assert!(at("sub/b").is_err());
        assert!(!dir.path().join(before).exists());
    }

    #[test]
    fn a_token_is_used_until_it_grows_old() {
        use base64::Engine as _;
        let token = |claims: serde_json::Value| {
            let said = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(claims.to_string());
            format!("header.{said}.signature").into_bytes()
        };
        let plain = token(serde_json::json!({"iat": 1000, "exp": 2000}));
        assert!(is_fresh(&plain, 1000) && is_fresh(&plain, 1799));
        assert!(!is_fresh(&plain, 1800) && !is_fresh(&plain, 999), "old, or of another clock");
        let extended = token(serde_json::json!({"iat": 1000, "exp": 99_999, "kubernetes.io": {"warnafter": 2000}}));
        assert!(is_fresh(&extended, 1799) && !is_fresh(&extended, 1800));
        assert!(!is_fresh(b"no token", 1000));
    }

    #[test]
    fn keys_cannot_lead_out_of_the_volume() {
        for path in ["", "../x", "/etc/passwd", "a/../../b", "..data"] {
            assert!(safe(path).is_err(), "{path}");
        }
    }

    #[test]
    fn a_key_that_is_named_again_and_again_does_not_take_all_memory() {
        let item = |n| KeyToPath { key: "k".to_owned(), path: format!("p{n}"), mode: None };
        let is_taken = |times| {
            let (entries, items) = ([("k".to_owned(), vec![0; 1 << 20])].into(), Vec::from_iter((0..times).map(item)));
            select(MAP, entries, Some(&items), DEFAULT_MODE, None).is_ok()
        };
        assert_eq!([60, 70].map(is_taken), [true, false]);
    }

    #[test]
    fn attempts_that_fail_do_not_pile_up() {
        let dir = tempfile::tempdir().expect("a folder");
        for _ in 0..3 {
            publish(dir.path(), &files(&[("z", "1"), ("z/b", "2")]), None).expect_err("a file is no folder");
        }
        assert_eq!(std::fs::read_dir(dir.path()).expect("a folder").count(), 1);
    }

    #[test]
    fn a_link_that_was_put_there_leads_to_no_removal() {
        let [dir, precious] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
        std::os::unix::fs::symlink(precious.path(), dir.path().join(DATA)).expect("a link");
        publish(dir.path(), &files(&[("a", "1")]), None).expect("written");
        assert!(precious.path().exists());
    }
}
