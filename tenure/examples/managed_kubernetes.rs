//! A managed Kubernetes in one binary. Each process is a member of the store. The one that wins an
//! election runs a kube-apiserver for each customer, and another takes over when it dies.
//!
//! The directory `shared` stands for your secret store and your bucket. Each process takes commands
//! on its standard input. docs/start/embed.md has a whole session.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use tenure::hosting::{Authority, Backup, Limit, RestorePoint};
use tenure::{End, KeyRange, KeyValue, MemberId, Tenure};
use tokio::signal::unix::{SignalKind, signal};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The tenant `default` has a key here for each customer, with its kube-apiserver's own flags.
const CLUSTERS: &str = "/clusters/";

#[tokio::main]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, peer_url, client_url, seeds @ ..] = &arguments[..] else {
        return Err("want NAME PEER_URL CLIENT_URL [PEER_URL_OF_ANOTHER_MEMBER...]".into());
    };
    let store = start(name, peer_url, client_url, seeds).await?;
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    println!("{name} serves");
    let result = tokio::select! {
        biased;
        why = store.ended() => if why.end() == Some(End::Removed) { Ok(()) } else { Err(why.into()) },
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        never = async { tokio::join!(control(&store, name), obey(&store)).0 } => never,
    };
    store.stop().await;
    result
}

/// Founds the cell, or joins it. A restart takes the same arguments.
async fn start(name: &str, peer_url: &str, client_url: &str, seeds: &[String]) -> Result<Tenure> {
    let shared = std::path::absolute("shared")?;
    let key = std::fs::read(shared.join("backup.key")).map_err(|error| format!("read shared/backup.key: {error}"))?;
    if seeds.is_empty() && !Path::new(name).exists() {
        // A founder that has lost its disk must not found a second cell.
        let founded = Authority::generate()?.write(&shared);
        founded.map_err(|error| format!("{error}. If the cell exists, join it: add the URL of a member"))?;
    }
    let builder = Tenure::builder(Path::new(name).join("data"))
        .authority(&Authority::read(&shared)?)
        .serve(client_url)
        .backup(Backup::new(&format!("file://{}/backup", shared.display()), key))
        .keep_history(Duration::from_hours(1))
        .memory(1 << 30)
        .admin_socket();
    let builder = match seeds {
        [] => builder.cluster(name, &[(name, peer_url)])?,
        _ => builder.join(name, peer_url, seeds)?,
    };
    Ok(builder.start().await?)
}

/// Stands for your API.
async fn obey(store: &Tenure) {
    let (sender, mut lines) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.blocking_send(line)));
    while let Some(Ok(line)) = lines.recv().await {
        match run(store, &line.split_whitespace().collect::<Vec<_>>()).await {
            Ok(()) => println!("done"),
            Err(error) => println!("failed: {error}"),
        }
    }
}

async fn run(store: &Tenure, command: &[&str]) -> Result {
    match command {
        ["create", tenant, flags @ ..] => {
            store.create_new_tenant(tenant).await?;
            store.set_limit(tenant, Limit::RequestsPerSecond, Some(2_000)).await?;
            store.client("default").await?.put(format!("{CLUSTERS}{tenant}"), flags.join(" ")).await?;
        }
        ["restore", tenant, seconds] => {
            let moment = UNIX_EPOCH + Duration::from_secs(seconds.parse::<u32>()?.into());
            store.restore(tenant, RestorePoint::Time(moment)).await?;
        }
        ["members"] => {
            for member in store.members().await? {
                let role = if store.status()?.leader == Some(member.id) { "leader" } else { "follower" };
                println!("{} {}: {}", member.id, member.name, member.problem.as_deref().unwrap_or(role));
            }
        }
        ["remove", id] => store.remove_member(MemberId(u64::from_str_radix(id, 16)?)).await?,
        ["leave"] => store.leave().await?,
        _ => return Err("want create TENANT FLAG..., restore TENANT UNIX_TIME, members, remove ID or leave".into()),
    }
    Ok(())
}

async fn control(store: &Tenure, name: &str) -> ! {
    loop {
        if let Err(error) = lead(store, name).await {
            println!("{name} runs no control plane: {error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Waits for the lead. Then keeps a kube-apiserver running for each cluster, until it is lost.
async fn lead(store: &Tenure, name: &str) -> Result {
    let registry = store.client("default").await?;
    let leader = registry.campaign("/controller", name, Duration::from_secs(10)).await?;
    println!("{name} runs the control planes");
    let mut mirror = registry.mirror(KeyRange::prefix(CLUSTERS));
    let (mut wanted, mut running) = (BTreeMap::new(), BTreeMap::new());
    loop {
        tokio::select! {
            why = leader.lost() => return Err(why.into()),
            Some(update) = mirror.next() => update?.apply_to(&mut wanted),
            () = tokio::time::sleep(Duration::from_secs(5)) => {}
        }
        running.retain(|key, _| wanted.contains_key(key));
        for (key, cluster) in &wanted {
            let runs = match running.get_mut(key) {
                Some(known) => ApiServer::restart_if_ended(known),
                None => ApiServer::start(store, name, cluster).await.map(|new| _ = running.insert(key.clone(), new)),
            };
            runs.unwrap_or_else(|error| println!("start the kube-apiserver of {key:?}: {error}"));
        }
    }
}

struct ApiServer {
    command: Command,
    process: Child,
}

impl ApiServer {
    async fn start(store: &Tenure, member: &str, cluster: &KeyValue) -> Result<Self> {
        let tenant = str::from_utf8(&cluster.key[CLUSTERS.len()..])?;
        let credentials = store.credentials(tenant, Duration::from_hours(365 * 24)).await?;
        let (dir, mut command) = (Path::new(member).join("clusters").join(tenant), Command::new("setpriv"));
        // Otherwise it would keep its port after a `kill -9` of this process.
        command.args(["--pdeathsig=KILL", "kube-apiserver"]);
        command.args(credentials.write_for_apiserver(&dir)?).args(str::from_utf8(&cluster.value)?.split_whitespace());
        command.stdin(Stdio::null()).stderr(std::fs::File::create(dir.join("log"))?);
        println!("{tenant} starts, and logs to {}/log", dir.display());
        Ok(ApiServer { process: command.spawn()?, command })
    }

    fn restart_if_ended(&mut self) -> Result {
        let Some(status) = self.process.try_wait()? else { return Ok(()) };
        self.process = self.command.spawn()?;
        Err(format!("it has ended with {status}, and starts again").into())
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
