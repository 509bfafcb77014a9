//! What the state is told, and what it says is to be done.

use std::borrow::Cow;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};

use crate::devices;
use crate::evictions::Evict;
use crate::extension::Question;
use crate::gangs::Policy;
use crate::groups::{Group, GroupSelector};
use crate::labels::Labels;
use crate::preemption::Budget;
use crate::volumes::{ObjectRef, Plan, Stored};

/// What the API shows.
#[derive(Debug)]
pub enum Seen {
    /// A pod as it is now.
    Pod(Box<Pod>),
    /// A pod of this uid is gone.
    PodGone(String),
    /// A node as it is now.
    Node(Box<Node>),
    /// A node of this name is gone.
    NodeGone(String),
    /// All changes of pods up to this revision were shown.
    PodsUpTo(u64),
    /// A service or controller, and its selector unless it is gone.
    Group(Group, Option<GroupSelector>),
    /// A namespace, and its labels unless it is gone.
    Namespace(String, Option<Labels>),
    /// A disruption budget by `namespace/name`, unless it is gone.
    Budget(String, Option<Budget>),
    /// An object about storage.
    Storage(Stored),
    /// An object about devices.
    Devices(devices::Stored),
    /// A group of pods by `namespace/name`, and how they are scheduled unless it is gone.
    Gang(String, Option<Policy>),
}

/// What is to be done.
#[derive(Debug, Clone)]
pub enum Act {
    /// Bind a pod, and tell how it went with [`super::State::bound`].
    Bind {
        /// The pod.
        pod: Arc<Pod>,
        /// The node.
        node: String,
        /// The revision up to which all pods that the node was given are counted. 0: of none that has a revision.
        known: u64,
    },
    /// Write what a pod's claims were promised, and tell how that went with [`super::State::promised`].
    Promise {
        /// The pod.
        pod: Arc<Pod>,
        /// Where it is to go.
        node: String,
        /// What it needs there.
        plan: Plan,
    },
    /// Ask others about a pod, and tell what they say with [`super::State::advised`].
    Ask {
        /// The pod.
        pod: Arc<Pod>,
        /// What they are asked.
        question: Question,
    },
    /// Take a claim its devices, which its pod can't use anywhere.
    Free(ObjectRef),
    /// Evict a pod, and tell how it went with [`super::State::evicted`].
    Evict(Evict),
    /// Tell the pod's owner why it has no node.
    Tell(Tell),
    /// Tell whoever looks at a group of pods whether they have nodes.
    TellGang(TellGang),
    /// Tell whoever runs the scheduler that something can't be read.
    Warn(String),
}

/// Why a pod has no node.
#[derive(Debug, Clone)]
pub struct Tell {
    /// The pod.
    pub pod: Arc<Pod>,
    /// In one word.
    pub reason: Cow<'static, str>,
    /// In words for people.
    pub message: String,
    /// Whether the pod's condition doesn't say so yet.
    pub condition: bool,
    /// Whether an event says so as well.
    pub event: bool,
    /// The node where it is to have room once others went.
    pub nominated: Option<String>,
}

/// Whether a gang has nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TellGang {
    /// The group's `namespace/name`.
    pub group: String,
    /// Whether enough of its pods have one.
    pub is_scheduled: bool,
    /// In words for people.
    pub message: String,
}

/// How a binding went wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BindFailure {
    /// The node was given a pod at this revision, unknown to the decision: nothing was bound, nor will be.
    Outdated(u64),
    /// The pod is gone or has a node: the API will show.
    Refused,
    /// Nobody knows whether it was bound, or will be.
    Unanswered(String),
    /// It wasn't bound; try again.
    Failed(String),
}
