//! The one binary: arguments, roles, supervision.
//!
//! Run under the name `etcd` it is the store, and as `kube-apiserver` the apiserver, so that it can stand where these stood.

#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic where `terminal` goes on")]

mod agent;
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
mod bcmp;
mod controllers;
mod explain;
mod foreign_flags;
mod image;
mod ingress;
mod join;
mod kubeconfig;
mod logging;
mod memory;
mod migrate;
mod pki;
mod questions;
mod scheduler;
mod server;
mod simulate;
mod status;
mod store_args;
mod store_file;
mod store_flags;
mod store_import;
mod store_snapshot;
mod up;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use terminal::{tell, tell_aside};
use tokio_util::sync::CancellationToken;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A Kubernetes-compatible cluster in one binary.
#[derive(Debug, Parser)]
#[command(name = "keelson", version, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a whole cluster on this machine and watch over it
    Up(up::UpArgs),
    /// Make this machine a node of a cluster that runs elsewhere
    Join(join::JoinArgs),
    /// Make a token by which machines join, and show the command for them
    Token(join::TokenArgs),
    /// Stop what `up` or `join` started
    Down {
        /// The folder given to `up`
        #[arg(long)]
        data_dir: Option<PathBuf>,
        /// Remove the folder with all its data
        #[arg(long)]
        purge: bool,
    },
    /// Show members, leader, components and nodes
    Status {
        /// The folder given to `up`
        #[arg(long)]
        data_dir: Option<PathBuf>,
    },
    /// One member of the store: etcd's v3 API, etcd's flags
    Store(Box<store_args::StoreArgs>),
    /// The control plane: the API, the scheduler and the controllers
    Server(Box<server::ServerArgs>),
    /// Move a cluster from kube-apiserver to `keelson server`, within its store
    Migrate(migrate::MigrateArgs),
    /// The scheduler alone, over any Kubernetes API
    Scheduler(scheduler::SchedulerArgs),
    /// Run the controllers alone, beside `keelson server --api-only`
    Controllers(controllers::ControllersArgs),
    /// Say why a pod is pending, or why it is where it is
    Explain {
        #[command(subcommand)]
        command: explain::ExplainCommand,
    },
    /// Say where pods would go, and how full nodes would be
    Simulate(simulate::SimulateArgs),
    /// A node: its pods and its service proxy
    Agent(Box<agent::AgentArgs>),
    /// HTTP in front of services, as ingresses say; over any Kubernetes API
    Ingress(ingress::IngressArgs),
    /// Bring images to the cluster without a registry
    Image {
        #[command(subcommand)]
        command: image::ImageCommand,
    },
    /// Measure a running server
    Bench {
        #[command(subcommand)]
        command: Bench,
    },
    /// Run a program that dies with its parent (used by `up`)
    #[command(hide = true)]
    Supervised {
        parent: i32,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Any etcd v3 store: writes, transactions, reads, lists, or watches
    Store(benches::store::Args),
    /// Any Kubernetes API: objects created, read, listed or applied
    Api(benches::api::Args),
    /// Any Kubernetes API and scheduler: pods created, until the last has a node
    Schedule(benches::schedule::Args),
    /// Deployments through a whole cluster, until their pods are available
    Rollout(benches::rollout::Args),
    /// Any node's agent: pods started, beside what its container runtime takes alone
    Node(benches::node::Args),
}

fn main() -> ExitCode {
    match arguments().and_then(read).and_then(|(cli, words)| run(cli, words)) {
        Ok(code) => code,
        Err(error) => {
            tell_aside(format_args!("keelson: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// The arguments, as clap takes them.
fn arguments() -> Result<Vec<String>> {
    let text = |word: OsString| word.into_string().map_err(|word| anyhow!("the argument {word:?} isn't UTF-8"));
    let mut arguments = std::env::args_os().map(text).collect::<Result<Vec<_>>>()?;
    if is_called(&arguments, "etcd") {
        arguments.insert(1, "store".to_owned());
    } else if is_called(&arguments, server::stand_in::NAME) {
        arguments.insert(1, "server".to_owned());
    }
    Ok(store_args::go_flags(arguments))
}

fn is_called(arguments: &[String], name: &str) -> bool {
    arguments.first().is_some_and(|program| std::path::Path::new(program).ends_with(name))
}

/// Reads the arguments; what to say of those that are passed over.
fn read(arguments: Vec<String>) -> Result<(Cli, Vec<String>)> {
    match arguments.get(1).map(String::as_str) {
        Some("store") => read_store(arguments),
        Some("server") => {
            let (args, words) = server::read_flags(Cli::command(), arguments)?;
            Ok((Cli { command: Command::Server(Box::new(args)) }, words))
        }
        _ => Ok((Cli::parse_from(arguments), Vec::new())),
    }
}

fn read_store(arguments: Vec<String>) -> Result<(Cli, Vec<String>)> {
    let (file, arguments) = store_file::take(arguments)?;
    let (given, words) = store_flags::ETCD.sort_out(arguments)?;
    // To etcd an empty variable is none.
    let unless_empty = |flag: clap::Arg| match flag.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => flag.env(clap::builder::Resettable::Reset),
        _ => flag,
    };
    let command = Cli::command().mut_subcommand("store", |store| store.mut_args(unless_empty));
    let cli = Cli::from_arg_matches(&command.clone().get_matches_from(&given))?;
    match file.or_else(store_file::variable) {
        Some(file) if matches!(&cli.command, Command::Store(args) if args.tool.is_none()) => by_file(&file, command),
        _ => by_flags(cli, words, &command),
    }
}

fn store_flags(command: &clap::Command) -> impl Iterator<Item = &clap::Arg> {
    command.find_subcommand("store").into_iter().flat_map(clap::Command::get_arguments)
}

fn is_named(flag: &clap::Arg, name: &str) -> bool {
    flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|others| others.contains(&name))
}

/// What the flags and variables say.
fn by_flags(cli: Cli, mut words: Vec<String>, command: &clap::Command) -> Result<(Cli, Vec<String>)> {
    let known = store_flags(command).filter_map(|flag| flag.get_env()?.to_str().map(str::to_owned)).collect();
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    words.extend(store_flags::look_at(variables, &known)?);
    Ok((cli, words))
}

/// What a file of settings says: then flags and variables say nothing, as in etcd.
fn by_file(file: &std::path::Path, command: clap::Command) -> Result<(Cli, Vec<String>)> {
    let is_known = |name: &str| store_flags(&command).any(|flag| is_named(flag, name)) || store_flags::ETCD.has(name);
    let flags = store_file::flags(file, is_known)?;
    let own = ["keelson", "store"].map(str::to_owned).into_iter();
    let (given, mut words) = store_flags::ETCD.sort_out(own.chain(flags).collect())?;
    words.push(format!("settings come from {}: other flags and variables say nothing", file.display()));
    let without_variable = |flag: clap::Arg| flag.env(clap::builder::Resettable::Reset);
    let command = command.mut_subcommand("store", |store| store.mut_args(without_variable));
    Ok((Cli::from_arg_matches(&command.get_matches_from(given))?, words))
}

/// The settings of a member of the store that a file holds, and what to say of them.
pub(crate) fn member_settings(file: &std::path::Path) -> Result<(store_server::Config, Vec<String>)> {
    match by_file(file, Cli::command())? {
        (Cli { command: Command::Store(args) }, words) => Ok((args.into_config()?, words)),
        _ => bail!("{} holds no settings of the store", file.display()),
    }
}

/// How the allocator is to behave in each role.
fn allocation(command: &Command) -> Option<&'static str> {
    match command {
        Command::Agent(args) if args.hollow_nodes.is_none() => Some(memory::FRUGAL),
        Command::Controllers(_) => Some(memory::SHARING),
        Command::Server(_) => Some(memory::WANDERING),
        Command::Store(_) | Command::Scheduler(_) | Command::Agent(_) | Command::Ingress(_) => Some(memory::BUSY),
        // What `up` and `join` start would inherit theirs.
        _ => None,
    }
}

fn run(cli: Cli, mut words: Vec<String>) -> Result<ExitCode> {
    if let Command::Supervised { parent, command } = &cli.command {
        return up::supervise::become_supervised(*parent, command).map(|()| ExitCode::SUCCESS);
    }
    if let Some(Err(error)) = allocation(&cli.command).map(memory::tune) {
        // It works without them, only not as well.
        words.push(format!("the allocator's settings can't be made: {error:#}"));
    }
    // The clients of the API and of the store set their TLS up by themselves.
    transport::tls::provider().install_default().map_err(|_| anyhow!("TLS was used before it was set up"))?;
    // As Go's programs do: the usual 1,024 are there for `select`, and would be all the connections that a server can have.
    let serves =
        matches!(cli.command, Command::Store(_) | Command::Server(_) | Command::Agent(_) | Command::Ingress(_));
    if serves && let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        words.push(format!("the limit of open files can't be raised: {error}"));
    }
    match cli.command {
        Command::Store(args) if args.tool.is_none() => member(*args, &words),
        command => {
            let _logging = logging::begin("info", logging::Format::Console, &["stderr".to_owned()])?;
            words.iter().for_each(|word| tracing::warn!("{word}"));
            if matches!(command, Command::Agent(_) | Command::Controllers(_)) {
                memory::without_huge_pages();
            }
            runtime(&command)?.block_on(dispatch(command)).map(|()| ExitCode::SUCCESS)
        }
    }
}

/// Runs a member of the store; settings that can't work are told as text, whatever the form of the log.
fn member(args: store_args::StoreArgs, words: &[String]) -> Result<ExitCode> {
    let (level, format, outputs) = (args.log_level.clone(), args.log_format, args.log_outputs.clone());
    let config = args.into_config()?;
    let _logging = logging::begin(&level, format, &outputs)?;
    words.iter().for_each(|word| tracing::warn!("{word}"));
    config.validate()?;
    memory::without_huge_pages();
    let run = async { store_server::run(config, until_signal()?).await.context("store") };
    match (members_threads()?.block_on(run), format) {
        (Ok(()), _) => Ok(ExitCode::SUCCESS),
        // Who reads objects gets no other line.
        (Err(error), logging::Format::Json) => {
            tracing::error!(error = format!("{error:#}"), "the member ended");
            Ok(ExitCode::FAILURE)
        }
        (Err(error), logging::Format::Console) => Err(error),
    }
}

/// `up` binds its children to the thread that starts them: it must be the main thread, which lives longest.
fn runtime(command: &Command) -> Result<tokio::runtime::Runtime> {
    match command {
        Command::Server(_)
        | Command::Scheduler(_)
        | Command::Controllers(_)
        | Command::Store(_)
        | Command::Ingress(_)
        | Command::Bench { .. } => many_threads(),
        // However large its machine, that is the pods'.
        Command::Agent(_) => tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .context("starting the runtime"),
        _ => tokio::runtime::Builder::new_current_thread().enable_all().build().context("starting the runtime"),
    }
}

/// A thread for each core, or as many as `TOKIO_WORKER_THREADS` says.
fn many_threads() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Runtime::new().context("starting the runtime")
}

/// The same with one fewer: a member has threads of its own for consensus, its log and its state. One for clients on each core took
/// these their turns, and on two cores a tenth of the writes.
fn members_threads() -> Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(std::thread::available_parallelism().map_or(1, |cores| (cores.get() - 1).max(1)));
    }
    builder.enable_all().build().context("starting the runtime")
}

async fn dispatch(command: Command) -> Result<()> {
    match command {
        Command::Up(args) => up::up(args).await,
        Command::Join(args) => join::join(args).await,
        Command::Token(args) => join::token(args).await,
        Command::Down { data_dir, purge } => down(&up::data_dir(data_dir.as_ref()), purge).await,
        Command::Status { data_dir } => {
            let shown = status::describe(&existing(&up::data_dir(data_dir.as_ref()))?).await?;
            Ok(terminal::answer(&shown)?)
        }
        Command::Store(args) => match args.tool {
            Some(store_args::StoreTool::Snapshot { command }) => store_snapshot::run(command).await,
            Some(store_args::StoreTool::Import(args)) => store_import::run(&args, until_signal()?).await,
            None => bail!("handled before the runtime was started"),
        },
        Command::Server(args) => server::run(*args, until_signal()?).await,
        Command::Migrate(args) => migrate::run(args).await,
        Command::Scheduler(args) => scheduler::run(args, until_signal()?).await,
        Command::Controllers(args) => controllers::run(args, until_signal()?).await,
        Command::Explain { command } => explain::run(command).await,
        Command::Simulate(args) => simulate::run(args).await,
        Command::Agent(args) => agent::run(*args, until_signal()?).await,
        Command::Ingress(args) => ingress::run(args, until_signal()?).await,
        Command::Image { command } => image::run(command).await,
        Command::Bench { command: Bench::Store(args) } => benches::store::run(&args).await,
        Command::Bench { command: Bench::Api(args) } => benches::api::run(&args).await,
        Command::Bench { command: Bench::Schedule(args) } => benches::schedule::run(&args).await,
        Command::Bench { command: Bench::Rollout(args) } => benches::rollout::run(&args).await,
        Command::Bench { command: Bench::Node(args) } => benches::node::run(&args).await,
        Command::Supervised { .. } => bail!("handled before the runtime was started"),
    }
}

/// A token that SIGINT or SIGTERM cancels.
fn until_signal() -> Result<CancellationToken> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let token = CancellationToken::new();
    let cancel = token.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        cancel.cancel();
    });
    Ok(token)
}

/// The layout of a folder that must be there.
fn existing(root: &std::path::Path) -> Result<up::cluster::Layout> {
    if !root.is_dir() {
        bail!(
            "there is no cluster in {}: start one with `keelson up`, or name its folder with --data-dir",
            root.display()
        );
    }
    Ok(up::cluster::Layout { root: root.canonicalize()? })
}

async fn down(root: &std::path::Path, purge: bool) -> Result<()> {
    let layout = existing(root)?;
    match up::state::stop(&layout).await? {
        up::state::Ended::InOrder => tell("stopped"),
        // Containers outlive a cluster that was cut off.
        up::state::Ended::CutOff => match up::end_orphans(&layout) {
            0 => {
                up::runtime::unmount(&layout);
                tell("nothing was running");
            }
            n => {
                up::runtime::tear_down(&layout).await;
                tell(format_args!("stopped {n} pods that a cluster which was cut off had left running"));
            }
        },
    }
    if purge {
        up::purge(&layout)?;
        tell(format_args!("removed {}", layout.root.display()));
    }
    Ok(())
}
