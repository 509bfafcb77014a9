//! A user without root, and his cluster of hollow nodes.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::cluster::text;
use crate::ports::free_port;

/// Debian's `nobody`.
const NOBODY: u32 = 65534;

/// A folder and a program that everybody may use: the build folder is often root's alone.
pub(crate) struct Unprivileged {
    pub(crate) dir: tempfile::TempDir,
}

impl Unprivileged {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let mode = |path: &Path, bits: u32| {
            std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(bits)).expect("permissions");
        };
        mode(dir.path(), 0o755);
        std::fs::copy(env!("CARGO_BIN_EXE_keelson"), dir.path().join("keelson")).expect("a copy");
        mode(&dir.path().join("keelson"), 0o755);
        let home = dir.path().join("home");
        std::fs::create_dir(&home).expect("a folder");
        std::os::unix::fs::chown(&home, Some(NOBODY), Some(NOBODY)).expect("given away");
        Self { dir }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("home/data")
    }

    pub(crate) fn keelson(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(self.dir.path().join("keelson"));
        command.args(arguments).arg("--data-dir").arg(self.data());
        command.uid(NOBODY).gid(NOBODY).env("HOME", "/nonexistent");
        // A child that another test starts holds the copy as it is written, until it has become its own program.
        for _ in 0..100 {
            match command.output() {
                Err(error) if error.kind() == std::io::ErrorKind::ExecutableFileBusy => {
                    std::thread::sleep(std::time::Duration::from_millis(50));
                }
                answer => return answer.expect("keelson"),
            }
        }
        panic!("{} can't be run: its file is busy", self.dir.path().display())
    }

    pub(crate) fn try_kubectl(&self, arguments: &[&str]) -> Output {
        Command::new("kubectl")
            .args(arguments)
            .env("KUBECONFIG", self.data().join("kubeconfig"))
            .env("KUBECACHEDIR", self.dir.path().join("cache"))
            .output()
            .expect("kubectl")
    }

    pub(crate) fn kubectl(&self, arguments: &[&str]) -> String {
        let output = self.try_kubectl(arguments);
        assert!(output.status.success(), "kubectl {arguments:?}: {}", text(&output));
        text(&output)
    }

    /// With a cluster of so many hollow nodes.
    pub(crate) fn with_nodes(count: u32) -> Self {
        let user = Self::new();
        let (port, nodes) = (free_port().to_string(), count.to_string());
        let shown = user.keelson(&["up", "--port", &port, "--detach", "--runtime", "hollow", "--nodes", &nodes]);
        assert!(shown.status.success(), "{}", text(&shown));
        user
    }

    /// Has the cluster make this.
    pub(crate) fn apply(&self, objects: &str) {
        self.kubectl(&["apply", "-f", &self.file(objects)]);
    }

    pub(crate) fn file(&self, objects: &str) -> String {
        let file = self.dir.path().join("objects.yaml");
        std::fs::write(&file, objects).expect("a file");
        file.display().to_string()
    }

    /// Asks until the answer is this.
    pub(crate) fn until(&self, arguments: &[&str], wanted: &str) {
        self.until_it(arguments, |shown| shown == wanted);
    }

    /// Asks until there is an answer.
    pub(crate) fn until_some(&self, arguments: &[&str]) -> String {
        self.until_it(arguments, |shown| !shown.is_empty())
    }

    fn until_it(&self, arguments: &[&str], is_wanted: impl Fn(&str) -> bool) -> String {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
        loop {
            let shown = self.kubectl(arguments);
            if is_wanted(shown.trim()) {
                return shown.trim().to_owned();
            }
            assert!(std::time::Instant::now() < deadline, "kubectl {arguments:?}: {shown}");
        }
    }

    /// Waits for a node to be there.
    pub(crate) fn comes(&self, node: &str) {
        let looks = 120;
        for _ in 0..looks {
            if self.kubectl(&["get", "nodes", "-o", "name"]).lines().any(|line| line == format!("node/{node}")) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        panic!("no node {node} after {looks} looks, one each half second");
    }
}

impl Drop for Unprivileged {
    fn drop(&mut self) {
        self.keelson(&["down"]);
    }
}
