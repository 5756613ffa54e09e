//! A state machine in memory that applies one command at a time.

use std::sync::Arc;

use tenure_storage::{
    Command, Envelope, MemoryEngine, NoObserver, Observer, Outcome, Reply, Rules, StateMachine, TenantCommand,
    TenantId, TenantReader,
};

pub(crate) struct Cell {
    engine: Arc<MemoryEngine>,
    pub(crate) machine: StateMachine<MemoryEngine>,
    pub(crate) index: u64,
}

impl Cell {
    pub(crate) fn new() -> Cell {
        let mut cell = Cell::with_first_rules();
        cell.raise_rules(Rules::NEWEST);
        cell
    }

    pub(crate) fn with_first_rules() -> Cell {
        Cell::observed_by(NoObserver)
    }

    /// Returns a cell with the first rules. A restart drops the observer.
    pub(crate) fn observed_by(observer: impl Observer + 'static) -> Cell {
        let engine = Arc::new(MemoryEngine::new());
        let machine = StateMachine::open(Arc::clone(&engine), Arc::new(observer)).unwrap();
        Cell { engine, machine, index: 0 }
    }

    pub(crate) fn raise_rules(&mut self, rules: Rules) {
        self.apply(TenantId(0), Command::RaiseRules { number: rules.number(), members: Vec::new() }).result.unwrap();
    }

    pub(crate) fn apply(&mut self, tenant: TenantId, command: Command) -> Outcome {
        self.apply_all(tenant, [command]).remove(0)
    }

    /// Applies the commands as one entry.
    pub(crate) fn apply_all(&mut self, tenant: TenantId, commands: impl IntoIterator<Item = Command>) -> Vec<Outcome> {
        self.index += 1;
        let entry = commands.into_iter().map(|command| Envelope::new(tenant, 1, command).encode()).collect();
        self.machine.apply(vec![(self.index, entry)]).unwrap().remove(0)
    }

    pub(crate) fn create(&mut self, name: &str) -> TenantId {
        match self.apply(TenantId(0), Command::Tenant(TenantCommand::create(name))).result {
            Ok(Reply::Tenant { id, created: true }) => id,
            other => panic!("{other:?}"),
        }
    }

    /// Stops, and starts again on the data on disk.
    pub(crate) fn restart(&mut self) {
        self.machine.flush().unwrap();
        self.machine = StateMachine::open(Arc::clone(&self.engine), Arc::new(NoObserver)).unwrap();
    }

    pub(crate) fn reader(&self, tenant: TenantId) -> TenantReader<MemoryEngine> {
        self.machine.store().reader(tenant).unwrap()
    }
}
