//! Which states of a change a watch's selectors pick.
//!
//! Watchers of the hub share one glance at each state, and most ask little of it. What a watch computes for itself alone is its
//! user's work, as a request's is ([`large`]): a watch that picks nothing sends nothing, and would never have to wait.

use std::sync::Arc;

use api::status::Status;
use apiserver_core::options::ListOptions;
use apiserver_core::{fieldset, storage_form};

use super::{Source, Watch, to_its_end};
use crate::app::App;
use crate::hub::{Change, State};
use crate::router::Target;
use crate::storage::Stored;
use crate::{conversion, large, read};

/// Of the states before and after a change: whether it is there, and picked.
type Picked = [bool; 2];

impl Watch {
    pub(super) async fn picks(&self, change: &Arc<Change>) -> Result<Picked, Status> {
        let (target, options) = (&self.target, &*self.options);
        if !read::selects(options) {
            return Ok([change.before.is_some(), change.now.is_some()]);
        }
        let is_live = matches!(self.source, Source::Live(_));
        if is_live && !options.labels.is_long() && !conversion::is_selected_otherwise(target, options) {
            return Ok(as_stored(target, options, change));
        }
        Box::pin(self.picks_alone(change)).await
    }

    async fn picks_alone(&self, change: &Arc<Change>) -> Result<Picked, Status> {
        let is_small = change.states().into_iter().flatten().all(|bytes| bytes.len() < large::BYTES_MIN);
        if is_small && !large::is_in_debt(&self.account) {
            if self.options.labels.is_long() {
                // One change may take too little to be charged for, and a thousand may wait.
                tokio::task::yield_now().await;
            }
            return large::small_part(&self.account, picked(&self.app, &self.target, &self.options, change)).await;
        }
        let (app, account, target) = (self.app.clone(), self.account.clone(), self.target.clone());
        let (options, change) = (self.options.clone(), change.clone());
        let picking = async move {
            large::meet(large::BYTES_MIN).await?;
            picked(&app, &target, &options, &change).await
        };
        to_its_end(async move { large::part(&account, picking).await }).await
    }
}

/// In the version that is watched, whatever it takes to come to that.
async fn picked(app: &App, target: &Target, options: &ListOptions, change: &Change) -> Result<Picked, Status> {
    if !conversion::is_selected_otherwise(target, options) {
        return Ok(as_stored(target, options, change));
    }
    let states = [change.before.as_ref(), change.now.as_ref()];
    let (key, revision) = (&change.key, change.revision);
    let stored = |state: &State| Stored { key: key.clone(), value: state.bytes.clone(), revision, is_stale: false };
    let stored: Vec<Stored> = states.into_iter().flatten().map(stored).collect();
    let mut shown = conversion::decode_all(app, target, &stored).await?.into_iter();
    let mut is_next_picked = || shown.next().is_some_and(|one| fieldset::matches(target.resource, options, &one));
    Ok(states.map(|state| state.is_some() && is_next_picked()))
}

fn as_stored(target: &Target, options: &ListOptions, change: &Change) -> Picked {
    [&change.before, &change.now].map(|state| state.as_ref().is_some_and(|state| matches(target, options, state)))
}

fn matches(target: &Target, options: &ListOptions, state: &State) -> bool {
    let stored_as = storage_form::storage_resource(target.resource);
    // Only names and labels are asked for here of a custom object in another version.
    if !std::ptr::eq(stored_as, target.resource) && target.custom.is_none() {
        return state.glance(stored_as).is_some_and(|object| fieldset::matches_stored(stored_as, options, object));
    }
    let evident = || fieldset::evident(target.resource, options, &state.bytes, &mut Default::default());
    let glanced = || state.glance(stored_as).is_some_and(|object| fieldset::matches(target.resource, options, object));
    state.has_had_few_looks().then(evident).flatten().unwrap_or_else(glanced)
}
