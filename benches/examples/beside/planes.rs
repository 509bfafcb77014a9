//! The two control planes: an API over a store, and a scheduler if pods are to get nodes; all of it with TLS.
//!
//! Ours has one member of its store in the apiserver's process, which leads. Neither has controllers: nodes are made ready, and
//! nobody looks after them.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;
use tokio::process::{Child, Command};

use super::pki::Pki;

const PORT: u16 = 25_900;
const API_PORT: u16 = 25_910;
const START_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// Pods come with a priority but no class, and nodes without anybody who takes their first taints away.
const PLUGINS_OFF: &str = "ServiceAccount,TaintNodesByCondition,Priority";
/// An administrator's, for a client without a certificate.
pub(crate) const TOKEN: &str = "only-for-measuring";

/// Whose control plane.
pub(crate) enum Program {
    /// The folder of Kubernetes' programs and etcd; and our program, if its store stands in etcd's place.
    Kubernetes { folder: PathBuf, store: Option<PathBuf> },
    /// Our program.
    Keelson(PathBuf),
}

impl Program {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Kubernetes { .. } => "kubernetes",
            Self::Keelson(_) => "keelson",
        }
    }

    /// What it says of itself.
    pub(crate) fn version(&self) -> Result<String> {
        let (folder, store) = match self {
            Self::Kubernetes { folder, store } => (folder, store),
            Self::Keelson(program) => return version(program),
        };
        let store = store.clone().unwrap_or_else(|| folder.join("etcd"));
        Ok(format!("{}, its store: {}", version(&folder.join("kube-apiserver"))?, version(&store)?))
    }
}

fn version(program: &Path) -> Result<String> {
    let told = std::process::Command::new(program).arg("--version").output();
    let told = told.with_context(|| format!("running {}", program.display()))?;
    Ok(String::from_utf8_lossy(&told.stdout).lines().next().unwrap_or_default().to_owned())
}

/// A control plane that runs.
pub(crate) struct Plane {
    dir: PathBuf,
    kubeconfig: PathBuf,
    /// The apiserver is the last but for the scheduler.
    running: Vec<(&'static str, Child, Command)>,
}

type Flags = Vec<(&'static str, String)>;

fn shown(path: &Path) -> String {
    path.display().to_string()
}

pub(crate) fn api_url() -> String {
    format!("https://127.0.0.1:{API_PORT}")
}

fn client_url(at: usize) -> String {
    format!("https://127.0.0.1:{}", PORT + 2 * at as u16)
}

fn peer_url(at: usize) -> String {
    format!("https://127.0.0.1:{}", PORT + 2 * at as u16 + 1)
}

/// etcd's settings for a member, but for TLS.
fn member(dir: &Path, at: usize, members: usize) -> Flags {
    let cluster: Vec<String> = (0..members).map(|at| format!("m{at}={}", peer_url(at))).collect();
    vec![
        ("name", format!("m{at}")),
        ("data-dir", shown(&dir.join(format!("m{at}")))),
        ("listen-client-urls", client_url(at)),
        ("advertise-client-urls", client_url(at)),
        ("listen-peer-urls", peer_url(at)),
        ("initial-advertise-peer-urls", peer_url(at)),
        ("initial-cluster", cluster.join(",")),
    ]
}

fn member_tls(pki: &Pki) -> Flags {
    let (cert, key, ca) = (shown(&pki.store.cert), shown(&pki.store.key), shown(&pki.ca));
    vec![
        ("cert-file", cert.clone()),
        ("key-file", key.clone()),
        ("trusted-ca-file", ca.clone()),
        ("client-cert-auth", "true".into()),
        ("peer-cert-file", cert),
        ("peer-key-file", key),
        ("peer-trusted-ca-file", ca),
        ("peer-client-cert-auth", "true".into()),
    ]
}

/// What both apiservers are told, by names that both know.
fn api(dir: &Path, pki: &Pki) -> Flags {
    vec![
        ("token-auth-file", shown(&dir.join("tokens.csv"))),
        ("advertise-address", "127.0.0.1".into()),
        ("client-ca-file", shown(&pki.ca)),
        ("tls-cert-file", shown(&pki.apiserver.cert)),
        ("service-account-signing-key-file", shown(&pki.service_accounts.key)),
        ("service-cluster-ip-range", "10.96.0.0/16".into()),
        ("authorization-mode", "Node,RBAC".into()),
        ("disable-admission-plugins", PLUGINS_OFF.into()),
    ]
}

impl Plane {
    /// Starts a control plane in an empty folder; returns when its API is ready.
    pub(crate) async fn start(program: &Program, dir: &Path, members: usize, schedules: bool) -> Result<Self> {
        let pki = Pki::make(&dir.join("pki"))?;
        let kubeconfig = pki.kubeconfig(&api_url(), "admin", &["system:masters"])?;
        std::fs::write(dir.join("tokens.csv"), format!("{TOKEN},admin,admin,system:masters\n")).context("tokens")?;
        let mut plane = Self { dir: dir.to_owned(), kubeconfig, running: Vec::new() };
        match program {
            Program::Kubernetes { folder, store } => plane.start_kubernetes(folder, store.as_deref(), &pki)?,
            Program::Keelson(program) => plane.start_keelson(program, &pki, members)?,
        }
        plane.ready().await?;
        match program {
            Program::Keelson(_) if members > 1 => lead(&pki, members).await.context("having the first member lead")?,
            _ => {}
        }
        if schedules {
            plane.start_scheduler(program)?;
        }
        Ok(plane)
    }

    fn add(&mut self, name: &'static str, program: &Path, words: &[&str], flags: Flags) -> Result<()> {
        let log = std::fs::File::create(self.dir.join(format!("{name}.log"))).context("making a log")?;
        let mut command = Command::new(program);
        command.args(words).args(flags.iter().map(|(flag, value)| format!("--{flag}={value}")));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("starting {}", program.display()))?;
        self.running.push((name, child, command));
        Ok(())
    }

    fn start_kubernetes(&mut self, programs: &Path, store: Option<&Path>, pki: &Pki) -> Result<()> {
        let mut flags = member(&self.dir, 0, 1);
        flags.extend(member_tls(pki));
        match store {
            Some(ours) => self.add("store", ours, &["store"], flags)?,
            None => self.add("etcd", &programs.join("etcd"), &[], flags)?,
        }
        let mut flags = api(&self.dir, pki);
        flags.extend([
            ("etcd-servers", client_url(0)),
            ("etcd-cafile", shown(&pki.ca)),
            ("etcd-certfile", shown(&pki.store.cert)),
            ("etcd-keyfile", shown(&pki.store.key)),
            ("bind-address", "127.0.0.1".into()),
            ("secure-port", API_PORT.to_string()),
            ("tls-private-key-file", shown(&pki.apiserver.key)),
            ("service-account-issuer", "https://kubernetes.default.svc".into()),
            ("service-account-key-file", shown(&pki.service_accounts.cert)),
        ]);
        self.add("apiserver", &programs.join("kube-apiserver"), &[], flags)
    }

    fn start_keelson(&mut self, program: &Path, pki: &Pki, members: usize) -> Result<()> {
        for (at, name) in (1..members).zip(["m1", "m2"]) {
            let mut flags = member(&self.dir, at, members);
            flags.extend(member_tls(pki));
            self.add(name, program, &["store"], flags)?;
        }
        let mut settings = serde_json::Map::new();
        settings.extend(member(&self.dir, 0, members).into_iter().map(|(name, value)| (name.to_owned(), value.into())));
        for part in ["client-transport-security", "peer-transport-security"] {
            let (cert, key, ca) = (shown(&pki.store.cert), shown(&pki.store.key), shown(&pki.ca));
            let tls = json!({"cert-file": cert, "key-file": key, "trusted-ca-file": ca, "client-cert-auth": true});
            settings.insert(part.to_owned(), tls);
        }
        let file = self.dir.join("member.yaml");
        std::fs::write(&file, json!(settings).to_string()).with_context(|| format!("writing {}", file.display()))?;
        let mut flags = api(&self.dir, pki);
        flags.extend([
            ("store-config-file", shown(&file)),
            ("listen", format!("127.0.0.1:{API_PORT}")),
            ("tls-key-file", shown(&pki.apiserver.key)),
        ]);
        self.add("apiserver", program, &["server", "--api-only"], flags)
    }

    fn start_scheduler(&mut self, program: &Program) -> Result<()> {
        let kubeconfig = ("kubeconfig", shown(&self.kubeconfig));
        match program {
            Program::Keelson(program) => {
                let flags = vec![kubeconfig, ("leader-elect", "false".into())];
                self.add("scheduler", program, &["scheduler"], flags)
            }
            // As scheduler_perf has it: its client is bounded by the machine alone.
            Program::Kubernetes { folder: programs, .. } => {
                let file = self.dir.join("scheduler.yaml");
                let connection = json!({"kubeconfig": self.kubeconfig, "qps": 5000, "burst": 5000});
                let config = json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
                    "clientConnection": connection, "leaderElection": {"leaderElect": false}});
                std::fs::write(&file, config.to_string()).with_context(|| format!("writing {}", file.display()))?;
                let flags = vec![("config", shown(&file)), ("secure-port", "0".into())];
                self.add("scheduler", &programs.join("kube-scheduler"), &[], flags)
            }
        }
    }

    async fn ready(&mut self) -> Result<()> {
        let kubeconfig = Kubeconfig::read_from(&self.kubeconfig)?;
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        let (client, begun) = (kube::Client::try_from(config)?, Instant::now());
        loop {
            let asked = http::Request::get("/readyz").body(Vec::new())?;
            if client.request_text(asked).await.is_ok() {
                return Ok(());
            }
            for (name, child, _) in &mut self.running {
                if let Some(status) = child.try_wait()? {
                    bail!("{name} ended: {status}; see {}", self.dir.join(format!("{name}.log")).display());
                }
            }
            if begun.elapsed() > START_MAX {
                bail!("the API isn't ready after {START_MAX:?}; logs are in {}", self.dir.display());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The apiserver's process.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.iter().find(|(name, ..)| *name == "apiserver")?.1.id()
    }

    /// Kills the apiserver, ours with its store, and starts it; returns how long it took to be ready.
    pub(crate) async fn restart(&mut self) -> Result<Duration> {
        let (_, child, command) =
            self.running.iter_mut().find(|(name, ..)| *name == "apiserver").context("no apiserver runs")?;
        child.kill().await.context("ending the apiserver")?;
        let begun = Instant::now();
        *child = command.spawn().context("starting the apiserver again")?;
        self.ready().await?;
        Ok(begun.elapsed())
    }

    /// Resident memory of the apiserver in MB; ours has a member of the store in it.
    pub(crate) fn resident(&self) -> f64 {
        let status = self.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
        let line = status.as_deref().and_then(|status| status.lines().find_map(|line| line.strip_prefix("VmRSS:")));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        kib.map_or(f64::NAN, |kib| kib * 1024.0 / 1e6)
    }

    /// Ends all of it, so that its ports are free.
    pub(crate) async fn stop(mut self) -> Result<()> {
        while let Some((name, mut child, _)) = self.running.pop() {
            child.kill().await.with_context(|| format!("ending {name}"))?;
        }
        Ok(())
    }
}

/// Moves the store's leadership to the member in the apiserver's process, if it isn't there.
async fn lead(pki: &Pki, members: usize) -> Result<()> {
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
    let identity = Identity::from_pem(read(&pki.store.cert)?, read(&pki.store.key)?);
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(read(&pki.ca)?)).identity(identity);
    let mut first = 0;
    for at in 0..members {
        let mut client = Client::connect([client_url(at)], Some(ConnectOptions::new().with_tls(tls.clone()))).await?;
        let status = client.status().await?;
        let own = status.header().map_or(0, etcd_client::ResponseHeader::member_id);
        match (at, status.leader() == own) {
            (0, true) => return Ok(()),
            (0, false) => first = own,
            (_, true) => return client.move_leader(first).await.map(drop).map_err(Into::into),
            (_, false) => {}
        }
    }
    bail!("nobody leads")
}
