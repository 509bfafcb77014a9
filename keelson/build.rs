//! Links the program so that what runs together lies together.
//!
//! Problem. An agent runs a tenth of the program's code, but that lies all over it, and the kernel maps 64 KiB and more around each
//!          page that is touched: over two fifths of all code was resident. A lone write to the store runs some 800 functions on
//!          570 pages, in threads that have just been woken: to fetch them takes longer than to run them.
//! Idea.    `layout.ld` names these functions, and the linker puts them side by side. Names have no hashes there, so it ages
//!          slowly: what it misses costs some memory or time, and nothing else. `cargo xtask layout` writes it anew.

use std::env::var;
use std::process::Command;

/// The first glibc that reads packed relocations, which are 0.1 MB instead of 3.
const RELR_SINCE: [u32; 2] = [2, 36];

fn main() {
    println!("cargo::rerun-if-changed=layout.ld");
    println!("cargo::rerun-if-env-changed=KEELSON_LINK_MAP");
    if !is_linked_by_lld() {
        return;
    }
    let link = |argument: &str| println!("cargo::rustc-link-arg-bins={argument}");
    // Copied, as cargo remembers what is said here for other checkouts that share its build folder.
    let script = format!("{}/layout.ld", var("OUT_DIR").expect("cargo names a folder"));
    std::fs::copy("layout.ld", &script).expect("layout.ld is there");
    link(&format!("-T{script}"));
    if glibc().is_some_and(|version| version[..] >= RELR_SINCE[..]) {
        link("-Wl,-z,pack-relative-relocs");
    }
    if let Ok(map) = var("KEELSON_LINK_MAP") {
        link(&format!("-Wl,-Map={map}"));
    }
}

/// It is rustc's own choice on this target. Some other linkers take no script.
fn is_linked_by_lld() -> bool {
    let is_native = ["HOST", "TARGET"].iter().all(|name| var(name).is_ok_and(|is| is == "x86_64-unknown-linux-gnu"));
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    is_native && var("RUSTC_LINKER").is_err() && !flags.contains("link")
}

/// The numbers of its version.
fn glibc() -> Option<Vec<u32>> {
    let said = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    str::from_utf8(&said).ok()?.trim().strip_prefix("glibc ")?.split('.').map(|part| part.parse().ok()).collect()
}
