//! The tests of whole clusters on what users have and this machine may not.

use anyhow::Result;

use crate::test::cargo_test;
use crate::{install, root};

/// The tests of what pods ask of a node. The record of kubelet's pods isn't among them: it has the words of one runtime.
pub(crate) const OF_PODS: &[&str] = &[
    "containers::",
    "credentials::",
    "disks::",
    "endings::",
    "flows::",
    "limits::",
    "offers::",
    "registry::",
    "rights::",
    "shares::",
    "shortages::",
    "specs::",
    "steps::",
    "volumes::",
];

/// What a test finds around it.
#[derive(Clone, Copy)]
pub(crate) enum Setting {
    /// containerd 2, with a runc and a kubectl of its time.
    Containerd2,
    /// A virtual machine with cgroups v2, systemd and AppArmor.
    Cgroup2,
}

/// Runs the tests of these names, one at a time. Each setting is a script that runs the next.
pub(crate) fn test(settings: &[Setting], names: &[&str]) -> Result<()> {
    install::ensure(install::FOR_TESTS)?;
    let mut scripts = Vec::new();
    for setting in settings {
        let (needs, script) = match setting {
            Setting::Containerd2 => (install::FOR_CONTAINERD2, "xtask/with-containerd2"),
            Setting::Cgroup2 => (install::FOR_EMULATION, "xtask/on-cgroup2"),
        };
        install::ensure(needs)?;
        scripts.push(root().join(script));
    }
    let runner = format!("target.x86_64-unknown-linux-gnu.runner={scripts:?}");
    // Of the workspace, to have what the other tests have built.
    cargo_test(
        "tests elsewhere",
        &[&["--config", &runner, "--test", "it", "--", "--test-threads=1"], names].concat(),
        &[],
    )
}
