//! Proxies that checked who is asking and say so in headers; they themselves are known by certificates of a CA of their own.
//!
//! Source: apiserver `pkg/authentication/request/headerrequest`.

use apiserver_core::user::User;
use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode_str;

use crate::config::FrontProxy;

/// Marks requests whose sender may say who is asking.
#[derive(Clone, Copy)]
pub(crate) struct Vouches;

/// Whether a proxy may be called as this certificate's user is.
pub(crate) fn is_named(proxy: &FrontProxy, user: Option<&User>) -> bool {
    proxy.names.is_empty() || user.is_some_and(|user| proxy.names.contains(&user.name))
}

/// Takes away what a client has written into the headers that proxies are believed by. Servers behind this one believe it by the
/// same, whatever they are called.
pub(crate) fn clear(proxy: &FrontProxy, headers: &mut HeaderMap) {
    let is_believed = |name: &&HeaderName| {
        let mut whole = proxy.user_headers.iter().chain(&proxy.group_headers);
        whole.any(|one| one.eq_ignore_ascii_case(name.as_str()))
            || proxy.extra_prefixes.iter().any(|prefix| name.as_str().starts_with(&prefix.to_lowercase()))
    };
    let believed: Vec<HeaderName> = headers.keys().filter(is_believed).cloned().collect();
    believed.iter().for_each(|name| drop(headers.remove(name)));
}

/// Who is asking, as the headers say.
pub(crate) fn user(proxy: &FrontProxy, headers: &HeaderMap) -> Option<User> {
    let texts = |name: &String| -> Vec<String> {
        let all = headers.get_all(name.as_str()).iter();
        all.filter_map(|value| str::from_utf8(value.as_bytes()).ok()).map(str::to_owned).collect()
    };
    let name = proxy.user_headers.iter().flat_map(texts).find(|name| !name.is_empty())?;
    let mut user = User::authenticated(&name, proxy.group_headers.iter().flat_map(texts).filter(|it| !it.is_empty()));
    for header in headers.keys() {
        let mut prefixes = proxy.extra_prefixes.iter().map(|prefix| prefix.to_lowercase());
        if let Some(key) = prefixes.find_map(|prefix| header.as_str().strip_prefix(&prefix)) {
            let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
            user.extra.entry(key).or_default().extend(texts(&header.as_str().to_owned()));
        }
    }
    Some(user)
}
