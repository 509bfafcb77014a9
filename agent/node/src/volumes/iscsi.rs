//! Sessions with iSCSI targets, by open-iscsi's `iscsiadm`.
//!
//! Nothing is discovered: a volume names its target and the portals, and discovery would leave records of all other targets there.
//! Source: iscsiadm(8); kubelet `pkg/volume/iscsi/iscsi_util.go`.

use std::collections::HashMap;

use agent_core::disks::Target;

use super::digest;
use super::programs::run;

/// Exit codes: there is such a session or record already; there is none.
const EXISTS: i32 = 15;
const NOT_FOUND: i32 = 21;
/// Keys of a volume's secret, which are settings of a session too.
const CHAP: [&str; 4] = [
    "node.session.auth.username",
    "node.session.auth.password",
    "node.session.auth.username_in",
    "node.session.auth.password_in",
];

/// A name of the initiator is a setting of an interface, so one that has its own gets a copy of that.
fn interface(target: &Target) -> String {
    let own = |name| format!("keelson-{:.16}", digest(&format!("{} {name} {}", target.interface, target.iqn)));
    target.initiator.as_ref().map_or_else(|| target.interface.clone(), own)
}

async fn copy_interface(target: &Target, initiator: &str) -> Result<(), String> {
    let (own, shown) = (interface(target), run("iscsiadm", &["-m", "iface", "-I", &target.interface], &[]).await?);
    if run("iscsiadm", &["-m", "iface", "-I", &own], &[]).await.is_ok_and(|made| made.contains(initiator)) {
        return Ok(());
    }
    run("iscsiadm", &["-m", "iface", "-I", &own, "-o", "new"], &[EXISTS]).await?;
    let settings = shown.lines().filter_map(|line| line.split_once(" = "));
    let is_copied = |(key, value): &(&str, &str)| *key != "iface.iscsi_ifacename" && !["<empty>", "0"].contains(value);
    // The name last: it says that the copy is whole.
    for (key, value) in settings.filter(is_copied).chain([("iface.initiatorname", initiator)]) {
        run("iscsiadm", &["-m", "iface", "-I", &own, "-o", "update", "-n", key, "-v", value], &[]).await?;
    }
    Ok(())
}

/// Does something about the record of one way to a target.
async fn of_record(target: &Target, portal: &str, deed: &[&str], harmless: &[i32]) -> Result<(), String> {
    let record = ["-m", "node", "-T", &target.iqn, "-p", portal, "-I", &interface(target)];
    run("iscsiadm", &[&record, deed].concat(), harmless).await.map(drop)
}

/// Logs in by every portal that answers, and has the kernel look for units there. One is enough.
pub(super) async fn log_in(target: &Target, secret: &HashMap<String, String>) -> Result<(), String> {
    if let Some(initiator) = &target.initiator {
        copy_interface(target, initiator).await?;
    }
    let mut any = Err(String::new());
    for portal in &target.portals {
        let by_this = log_in_by(target, portal, secret).await;
        any = any.or(by_this.map_err(|why| format!("logging in to {} at {portal}: {why}", target.iqn)));
    }
    any
}

async fn log_in_by(target: &Target, portal: &str, secret: &HashMap<String, String>) -> Result<(), String> {
    of_record(target, portal, &["-o", "new"], &[EXISTS]).await?;
    // After the machine's start the disk may be another node's.
    let mut settings = vec![("node.startup", "manual")];
    settings.extend((!secret.is_empty()).then_some(("node.session.auth.authmethod", "CHAP")));
    settings.extend(CHAP.into_iter().filter_map(|key| Some((key, secret.get(key)?.as_str()))));
    for (key, value) in settings {
        of_record(target, portal, &["-o", "update", "-n", key, "-v", value], &[]).await?;
    }
    of_record(target, portal, &["--login"], &[EXISTS]).await?;
    of_record(target, portal, &["--rescan"], &[]).await
}

/// Ends the sessions, and removes their records with the passwords in them.
pub(super) async fn log_out(target: &Target) -> Result<(), String> {
    // Without that program, or that interface, nobody has logged in.
    if run("iscsiadm", &["-m", "iface", "-I", &interface(target)], &[]).await.is_err() {
        return Ok(());
    }
    // By whichever portals: another volume may have named more.
    let records = ["-m", "node", "-T", &target.iqn, "-I", &interface(target)];
    for deed in [&["--logout"][..], &["-o", "delete"]] {
        run("iscsiadm", &[&records, deed].concat(), &[NOT_FOUND]).await?;
    }
    if target.initiator.is_some() {
        run("iscsiadm", &["-m", "iface", "-I", &interface(target), "-o", "delete"], &[]).await?;
    }
    Ok(())
}
