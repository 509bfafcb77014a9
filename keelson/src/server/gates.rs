//! `--feature-gates`. The server has none: one is taken if it says what holds anyway, and refused by its name if it doesn't.

use crate::foreign_flags::switch;

const GATES: &str = include_str!("gates.txt");

/// Reads `[kube:]NAME=BOOL`, or nothing.
pub(super) fn check(gate: &str) -> Result<String, String> {
    if gate.trim().is_empty() {
        return Ok(String::new());
    }
    let (name, value) =
        gate.trim().trim_start_matches("kube:").split_once('=').ok_or("a gate is NAME=true or NAME=false")?;
    let (name, is_on) = (name.trim(), switch(value.trim())?);
    let mut lines = GATES.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "));
    match lines.find(|(_, names)| names.split(' ').any(|known| known == name)) {
        Some((values, _)) if values.contains(&is_on.to_string()) => Ok(gate.to_owned()),
        Some((values, _)) => {
            Err(format!("{name} is {values}, as by default in Kubernetes 1.36, and can't be switched here"))
        }
        None => Err(format!("no gate {name} is known here; without it the API is that of Kubernetes 1.36 by default")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gate_is_taken_if_it_says_what_holds() {
        for gate in
            ["", "SidecarContainers=true", "kube:WatchList=True", "AllAlpha=false", " KubeletInUserNamespace = true"]
        {
            assert!(check(gate).is_ok(), "{gate}");
        }
        for (gate, why) in [
            ("WatchList=false", "WatchList is true, as by default"),
            ("HPAScaleToZero=true", "HPAScaleToZero is false"),
            ("Watch=true", "no gate Watch is known"),
            ("WatchList", "NAME=true"),
            ("WatchList=on", "true or false"),
        ] {
            assert!(check(gate).is_err_and(|refusal| refusal.contains(why)), "{gate}");
        }
    }
}
