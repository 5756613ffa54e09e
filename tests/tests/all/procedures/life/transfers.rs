//! The procedures that give a tenant data from elsewhere, called as `tenurectl` calls them.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rand::Rng;
use rand::seq::IndexedRandom as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::import::path_of;
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::backup::{BackupReader, Until};
use tenure_provisioner::transfer::clone::{self, clone_tenant};
use tenure_provisioner::transfer::import::{self, EtcdSource};
use tenure_provisioner::transfer::restore::{self, Comeback, check_file, from_backup, from_file};
use tenure_provisioner::transfer::{NewTenant, Progress, Silent, Step, TransferError};

use super::bug::Bug;
use super::cell::SimCell;
use super::model::{Data, Held, TRIED};
use super::seed::{Life, OTHER_CELL, OTHER_NAME, Source, Transfer};
use crate::procedures::fleet::{new_tenant, run_until};

/// How a procedure is run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Manner {
    Once,
    StoppedBefore(Step),
    TwiceAtOnce,
}

impl Manner {
    pub(super) fn draw(random: &mut impl Rng, steps: &[Step]) -> Self {
        let stopped = Manner::StoppedBefore(*steps.choose(random).unwrap());
        *[Manner::Once, Manner::Once, stopped, stopped, Manner::TwiceAtOnce].choose(random).unwrap()
    }

    /// Returns `None` if the procedure has to be given again, because it was stopped or because two
    /// have hindered each other.
    pub(super) async fn run<T>(self, procedure: impl AsyncFn(&dyn Progress) -> Result<T>) -> Option<Result<T>> {
        match self {
            Manner::Once => Some(procedure(&Silent).await),
            Manner::StoppedBefore(step) => run_until(step, procedure).await,
            Manner::TwiceAtOnce => {
                let (one, other) = tokio::join!(procedure(&Silent), procedure(&Silent));
                one.or(other).ok().map(Ok)
            }
        }
    }
}

/// A source was restored, and has had no write since. A stopped import of it cannot tell whether
/// the copy is older or newer than that restore, and asks.
fn doubts_a_leap(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(TransferError::CopyKept { why, .. }) if why.contains("its revision has leapt"))
}

impl Life {
    /// Makes a new tenant, or replaces the source as `tenant restore --at-revision` does.
    pub(super) async fn clone_tenant(&mut self, cells: &[SimCell], from: usize) -> Result<()> {
        let to = if self.slots[from ^ OTHER_NAME].now().is_none() { from ^ OTHER_NAME } else { from };
        let (held, revision, _) = self.slots[from].observe(&cells[self.slots[from].cell]);
        self.begin(cells, self.copy(Source::Tenant { from, revision }, held.unwrap().data, to), &clone::STEPS).await
    }

    pub(super) async fn import(&mut self, cells: &[SimCell], from: usize) -> Result<()> {
        let to = from ^ OTHER_CELL ^ self.random.random_range(0..=OTHER_NAME);
        let Some(address) = self.address(cells, from).await? else { return Ok(()) };
        let data = self.slots[from].now().unwrap().data.clone();
        self.begin(cells, self.copy(Source::Etcd(address), data, to), &import::STEPS).await
    }

    /// Restores the last snapshot, which is one of `from` if there is none yet.
    pub(super) async fn restore_file(&mut self, cells: &[SimCell], from: usize) -> Result<()> {
        if self.snapshot.is_none() {
            self.save(cells, from).await?;
        }
        let (Some((file, data)), to) = (self.snapshot.clone(), self.draw_slot()) else { return Ok(()) };
        self.begin(cells, self.copy(Source::File(file), data, to), &restore::STEPS).await
    }

    pub(super) async fn restore_moment(&mut self, cells: &[SimCell], of: usize) -> Result<()> {
        let to = of ^ [0, 0, 0, OTHER_NAME, OTHER_CELL, OTHER_NAME | OTHER_CELL].choose(&mut self.random).unwrap();
        let manner = Manner::draw(&mut self.random, &restore::STEPS[1..]);
        let Some(transfer) = self.moment(cells, of, to).await? else { return Ok(()) };
        self.run(cells, transfer, manner).await
    }

    async fn begin(&mut self, cells: &[SimCell], transfer: Transfer, steps: &[Step]) -> Result<()> {
        let manner = Manner::draw(&mut self.random, steps);
        self.run(cells, transfer, manner).await
    }

    /// Gives a stopped procedure again.
    pub(super) async fn resume(&mut self, cells: &[SimCell]) -> Result<()> {
        let Some(transfer) = self.stopped.take() else { return Ok(()) };
        self.note("  given again");
        self.run(cells, transfer, Manner::Once).await?;
        self.check(cells)
    }

    /// Returns a slot's state with other data. A tenant that is replaced keeps all else.
    fn with_data(&self, to: usize, data: Data) -> Option<Held> {
        Some(Held { data, ..self.slots[to].now().cloned().unwrap_or_default() })
    }

    fn copy(&self, source: Source, data: Data, to: usize) -> Transfer {
        Transfer { source, to, allowed: vec![self.with_data(to, data)], may_refuse: false }
    }

    /// Draws a second to restore: one that the status has promised, an end of a span that the cell
    /// lists, or any. Only the last may be refused without a reason that the model knows.
    async fn moment(&mut self, cells: &[SimCell], of: usize, to: usize) -> Result<Option<Transfer>> {
        let (kind, choice, through_client) = self.random.random::<(u8, u16, bool)>();
        let (source, target, cell) = (&self.slots[of], &self.slots[to], &cells[self.slots[of].cell]);
        let (is_own_name, mut may_refuse) = (source.name == target.name, cell.is_store_away);
        // Under its own name, how much the backup knows by now decides whether a tenant comes back
        // suspended, and whether an empty one gives way to it.
        let is_undecided = target.now().map_or(!source.is_backed_up(cell), |held| target.seen[&held.uid] <= 1);
        if cell.backup.cell.is_empty() || is_own_name && is_undecided {
            return Ok(None);
        }
        let seconds: Vec<i64> = match kind % 3 {
            0 => cell.promised.iter().copied().filter(|at| source.at(*at).iter().all(Option::is_some)).collect(),
            1 if !cell.is_store_away => {
                let request = api::GetBackupRequest { tenant: source.name.clone(), without_tenants: false };
                let tenants = cell.admin().client.list_backup(request).await?.into_inner().tenants;
                let spans = tenants.into_iter().flat_map(|tenant| tenant.restorable.unwrap_or_default().spans);
                spans.flat_map(|span| [span.from_seconds, span.until_seconds]).collect()
            }
            _ => {
                may_refuse = true;
                (-10..2).map(|offset| cell.backup.until_seconds + offset).collect()
            }
        };
        let Some(&seconds) = seconds.get(usize::from(choice) % seconds.len().max(1)) else { return Ok(None) };
        let mut allowed = Vec::new();
        for then in source.restorable_at(seconds) {
            match target.now() {
                None if is_own_name => allowed.extend(source.comebacks(&then)),
                Some(present) if is_own_name && present.uid != then.uid => may_refuse = true,
                None | Some(_) => allowed.push(self.with_data(to, then.data)),
            }
        }
        let source = Source::Backup { of, seconds, through_client };
        self.note(format!("  {source:?}, {}", ["promised", "listed", "any"][usize::from(kind % 3)]));
        Ok(Some(Transfer { source, to, allowed, may_refuse }))
    }

    async fn run(&mut self, cells: &[SimCell], transfer: Transfer, manner: Manner) -> Result<()> {
        let Transfer { source, to, allowed, may_refuse } = &transfer;
        self.note(format!("  to {}, {manner:?}", self.slots[*to]));
        let mut ended = manner.run(async |progress| self.call(cells, source, *to, progress).await).await;
        if let Some(Err(error)) = &ended
            && doubts_a_leap(error)
        {
            self.note("  cancelled and repeated, as the refusal advises");
            let slot = &self.slots[*to];
            cells[slot.cell]
                .admin()
                .client
                .cancel_restore(api::CancelRestoreRequest { name: slot.name.clone() })
                .await?;
            ended = Some(self.call(cells, source, *to, &Silent).await);
        }

        match ended {
            None => self.stopped = Some(transfer),
            Some(Err(error)) => {
                ensure!(may_refuse, "the procedure is refused: {error:#}");
                self.note(format!("  refused: {error:#}"));
            }
            Some(Ok(())) => {
                if let Source::Backup { of, .. } = *source
                    && self.slots[of].name == self.slots[*to].name
                    && self.slots[*to].now().is_none()
                {
                    // It continues the tenant of that backup, and may need new credentials.
                    let (seen, slot) = (self.slots[of].seen.clone(), &mut self.slots[*to]);
                    let uid = slot.observe(&cells[slot.cell]).0.context("there is no tenant")?.uid;
                    slot.seen.extend(seen.get_key_value(&uid));
                    slot.certificates.retain(|certificate| certificate.is_revoked || certificate.uid != uid);
                }
                let slot = &mut self.slots[*to];
                slot.forks(&cells[slot.cell], allowed)?;
                slot.check_access(TRIED).await?;
            }
        }
        Ok(())
    }

    async fn call(&self, cells: &[SimCell], source: &Source, to: usize, progress: &dyn Progress) -> Result<()> {
        let (cell, name) = (&cells[self.slots[to].cell], &self.slots[to].name);
        let (admin, all) = (&mut cell.admin(), KeySelection::default());
        let new = NewTenant { replace: self.slots[to].now().is_some(), ..new_tenant(name) };
        let keeps_revisions = !new.replace || self.bug == Some(Bug::KeepsRevisions);
        match *source {
            Source::Tenant { from, revision } => {
                let from = admin.tenant(&self.slots[from].name).await?.context("there is no tenant")?;
                clone_tenant(admin, &from, revision, new, progress).await?
            }
            Source::Etcd(ref address) => {
                let etcd = EtcdSource::connect(address.clone(), all, false, cell.path("")).await?;
                import::import(admin, new, etcd, Some(Duration::ZERO), keeps_revisions, progress).await?
            }
            Source::File(ref file) => {
                let file = check_file(&path_of(file), all, false, name, progress).await?;
                let end = file.end(None)?;
                from_file(admin, new, file, &end, keeps_revisions, progress).await?
            }
            Source::Backup { of, seconds, through_client } => {
                let (of, keeper) = (&self.slots[of].name, &cells[self.slots[of].cell]);
                let backup = match through_client {
                    true => BackupReader::in_store(keeper.stored().await?).await?,
                    false => BackupReader::of_cell(keeper.admin()).await?,
                };
                let until = if self.bug == Some(Bug::IgnoresMoment) { Until::Newest } else { Until::Seconds(seconds) };
                let (present, mut past) = (admin.tenant(name).await?, backup.past(of, until).await?);
                let comeback = match of == name {
                    true => Comeback::under_own_name(present.as_ref(), &past, false, false)?,
                    false => Comeback::Data { raises: false },
                };
                from_backup(admin, new, &mut past, comeback, progress).await?
            }
        };
        Ok(())
    }
}
