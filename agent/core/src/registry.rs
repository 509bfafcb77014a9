//! Registries: which one an image is of, and who one is there.
//!
//! Invariants
//!   R1  A credential goes to the registry that it is written for, and to no other.
//! Checked by: the tests below, fuzz/fuzz_targets/image.rs.
//! Source: `distribution/reference`; `.dockerconfigjson` as kubelet's `credentialprovider` reads it.

use std::collections::BTreeMap;

use base64::Engine as _;
use serde::Deserialize;

/// Who one is at a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// By name.
    pub username: String,
    /// And password.
    pub password: String,
    /// Both, as they are sent.
    pub auth: String,
}

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, DockerAuth>,
}

/// A credential as it is written.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct DockerAuth {
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
    #[serde(default)]
    auth: String,
}

/// Entries of a `.dockerconfigjson` for an image; none if it can't be read.
#[must_use]
pub fn matching(config: &[u8], image: &str) -> Vec<Credential> {
    serde_json::from_slice::<DockerConfig>(config).map(|config| select(&config.auths, image)).unwrap_or_default()
}

/// Those that are written for an image, the most specific first.
pub(crate) fn select(auths: &BTreeMap<String, DockerAuth>, image: &str) -> Vec<Credential> {
    let entries = auths.iter().rev().filter(|(written, _)| is_for(written, image));
    entries
        .map(|(_, DockerAuth { username, password, auth })| {
            let pair = || base64::engine::general_purpose::STANDARD.encode(format!("{username}:{password}"));
            let auth = if auth.is_empty() && !username.is_empty() { pair() } else { auth.clone() };
            Credential { username: username.clone(), password: password.clone(), auth }
        })
        .filter(|one| !one.auth.is_empty())
        .collect()
}

/// Whether an image is of a registry that is written so, and its name there begins as is written after that.
pub(crate) fn is_for(written: &str, image: &str) -> bool {
    let bare = written.trim_start_matches("https://").trim_start_matches("http://");
    let (host, start) = bare.split_once('/').unwrap_or((bare, ""));
    // The version of the registry's API is no part of a name.
    let start = start.strip_prefix("v1/").or_else(|| start.strip_prefix("v2/")).unwrap_or(start);
    let full = full_name(image);
    let (registry, name) = split(&full).unwrap_or_default();
    (covers(host, registry) || registry == "docker.io" && host == "index.docker.io") && name.starts_with(start)
}

/// Whether a host is one that is written so; a `*` stands for anything within one part of its name. Source: `URLsMatch`.
#[must_use]
pub fn covers(written: &str, host: &str) -> bool {
    let [(written, written_port), (host, port)] = [written, host].map(|it| it.rsplit_once(':').unwrap_or((it, "")));
    let fits = |(pattern, part): (&str, &str)| match pattern.split_once('*') {
        Some((start, end)) => part.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == part,
    };
    let (patterns, parts) = (written.split('.'), host.split('.'));
    written_port == port && patterns.clone().count() == parts.clone().count() && patterns.zip(parts).all(fits)
}

/// The registry of an image: the first part is a host if it looks like one.
#[must_use]
pub fn registry(image: &str) -> &str {
    split(image).map_or("docker.io", |(host, _)| host)
}

/// A name as docker shortens it, in full: `busybox:1` is `docker.io/library/busybox:1`.
#[must_use]
pub fn full_name(short: &str) -> String {
    match short.contains('/') {
        _ if split(short).is_some() => short.to_owned(),
        true => format!("docker.io/{short}"),
        false => format!("docker.io/library/{short}"),
    }
}

/// Host and the rest, of a name that has a host. Source: `splitDockerDomain`.
fn split(name: &str) -> Option<(&str, &str)> {
    name.split_once('/').filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost")
}

/// Why a text can't name an image; of its host the runtime has the last word. Source: the grammar of `distribution/reference`.
pub fn flaw(image: &str) -> Option<String> {
    let (named, digest) = image.split_once('@').map_or((image, None), |(named, digest)| (named, Some(digest)));
    // Only hosts and tags have capitals.
    let path = named.split_once('/').map_or(named, |(_, path)| path);
    let (path, tag) = path.split_once(':').map_or((path, None), |(path, tag)| (path, Some(tag)));
    if path.contains(char::is_uppercase) {
        return Some(format!("invalid reference format: repository name ({path}) must be lowercase"));
    }
    let hash = digest.map(|digest| digest.split_once(':').unwrap_or_default());
    let is_hash = |(_, hex): (&str, &str)| hex.len() >= 32 && hex.chars().all(|c| c.is_ascii_hexdigit());
    let is_plain = image.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@+[]".contains(c));
    if !(is_plain && path.split('/').all(is_component) && tag.is_none_or(is_tag) && hash.is_none_or(is_hash)) {
        return Some("invalid reference format".to_owned());
    }
    match hash.map(|(algorithm, hex)| (algorithm, hex.len())) {
        None | Some(("sha256", 64) | ("sha384", 96) | ("sha512", 128)) => None,
        Some(("sha256" | "sha384" | "sha512", _)) => Some("invalid checksum digest length".to_owned()),
        Some(_) => Some("unsupported digest algorithm".to_owned()),
    }
}

/// Letters and digits, parted by a dot, one or two low lines, or hyphens.
fn is_component(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_alphanumeric();
    let is_separator = |between: &str| matches!(between, "." | "_" | "__") || between.chars().all(|c| c == '-');
    text.starts_with(is_sign) && text.ends_with(is_sign) && text.split(is_sign).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= 128 && text.starts_with(is_sign) && text.chars().all(|c| is_sign(c) || ".-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_to_their_registry_alone() {
        let config = br#"{"auths": {"https://index.docker.io/v1/": {"auth": "YTpi"}, "localhost:5000": {"username": "u", "password": "p"}}}"#;
        let auths = |image: &str| matching(config, image).into_iter().map(|a| a.auth).collect::<Vec<_>>();
        assert_eq!(auths("nginx:1"), ["YTpi"]);
        assert_eq!(auths("localhost:5000/x/y@sha256:1"), ["dTpw"]);
        assert!(auths("ghcr.io/x").is_empty());
        assert!(matching(b"{", "nginx").is_empty());
    }

    #[test]
    fn a_credential_for_a_part_of_a_registry_comes_first_and_is_for_no_other() {
        let config = br#"{"auths": {"example.com": {"auth": "all"}, "example.com/team/": {"auth": "team"}}}"#;
        let auths = |image: &str| matching(config, image).into_iter().map(|a| a.auth).collect::<Vec<_>>();
        assert_eq!(auths("example.com/team/app:1"), ["team", "all"]);
        assert_eq!(auths("example.com/teams/app:1"), ["all"]);
    }

    #[test]
    fn a_name_follows_the_grammar() {
        let pinned = |hex: usize| format!("a/b:1@sha256:{}", "f".repeat(hex));
        for name in ["a", "Host.io:5000/a__b/c--d.e:V_1.0-x", "[::1]:5000/a", "localhost:5000", &pinned(64)] {
            assert_eq!(flaw(name), None, "{name}");
        }
        for name in ["", "a:", "a/", "a//b", "a/b..c", "a-:1", "a:-1", "a:1:2", "a:1+2", "http://h/a", "a@", &pinned(2)]
        {
            assert_eq!(flaw(name).as_deref(), Some("invalid reference format"), "{name}");
        }
        assert_eq!(flaw(&pinned(63)).as_deref(), Some("invalid checksum digest length"));
    }

    #[test]
    fn a_star_stands_for_one_part_of_a_name() {
        let hosts =
            ["eu.example.com", "example.com", "a.eu.example.com", "eu.example.com:5000", "eu.example.com.evil.org"];
        assert_eq!(hosts.map(|host| covers("*.example.com", host)), [true, false, false, false, false]);
        assert!(covers("app*.example.com:1", "app2.example.com:1") && !covers("app*.example.com", "ap.example.com"));
    }

    #[test]
    fn a_full_name_names_the_same_registry() {
        for (short, full) in [
            ("busybox:1", "docker.io/library/busybox:1"),
            ("me/app", "docker.io/me/app"),
            ("localhost/y", "localhost/y"),
            ("h:1/y", "h:1/y"),
        ] {
            assert_eq!(full_name(short), full);
            assert_eq!(registry(full), registry(short));
        }
    }
}
