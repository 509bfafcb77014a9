//! What the machine must have: said, with the reason, and installed.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// A need and Debian's package that meets it.
pub(crate) struct Need {
    /// A program on PATH, or a file if it begins with a slash; `*` stands for any version.
    looked_for: &'static str,
    package: &'static str,
    why: &'static str,
}

const fn need(looked_for: &'static str, package: &'static str, why: &'static str) -> Need {
    Need { looked_for, package, why }
}

const LIBCLANG: Need = need("/usr/lib/llvm-*/lib/libclang.so", "libclang-dev", "generates the bindings of RocksDB");
const CXX: Need = need("clang++", "clang", "compiles RocksDB, in two thirds of g++'s time");
const CC: Need = need("cc", "gcc", "links programs and compiles the allocator");
const MAKE: Need = need("make", "make", "builds the allocator");
const PROTOC: Need = need("protoc", "protobuf-compiler", "compiles the messages of the etcd-client crate");
const PROTOS: Need =
    need("/usr/include/google/protobuf/any.proto", "libprotobuf-dev", "holds messages that etcd's import");
const KUBECTL: Need = need("kubectl", "kubernetes-client", "talks to the cluster");

const CONTAINERD: Need = need("containerd", "containerd", "runs containers");
const RUNC: Need = need("runc", "runc", "starts a container's process");
const CNI: Need = need("/usr/lib/cni/bridge", "containernetworking-plugins", "gives pods their network");
const NFT: Need = need("nft", "nftables", "leads services' addresses to pods");
const IPTABLES: Need = need("iptables", "iptables", "is how CNI's portmap leads a node's ports to pods");
const IP: Need = need("ip", "iproute2", "removes the pods' bridge when the cluster stops");
const BUSYBOX: Need = need("busybox", "busybox-static", "is what the demo image is made from");

/// To build and run a cluster.
pub(crate) const FOR_UP: &[Need] = &[LIBCLANG, CXX, CC, MAKE, PROTOC, PROTOS, KUBECTL];

/// For pods that are more than hollow.
pub(crate) const FOR_CONTAINERS: &[Need] = &[CONTAINERD, RUNC, CNI, NFT, IPTABLES, IP, BUSYBOX];

/// To run the tests as well.
pub(crate) const FOR_TESTS: &[Need] = &[
    LIBCLANG,
    CXX,
    CC,
    MAKE,
    PROTOC,
    PROTOS,
    KUBECTL,
    CONTAINERD,
    RUNC,
    CNI,
    NFT,
    IPTABLES,
    IP,
    BUSYBOX,
    need("docker-registry", "docker-registry", "serves an image that a test pulls"),
    need("script", "bsdutils", "gives kubectl exec -it a terminal"),
    need("pgrep", "procps", "finds processes that should have ended"),
    need("dbus-daemon", "dbus-daemon", "tells a node that its machine goes down"),
    need("strace", "strace", "tells when a member syncs its log"),
    need("etcd", "etcd-server", "is the store that the apiserver's tests run on"),
    need("etcdctl", "etcd-client", "is what the store's tests use it with"),
    need("curl", "curl", "asks the HTTP endpoints"),
    need("openssl", "openssl", "makes a client's certificate as users do"),
    need("mkfs.ext4", "e2fsprogs", "formats a volume"),
    need("faketime", "faketime", "sets clocks"),
    need("wrk", "wrk", "puts load on an Ingress"),
    need("h2load", "nghttp2-client", "floods the API with requests"),
];

/// To measure the store beside etcd.
pub(crate) const FOR_COMPARISON: &[Need] =
    &[need("/usr/bin/etcd", "etcd-server", "is what the store is compared with")];

/// To measure the control plane beside Kubernetes' own.
pub(crate) const FOR_CONTROL_PLANE: &[Need] = &[need("wrk", "wrk", "is a client that is neither side's own")];

/// To run tests on another kernel.
pub(crate) const FOR_EMULATION: &[Need] = &[
    need("qemu-system-x86_64", "qemu-system-x86", "is a machine with cgroups v2"),
    need("depmod", "kmod", "finds its kernel's modules"),
    need("/lib/systemd/systemd", "systemd", "is its first process"),
];

/// To run tests on another containerd.
pub(crate) const FOR_CONTAINERD2: &[Need] = &[need("patchelf", "patchelf", "gives a newer runc its C library")];

/// To count instructions.
pub(crate) const FOR_COUNTING: &[Need] = &[need("valgrind", "valgrind", "counts the instructions of a write's stages")];

/// To run etcd's own tests. etcd's package brings the Go packages that it needs.
pub(crate) const FOR_INTEROP: &[Need] = &[
    need("go", "golang-go", "compiles etcd's tests"),
    need("/usr/share/gocode/src/go.etcd.io/etcd/raft/doc.go", "golang-etcd-server-dev", "holds what etcd's tests use"),
    need(
        "/usr/share/gocode/src/github.com/stretchr/testify/doc.go",
        "golang-github-stretchr-testify-dev",
        "is used by etcd's tests",
    ),
    need("/usr/bin/etcdctl", "etcd-client", "is what etcd's tests drive"),
    need("patch", "patch", "changes etcd's tests"),
    need("curl", "curl", "asks the HTTP endpoints"),
];

/// To build Kubernetes.
pub(crate) const FOR_KUBERNETES: &[Need] = &[need("go", "golang-go", "compiles Kubernetes")];

/// What the images of its conformance tests take from this machine.
pub(crate) const FOR_CONFORMANCE: &[Need] = &[
    need("curl", "curl", "asks Services"),
    need("dig", "bind9-dnsutils", "asks for their names"),
    need("/usr/bin/nc.openbsd", "netcat-openbsd", "sends them datagrams"),
    need("etcd", "etcd-server", "is the store of an aggregated server"),
];

fn on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join(program)).any(|file| file.is_file())
}

/// Whether a file is there; one component may hold a `*` at its end.
fn is_there(pattern: &str) -> bool {
    let Some((before, after)) = pattern.split_once('*') else { return Path::new(pattern).exists() };
    let before = Path::new(before);
    let (Some(dir), Some(start)) = (before.parent(), before.file_name().and_then(|n| n.to_str())) else { return false };
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut matching = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(start));
    matching.any(|entry| entry.path().join(after.trim_start_matches('/')).exists())
}

fn is_met(need: &Need) -> bool {
    if need.looked_for.starts_with('/') { is_there(need.looked_for) } else { on_path(need.looked_for) }
}

/// Installs what is missing by apt-get; without root, says what to install.
pub(crate) fn ensure(needs: &[Need]) -> Result<()> {
    let missing: Vec<&Need> = needs.iter().filter(|need| !is_met(need)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    for need in &missing {
        println!("missing: {} ({})", need.package, need.why);
    }
    let packages: Vec<&str> = missing.iter().map(|need| need.package).collect();
    if !is_root() || !on_path("apt-get") {
        bail!("install what is missing and try again: sudo apt-get install {}", packages.join(" "));
    }
    apt_get(&["update"])?;
    let mut arguments = vec!["install", "-y", "--no-install-recommends"];
    arguments.extend(&packages);
    apt_get(&arguments)?;
    match missing.iter().find(|need| !is_met(need)) {
        None => Ok(()),
        Some(need) => bail!("{} was installed, yet {} isn't there", need.package, need.looked_for),
    }
}

/// Whether this process may install and run containers.
pub(crate) fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|m| std::os::unix::fs::MetadataExt::uid(&m) == 0)
}

/// Of an old version, beside whatever kubectl is installed.
pub(crate) const OLD_KUBECTL: Need = need("usr/bin/kubectl", "kubernetes-client", "the oldest kubectl that is tested");
/// Installed, it would be started, and take the port of Ingresses.
pub(crate) const NGINX: Need = need("usr/sbin/nginx", "nginx", "what Ingresses are compared with");

/// A program of Debian's, unpacked into `dir` and not installed. None without Debian's archive.
pub(crate) fn unpacked(Need { looked_for, package, why }: &Need, dir: &Path) -> Result<Option<PathBuf>> {
    let program = dir.join(looked_for);
    if program.is_file() {
        return Ok(Some(program));
    }
    if !on_path("apt-get") || !on_path("dpkg-deb") {
        return Ok(None);
    }
    println!("fetching: {package} ({why})");
    std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
    let fetched = Command::new("apt-get").args(["download", package]).current_dir(dir).status();
    if !fetched.context("running apt-get download")?.success() {
        apt_get(&["update"])?;
        let again = Command::new("apt-get").args(["download", package]).current_dir(dir).status();
        if !again.context("running apt-get download")?.success() {
            bail!("apt-get download {package} failed");
        }
    }
    let entries = std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))?;
    let archive = entries.flatten().map(|e| e.path()).find(|p| p.extension().is_some_and(|e| e == "deb"));
    let archive = archive.context("apt-get download left no package")?;
    let status = Command::new("dpkg-deb").arg("-x").arg(&archive).arg(dir).status().context("running dpkg-deb")?;
    if !status.success() || !program.is_file() {
        bail!("{} holds no {looked_for}", archive.display());
    }
    Ok(Some(program))
}

/// Kubernetes' programs, as conda-forge builds them, and the newest etcd that it has.
const KUBERNETES: [&str; 2] = ["kubernetes-server=1.34.3", "etcd"];

/// Where they are put.
pub(crate) fn kubernetes_folder(cache: &Path) -> PathBuf {
    cache.join("kubernetes-1.34.3")
}

/// One of conda's tools, if any is there.
pub(crate) fn conda() -> Option<&'static str> {
    ["micromamba", "mamba", "conda"].into_iter().find(|tool| on_path(tool))
}

/// The folder of kube-apiserver, kube-scheduler and etcd below the cache; fetches them by whichever of conda's tools is there.
pub(crate) fn kubernetes(cache: &Path) -> Result<PathBuf> {
    let folder = kubernetes_folder(cache);
    let programs = folder.join("bin");
    if ["kube-apiserver", "kube-scheduler", "etcd"].iter().all(|program| programs.join(program).is_file()) {
        return Ok(programs);
    }
    let Some(tool) = conda() else {
        bail!(
            "install micromamba, which fetches {}; or name a folder of kube-apiserver, kube-scheduler and etcd by --kubernetes",
            KUBERNETES.join(" and ")
        );
    };
    println!("fetching: {}", KUBERNETES.join(", "));
    let mut fetch = Command::new(tool);
    fetch.args(["create", "-y", "-c", "conda-forge", "-p"]).arg(&folder).args(KUBERNETES);
    let status = fetch.status().with_context(|| format!("running {tool}"))?;
    if status.success() { Ok(programs) } else { bail!("{tool} ended with {status}") }
}

fn apt_get(arguments: &[&str]) -> Result<()> {
    let status = Command::new("apt-get").args(arguments).env("DEBIAN_FRONTEND", "noninteractive").status();
    let status = status.context("running apt-get")?;
    if status.success() { Ok(()) } else { bail!("apt-get {} ended with {status}", arguments.join(" ")) }
}
