//! The cells that a command acts on: those that the flags choose, and which of them answer.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{Cell, Cells, CellsError, ENDPOINT_DEFAULT, Reached, find};
use tenure_provisioner::connect::TlsFiles;
use tenure_provisioner::fleet::life::Witnesses;
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::kubectl;
use tenure_units::without_passwords;

use crate::discovery;

/// Name of this machine's member while no cell is known.
const LOCAL: &str = "local";

/// A mistake in the command line that only the command finds.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Mistake(pub(crate) String);

/// Flags that choose cells and say how to reach them.
#[derive(Args, Clone)]
#[command(next_help_heading = "Cell")]
pub(crate) struct Target {
    /// Name of a known cell. Default: all known cells; a new tenant goes to the least loaded one.
    #[arg(long, global = true)]
    pub(crate) cell: Option<String>,
    /// A member's admin API in place of a known cell: unix:PATH or https://HOST:PORT. May be
    /// repeated for more members. Default: TENURECTL_ENDPOINT, unless --cell is given; without
    /// known cells unix:./default.tenure/admin.sock, or else unix:/var/lib/tenure/data/admin.sock.
    #[arg(long, global = true, value_delimiter = ',')]
    pub(crate) endpoint: Vec<String>,
    /// PEM file with the CA certificate of the cell, for https.
    #[arg(long, global = true, env = "TENURECTL_CACERT")]
    pub(crate) cacert: Option<PathBuf>,
    /// PEM file with an administrator's certificate (URI tenure://admin), for https.
    #[arg(long, global = true, env = "TENURECTL_CERT")]
    pub(crate) cert: Option<PathBuf>,
    /// PEM file with the private key of --cert.
    #[arg(long, global = true, env = "TENURECTL_KEY")]
    pub(crate) key: Option<PathBuf>,
    /// File with the list of known cells. Default: ~/.config/tenure/cells.json, or
    /// tenure/cells.json in XDG_CONFIG_HOME.
    #[arg(long, global = true, env = "TENURECTL_CONFIG")]
    config: Option<PathBuf>,
    /// Makes a change although it shuts out clients that are connected.
    #[arg(long, global = true)]
    pub(crate) allow_lockout: bool,
}

impl Target {
    /// Returns the cells in the file, without asking any cluster for new ones.
    pub(crate) fn known_cells(&self) -> anyhow::Result<Cells> {
        Ok(Cells::read(&self.path_of_cells()?)?)
    }

    /// Returns the known cells, with those that their Kubernetes clusters have now.
    pub(crate) async fn fleet(&self) -> anyhow::Result<Cells> {
        discovery::refresh(self.known_cells()?).await;
        self.known_cells()
    }

    /// Returns whether no flag chooses a cell.
    pub(crate) fn means_all(&self) -> bool {
        self.cell.is_none() && self.endpoints().is_empty()
    }

    pub(crate) fn path_of_cells(&self) -> anyhow::Result<PathBuf> {
        if let Some(path) = &self.config {
            return Ok(path.clone());
        }

        let home = || std::env::home_dir().map(|home| home.join(".config"));
        let base = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home);
        let base = base.context("no home directory: say where the file of cells is with --config")?;
        Ok(base.join("tenure/cells.json"))
    }

    fn tls(&self) -> TlsFiles {
        TlsFiles { cacert: self.cacert.clone(), cert: self.cert.clone(), key: self.key.clone() }
    }

    /// Returns the endpoints that were given. `--cell` overrides endpoints from the environment,
    /// because those may belong to another cell.
    fn endpoints(&self) -> Vec<String> {
        if !self.endpoint.is_empty() || self.cell.is_some() {
            return self.endpoint.clone();
        }
        let text = std::env::var_os("TENURECTL_ENDPOINT").unwrap_or_default();
        text.to_string_lossy().split(',').filter(|endpoint| !endpoint.is_empty()).map(str::to_string).collect()
    }

    /// Returns the cells that the flags choose, whether they answer or not.
    pub(crate) async fn chosen(&self) -> anyhow::Result<Vec<Cell>> {
        let endpoints = self.endpoints();
        if !endpoints.is_empty() {
            let name = self.cell.clone().unwrap_or_else(|| without_passwords(&endpoints.join(",")));
            return Ok(vec![Cell { name, endpoints, tls: self.tls() }]);
        }

        let mut known = self.known_cells()?;
        if self.cell.as_ref().is_none_or(|name| known.named(name).is_err()) {
            known = self.fleet().await?;
        }

        Ok(match self.cell.as_deref() {
            None if !known.cells.is_empty() => known.cells,
            name => vec![self.named(&known, name.unwrap_or(LOCAL))?],
        })
    }

    /// Returns the cell that output calls by this name, so that a printed command can be run.
    /// Output calls a cell that is not known by its endpoints.
    pub(crate) fn named(&self, known: &Cells, name: &str) -> Result<Cell, CellsError> {
        let (endpoints, tls) = match known.named(name) {
            Err(_) if name == LOCAL && known.cells.is_empty() => (vec![local_endpoint()], TlsFiles::default()),
            Err(_) if ["unix:", "https://", kubectl::SCHEME].iter().any(|scheme| name.starts_with(scheme)) => {
                (name.split(',').map(str::to_string).collect(), self.tls())
            }
            found => return found.cloned(),
        };
        Ok(Cell { name: without_passwords(name), endpoints, tls })
    }

    /// Returns the flags that choose only this one of the chosen cells.
    pub(crate) fn narrowed(&self, cell: &Cell) -> Target {
        Target { cell: Some(cell.name.clone()), endpoint: self.endpoints(), ..self.clone() }
    }

    /// Connects to the cell, for commands that act on exactly one.
    pub(crate) async fn only_cell(&self) -> anyhow::Result<Reached> {
        Ok(self.only_chosen().await?.reach().await?)
    }

    /// Returns the cell, for commands that act on exactly one.
    ///
    /// # Errors
    /// If the flags choose several, even if only one of them answers: it may not be the one that
    /// the user means.
    pub(crate) async fn only_chosen(&self) -> anyhow::Result<Cell> {
        match <[Cell; 1]>::try_from(self.chosen().await?) {
            Ok([cell]) => Ok(cell),
            Err(_) => bail!(Mistake("which one? --cell NAME; tenurectl cell list shows them all".to_string())),
        }
    }

    /// Connects to all chosen cells and returns those that answer.
    pub(crate) async fn reached(&self) -> anyhow::Result<Answering> {
        answering(join_all(self.chosen().await?.iter().map(Cell::reach)).await)
    }

    /// Connects to each member of the chosen cells.
    pub(crate) async fn reached_members(&self) -> anyhow::Result<Answering> {
        let mut answers = Vec::new();
        for members in join_all(self.chosen().await?.iter().map(Members::of)).await {
            match members {
                Ok(members) => {
                    answers.extend(members.reached().iter().cloned().map(Ok));
                    answers.extend(members.unanswered.into_iter().map(Err));
                }
                Err(error) => answers.push(Err(error)),
            }
        }
        answering(answers)
    }

    /// Connects to all chosen cells, to look for a tenant.
    ///
    /// # Errors
    /// If a cell does not answer: it may have the tenant.
    pub(crate) async fn reached_for(&self, tenant: &str) -> anyhow::Result<Vec<Reached>> {
        let chosen = self.chosen().await?;
        let answers = join_all(chosen.iter().map(Cell::reach)).await;

        let mut reached = Vec::new();
        for (cell, answer) in chosen.iter().zip(answers) {
            match answer {
                Ok(cell) => reached.push(cell),
                Err(error) if chosen.len() == 1 => return Err(error.into()),
                Err(error) => {
                    let tenant = tenant.to_string();
                    let cell = cell.name.clone();
                    return Err(CellsError::NotAsked { tenant, cell, error: Box::new(error) }.into());
                }
            }
        }
        Ok(reached)
    }

    /// Connects to the chosen cells and then to all other known ones, because any may have had a
    /// tenant last.
    ///
    /// # Errors
    /// If a cell does not answer.
    pub(crate) async fn witnesses(&self, tenant: &str) -> anyhow::Result<Witnesses> {
        let mut cells = self.reached_for(tenant).await?;

        for cell in self.fleet().await?.cells {
            if cells.iter().all(|chosen| chosen.cell != cell) {
                let known =
                    cell.reach().await.context("every known cell has to answer, or be removed with cell remove")?;
                if !known.is_same_cell(&cells[0]).await {
                    cells.push(known);
                }
            }
        }
        Ok(Witnesses::of_cells(cells))
    }

    /// Connects to the known cells except this one. Each that does not answer causes a warning.
    pub(crate) async fn others(&self, name: &str) -> anyhow::Result<Vec<Reached>> {
        let known = self.fleet().await?.cells;
        let answers = join_all(known.iter().filter(|cell| cell.name != name).map(Cell::reach)).await;
        let warn = |error: &CellsError| eprintln!("tenurectl: warning: {error}");
        Ok(answers.into_iter().filter_map(|answer| answer.inspect_err(warn).ok()).collect())
    }

    /// Returns those of [`Target::others`] that are not this cell under another name.
    pub(crate) async fn beside(&self, cell: &Reached) -> Vec<Reached> {
        let others = self.others(&cell.cell.name).await;
        // With --endpoint a command needs no list of cells.
        let others = others.inspect_err(|error| eprintln!("tenurectl: warning: {error}")).unwrap_or_default();

        let mut beside = Vec::new();
        for other in others {
            if !other.is_same_cell(cell).await {
                beside.push(other);
            }
        }
        beside
    }

    pub(crate) async fn tenant(&self, name: &str) -> anyhow::Result<(Reached, api::Tenant)> {
        Ok(find(self.reached_for(name).await?, name).await?)
    }

    pub(crate) async fn tenant_if_any(&self, name: &str) -> anyhow::Result<Option<(Reached, api::Tenant)>> {
        match find(self.reached_for(name).await?, name).await {
            Err(CellsError::NoTenant(_)) => Ok(None),
            found => Ok(Some(found?)),
        }
    }
}

/// Returns the socket of the member that was started in this directory, or else that of the
/// machine's service.
fn local_endpoint() -> String {
    let is_service = !Path::new("default.tenure").exists() && Path::new("/var/lib/tenure").exists();
    if is_service { "unix:/var/lib/tenure/data/admin.sock" } else { ENDPOINT_DEFAULT }.to_string()
}

/// The result of asking several cells or members.
pub(crate) struct Answering {
    pub(crate) reached: Vec<Reached>,
    /// How many did not answer.
    pub(crate) missing: usize,
}

/// Ends a command that has printed the data of all cells or members that answer.
///
/// # Errors
/// If some did not answer, so that the output is incomplete.
pub(crate) fn complete(missing: usize) -> anyhow::Result<()> {
    match missing {
        0 => Ok(()),
        some => bail!("what is printed is not all: {some} of those asked did not answer"),
    }
}

/// Sorts the answers of cells or members. Each that does not answer causes a warning.
///
/// # Errors
/// If none answers.
fn answering(answers: Vec<Result<Reached, CellsError>>) -> anyhow::Result<Answering> {
    let alone = answers.len() == 1;
    let mut reached = Vec::new();
    let mut last = None;
    let mut missing = 0;
    for answer in answers {
        match answer {
            Ok(cell) => reached.push(cell),
            Err(error) => {
                if !alone {
                    eprintln!("tenurectl: warning: {error}");
                }
                missing += 1;
                last = Some(error);
            }
        }
    }

    match last {
        Some(error) if reached.is_empty() => Err(error.into()),
        _ => Ok(Answering { reached, missing }),
    }
}
