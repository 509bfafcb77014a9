//! Who may use an image that is on the node already: whoever could have pulled it.
//!
//! Problem. A pull secret guards a registry. Without more, any pod that lands on the node runs what another has pulled.
//! Idea.    Note with what each image was pulled, by its id, which no name gets around. A pod that shows nothing of that has the
//!          registry decide. An image of which nothing is noted was put there by the node's owner, and is everybody's.
//! Source: KEP-2535, with the policy `NeverVerifyPreloadedImages`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::registry::Credential;

/// What a pull without a credential shows.
const ANYBODY: &str = "anybody";
/// Of one image. Who isn't among them asks the registry each time.
const PROOFS_MAX: usize = 200;

/// What a pod shows by a credential from the secret or service account of a UID: the same password elsewhere will do, and a new one there.
pub fn proofs(credential: &Credential, secret: &str) -> [String; 2] {
    [format!("{:x}", Sha256::digest(&credential.auth)), format!("secret {secret}")]
}

/// What is noted of a node's pulls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulls {
    /// By name: pulls with credentials that haven't ended. Their images may be there already.
    begun: BTreeMap<String, u32>,
    /// By an image's id.
    proofs: BTreeMap<String, BTreeSet<String>>,
}

impl Pulls {
    /// A name is about to be pulled with credentials.
    pub fn begin(&mut self, name: &str) {
        *self.begun.entry(name.to_owned()).or_default() += 1;
    }

    /// That has ended, and what it brought is noted.
    pub fn end(&mut self, name: &str) {
        if let Some(count) = self.begun.remove(name).filter(|count| *count > 1) {
            self.begun.insert(name.to_owned(), count - 1);
        }
    }

    /// All pulls of a name were an earlier agent's, and have left the image of this id, or none.
    pub fn abandon(&mut self, name: &str, left: Option<String>) {
        self.begun.remove(name);
        if let Some(id) = left {
            self.proofs.entry(id).or_default();
        }
    }

    /// The names whose images are nobody's, unless something is noted of them.
    pub fn unfinished(&self) -> Vec<String> {
        self.begun.keys().cloned().collect()
    }

    /// The registry has given an image to who showed these [`proofs`], or nothing.
    pub fn note(&mut self, id: &str, shown: Option<[String; 2]>) {
        let known = self.proofs.entry(id.to_owned()).or_default();
        match shown {
            None => *known = BTreeSet::from([ANYBODY.to_owned()]),
            Some(shown) if known.len() < PROOFS_MAX => known.extend(shown),
            Some(_) => {}
        }
    }

    /// Whether who shows these may use an image; `None` if nothing is noted of it.
    pub fn allows(&self, id: &str, shown: &[String]) -> Option<bool> {
        let known = self.proofs.get(id)?;
        Some(known.contains(ANYBODY) || shown.iter().any(|proof| known.contains(proof)))
    }

    /// The images of which something is noted.
    pub fn images(&self) -> BTreeSet<String> {
        self.proofs.keys().cloned().collect()
    }

    /// These are no longer on the node.
    pub fn forget(&mut self, gone: &BTreeSet<String>) {
        self.proofs.retain(|id, _| !gone.contains(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_theirs_who_have_the_password_or_the_secret_until_it_is_public() {
        let shown = |auth: &str, secret| {
            proofs(&Credential { username: String::new(), password: String::new(), auth: auth.to_owned() }, secret)
        };
        let mut pulls = Pulls::default();
        assert_eq!(pulls.allows("id", &[]), None);
        pulls.note("id", Some(shown("old", "ours")));
        let allowed = [shown("old", "copy"), shown("new", "ours"), shown("guess", "theirs")];
        assert_eq!(allowed.map(|shown| pulls.allows("id", &shown)), [true, true, false].map(Some));
        pulls.note("id", None);
        pulls.note("id", Some(shown("old", "ours")));
        assert_eq!(pulls.allows("id", &[]), Some(true));
    }

    #[test]
    fn a_name_is_unfinished_until_its_last_pull_ends() {
        let mut pulls = Pulls::default();
        (0..2).for_each(|_| pulls.begin("a"));
        pulls.end("a");
        assert_eq!(pulls.unfinished(), ["a"]);
        pulls.end("a");
        assert_eq!(pulls, Pulls::default());
    }

    #[test]
    fn what_a_killed_agent_has_pulled_is_nobodys() {
        let mut pulls = Pulls::default();
        (0..2).for_each(|_| pulls.begin("a"));
        pulls.abandon("a", Some("id".to_owned()));
        assert_eq!((pulls.unfinished().len(), pulls.allows("id", &[])), (0, Some(false)));
    }
}
