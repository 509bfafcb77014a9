//! Secrets and ConfigMaps that are too large for the store as JSON.
//!
//! Problem. They may have a megabyte of data. kube-apiserver stores that as it is, in protobuf; in JSON a Secret's grows by a
//!          third, and a dashboard's quotation marks double. With its metadata that is more than the 1.5 MiB that etcd takes.
//! Idea.    Those few are deflated. All others lie as they are served.
//!
//! Invariant
//!   P1  A value unpacks to twice its size at most: it is padded for that. So the store's limit still bounds an object, and what
//!       bounds an answer of the store's still bounds memory.

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;

const PACKED: &[u8] = b"keelson:deflate:";
/// etcd's default `--max-request-bytes`, less room for the rest of a transaction.
const UNPACKED_BYTES_MAX: usize = (1536 - 64) << 10;
const GROWTH_MAX: usize = 2;

/// A value as it is to lie under a key, before any encryption.
#[must_use]
pub fn pack(key: &str, value: &Bytes) -> Bytes {
    let has_data = || ["/registry/core/secrets/", "/registry/core/configmaps/"].iter().any(|of| key.starts_with(of));
    if value.len() <= UNPACKED_BYTES_MAX || !has_data() {
        return value.clone();
    }
    let mut encoder = DeflateEncoder::new(PACKED.to_vec(), Compression::new(2));
    // Writing to memory doesn't fail; if it did, the store would say that the value is too large.
    let Ok(mut packed) = encoder.write_all(value).and_then(|()| encoder.finish()) else { return value.clone() };
    packed.resize(packed.len().max(value.len().div_ceil(GROWTH_MAX)), 0);
    packed.into()
}

/// A value as it was before [`pack`].
///
/// # Errors
/// If it says that it is packed, and isn't so.
pub fn unpack(stored: Bytes) -> Result<Bytes, String> {
    let Some(packed) = stored.strip_prefix(PACKED) else { return Ok(stored) };
    let (most, mut value) = (GROWTH_MAX * stored.len(), Vec::new());
    match DeflateDecoder::new(packed).take(most as u64 + 1).read_to_end(&mut value) {
        Ok(length) if length <= most => Ok(value.into()),
        Ok(_) => Err(format!("it unpacks to more than {most} bytes")),
        Err(error) => Err(format!("unpacking it: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "/registry/core/configmaps/default/m";

    #[test]
    fn only_data_that_would_not_fit_is_packed() {
        let [fits, large] = [0, 1].map(|more| Bytes::from(vec![b'x'; UNPACKED_BYTES_MAX + more]));
        assert!(pack(MAP, &fits) == fits && pack("/registry/core/pods/default/p", &large) == large);
        assert!(pack(MAP, &large).len() < fits.len());
        assert!(unpack(pack(MAP, &large)) == Ok(large) && unpack(fits.clone()) == Ok(fits));
    }

    /// P1.
    #[test]
    fn what_unpacks_to_much_takes_half_of_that() {
        let packed = pack(MAP, &vec![b'x'; 4 << 20].into());
        assert_eq!(packed.len(), 2 << 20);
        assert!(unpack(packed.slice(..1 << 20)).is_err_and(|why| why.contains("more than")));
        assert!(unpack(Bytes::from_static(b"keelson:deflate:\xff")).is_err());
    }
}
