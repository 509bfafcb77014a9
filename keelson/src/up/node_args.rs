//! What `up` and `join` are told of the node that they start.

use clap::Args;

/// Settings of a node's agent, as the command line has them.
#[derive(Debug, Clone, Args)]
pub(crate) struct NodeArgs {
    /// Below what pods are evicted, as `SIGNAL<AMOUNT`, separated by commas
    #[arg(long, default_value = "memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi")]
    eviction_hard: String,
    /// What the system needs and pods don't get, as `cpu=200m,memory=512Mi,ephemeral-storage=1Gi`
    #[arg(long, default_value = "")]
    system_reserved: String,
    /// `external`: a cloud's controller manager, which you run, sees to nodes and load balancers
    #[arg(long, value_parser = ["external"])]
    pub(crate) cloud_provider: Option<String>,
    /// Another flag of `keelson agent`, as `pod-max-pids=1000`; may be given several times
    #[arg(long, value_name = "FLAG=VALUE")]
    agent_arg: Vec<String>,
}

impl NodeArgs {
    /// The same for another `up` or `join`, which goes on in the background.
    pub(crate) fn again(&self) -> Vec<String> {
        let more = self.agent_arg.iter().map(|more| format!("--agent-arg={more}"));
        self.own().chain(more).collect()
    }

    /// Flags that are called the same here and there.
    fn own(&self) -> impl Iterator<Item = String> {
        let always = [("eviction-hard", &self.eviction_hard), ("system-reserved", &self.system_reserved)];
        let cloud = self.cloud_provider.iter().map(|cloud| ("cloud-provider", cloud));
        always.into_iter().chain(cloud).map(|(flag, value)| format!("--{flag}={value}"))
    }

    /// Whether somebody else brings the pods' network; the node isn't ready before.
    pub(crate) fn has_foreign_cni(&self) -> bool {
        self.flags().iter().any(|flag| flag == "--foreign-cni")
    }

    /// For the agent.
    pub(crate) fn flags(&self) -> Vec<String> {
        self.own().chain(self.agent_arg.iter().map(|more| format!("--{}", more.trim_start_matches("--")))).collect()
    }
}
