//! Whom a member dials, and where.
//!
//! A member that is behind knows members that are out of date, and can only catch up by answering its leader, who may
//! have been added or have moved meanwhile. So a peer is also dialled where it says that it is, for as long as the
//! connection lasts on which it said so.
//!
//! Routes follow from the members and the open connections alone, not from the order in which they came: a peer greets
//! once, so that what a change of the members made a member forget, it would never hear again.

use std::collections::BTreeMap;

use crate::membership::Members;

/// Peers that are dialled though the members don't name them.
const STRANGERS_MAX: usize = 16;

/// What a peer said when it greeted on a connection that is still open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// Who it is.
    pub id: u64,
    /// Where it is; empty if it doesn't know.
    pub url: String,
}

/// The way to a peer. When it changes, the peer is dialled anew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Where the peer is looked for, in turn: where the members say, then where it says itself.
    pub urls: Vec<String>,
    /// Where it is told that this member is; empty while the members don't say.
    pub own_url: String,
}

/// The routes of the member `own`, by peer. Of callers whom the members don't name, the first sixteen get one.
#[must_use]
pub fn routes(own: u64, members: &Members, callers: &[Caller]) -> BTreeMap<u64, Route> {
    let own_url = members.get(own).and_then(|own| own.peer_ur_ls.first()).cloned().unwrap_or_default();
    let route = |urls: &[String]| Route { urls: urls.to_vec(), own_url: own_url.clone() };
    let others = members.iter().filter(|member| member.id != own);
    let mut routes: BTreeMap<u64, Route> = others.map(|member| (member.id, route(&member.peer_ur_ls))).collect();
    let routes_max = routes.len() + STRANGERS_MAX;
    for Caller { id, url } in callers {
        let has_room = routes.len() < routes_max || routes.contains_key(id);
        if has_room && *id != own && !url.is_empty() && !members.was_removed(*id) {
            let urls = &mut routes.entry(*id).or_insert_with(|| route(&[])).urls;
            if !urls.contains(url) {
                urls.push(url.clone());
            }
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Member;
    use crate::wire::member_change::Change;

    fn at(id: u64, url: &str) -> Member {
        Member { id, peer_ur_ls: vec![url.to_owned()], ..Member::default() }
    }

    fn three() -> Members {
        Members::new(9, [at(1, "http://a:1"), at(2, "http://b:1"), at(3, "http://c:1")])
    }

    fn caller(id: u64, url: &str) -> Caller {
        Caller { id, url: url.to_owned() }
    }

    #[test]
    fn a_peer_that_moved_twice_is_found_at_every_step_of_catching_up() {
        let (mut members, callers) = (three(), [caller(2, "http://last:1")]);
        assert_eq!(routes(1, &members, &callers)[&2].urls, ["http://b:1", "http://last:1"]);
        members.apply(&Change::Update(at(2, "http://between:1"))).expect("moved");
        assert_eq!(routes(1, &members, &callers)[&2].urls, ["http://between:1", "http://last:1"]);
        members.apply(&Change::Update(at(2, "http://last:1"))).expect("moved");
        assert_eq!(routes(1, &members, &callers)[&2].urls, ["http://last:1"]);
    }

    #[test]
    fn a_member_that_learns_of_its_own_move_greets_everybody_anew() {
        let mut members = three();
        let before = routes(1, &members, &[]);
        members.apply(&Change::Update(at(1, "http://new:1"))).expect("moved");
        let after = routes(1, &members, &[]);
        assert!([2, 3].iter().all(|id| after[id] != before[id] && after[id].own_url == "http://new:1"));
    }

    #[test]
    fn a_stranger_keeps_its_route_when_it_turns_out_to_be_a_member_and_loses_it_when_removed() {
        let (mut members, callers) = (three(), [caller(4, "http://d:1")]);
        let before = routes(1, &members, &callers);
        members.apply(&Change::Add(at(4, "http://d:1"))).expect("added");
        assert_eq!(routes(1, &members, &callers), before);
        members.apply(&Change::Remove(4)).expect("removed");
        assert_eq!(routes(1, &members, &callers), routes(1, &members, &[]));
    }

    #[test]
    fn strangers_are_few_and_crowd_out_no_member() {
        let mut callers = vec![caller(1, "http://itself:1"), caller(4, "")];
        callers.extend((100..200).map(|id| caller(id, "http://x:1")));
        callers.push(caller(2, "http://new:1"));
        let routes = routes(1, &three(), &callers);
        assert!(routes.keys().copied().eq([2, 3].into_iter().chain(100..116)));
        assert_eq!(routes[&2].urls, ["http://b:1", "http://new:1"]);
    }
}
