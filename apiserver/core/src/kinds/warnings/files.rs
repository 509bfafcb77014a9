//! Files of a volume that are in each other's way: they have one path, or one would be the other's folder.
//!
//! Idea.   Sorted by the steps of their paths, all that are in a file's way come right behind it.
//! Source: `pkg/api/pod/warnings.go` warningsForOverlappingVirtualPaths.

use serde_json::Value;

use crate::meta::items;

/// Pairs of one volume that are told of.
const PAIRS_MAX: usize = 16;
const SOURCES: [(&str, &str); 5] = [
    ("configMap", "ConfigMap"),
    ("secret", "Secret"),
    ("downwardAPI", "DownwardAPI"),
    ("serviceAccountToken", "ServiceAccountToken"),
    ("clusterTrustBundle", "ClusterTrustBundle"),
];

struct File<'a> {
    path: &'a str,
    kind: &'static str,
    source: &'a Value,
}

impl File<'_> {
    fn covers(&self, other: &Self) -> bool {
        other.path.strip_prefix(self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn origin(&self) -> String {
        let name = ["name", "secretName", "signerName"].iter().find_map(|field| self.source.get(field));
        name.map_or_else(|| self.kind.to_owned(), |name| format!("{} {name}", self.kind))
    }
}

pub(super) fn of(volume: &Value) -> Vec<String> {
    let (name, sources, mut out) = (&volume["name"], items(volume, "/projected/sources"), Vec::new());
    if sources.iter().any(api::schema::is_zero) {
        out.push(format!("volume {name} (Projected) has no sources provided"));
    }
    let mut all: Vec<_> = sources.iter().chain([volume]).flat_map(files).enumerate().collect();
    all.sort_by(|(_, one), (_, other)| one.path.split('/').cmp(other.path.split('/')));
    let pairs = all.iter().enumerate().flat_map(|(rank, (index, one))| {
        let covered = all[rank + 1..].iter().take_while(|(_, other)| one.covers(other));
        covered.map(move |(its_index, other)| if index > its_index { [one, other] } else { [other, one] })
    });
    for pair in pairs.take(PAIRS_MAX) {
        let (kind, [later, earlier]) = if sources.is_empty() {
            (pair[0].origin(), pair.map(|file| format!("{:?}", file.path)))
        } else {
            ("Projected".to_owned(), pair.map(|file| format!("{:?} ({})", file.path, file.origin())))
        };
        out.push(format!("volume {name} ({kind}): overlapping paths: {later} with {earlier}"));
    }
    out
}

/// The files that a volume or a source of one names.
fn files(of: &Value) -> impl Iterator<Item = File<'_>> {
    SOURCES.into_iter().flat_map(|(field, kind)| {
        let source = &of[field];
        let paths = items(source, "/items").iter().chain([source]).filter_map(|file| file["path"].as_str());
        paths.map(move |path| File { path: path.trim_end_matches('/'), kind, source })
    })
}
